"""The workers for threads and asyncio: see ../worker. The peer is the lock of redis-py, which tries every 100 ms."""

import asyncio
import itertools
import selectors
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import held
import jobs
import own_keys
import redis
import redis.asyncio
import rounds
import turns

import redislock

WAIT = 5


@dataclass
class Task:
    is_async: bool
    has_wait: bool
    side: str
    port: int
    key: str
    callers: int
    work: float

    def client(self, **options: int) -> Any:
        library: Any = redis.asyncio if self.is_async else redis
        return library.Redis(host="127.0.0.1", port=self.port, **options)

    def lock_of(self, client: Any) -> own_keys.LockOf:
        if self.side == "ours":
            locks = redislock.AsyncLocks(client) if self.is_async else redislock.Locks(client)
            return partial(locks.lock, wait=WAIT) if self.has_wait else locks.lock
        if self.side == "peer":
            return partial(client.lock, timeout=30, blocking_timeout=WAIT if self.has_wait else None)
        sys.exit(f"There is no lock '{self.side}'.")

    def new_keys(self) -> Iterator[str]:
        # Threads cannot share a generator.
        return map(f"{self.key}:{{}}".format, itertools.count())


def serve_turns(task: Task, reads: bool = False) -> None:
    client = task.client()
    lock = partial(task.lock_of(client), task.key)
    command = partial(client.get, "data") if reads else None
    if task.is_async:
        # The timeout of select has microseconds, and that of epoll only milliseconds.
        loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
        caller = partial(turns.take_turns_async, lock, command, task.work)
        loop.run_until_complete(rounds.serve_tasks(caller, task.callers, turns.report))
    else:
        rounds.serve_threads(partial(turns.take_turns, lock, command, task.work), task.callers, turns.report)


def serve_reads(task: Task) -> None:
    serve_turns(task, reads=True)


def serve_crowd(task: Task) -> None:
    # The peer needs a connection for each caller, and a full pool raises an error.
    lock_of = task.lock_of(task.client(max_connections=task.callers))
    keys = task.new_keys()
    if task.is_async:
        caller = partial(own_keys.take_locks_async, lock_of, keys, task.work)
        asyncio.run(rounds.serve_tasks(caller, task.callers, own_keys.report))
    else:
        rounds.serve_threads(partial(own_keys.take_locks, lock_of, keys, task.work), task.callers, own_keys.report)


def serve_jobs(task: Task) -> None:
    client = task.client(max_connections=task.callers)
    job: jobs.Job
    if task.side == "ours":
        job = partial(jobs.update, redislock.AsyncLocks(client) if task.is_async else redislock.Locks(client))
    else:
        job = partial(jobs.increment_async if task.is_async else jobs.increment, client, task.lock_of(client))
    # In each round, each caller takes one key.
    keys = itertools.cycle([task.key.replace("#", str(number)) for number in range(task.callers)])
    if task.is_async:
        asyncio.run(rounds.serve_tasks(partial(jobs.repeat_async, job, keys), task.callers, own_keys.report))
    else:
        rounds.serve_threads(partial(jobs.repeat, job, keys), task.callers, own_keys.report)


def serve_held(task: Task) -> None:
    if task.side != "ours":
        sys.exit("Only the package keeps locks.")
    if task.is_async:
        asyncio.run(held.serve_async(redislock.AsyncLocks(task.client()), task.new_keys()))
    else:
        held.serve(redislock.Locks(task.client()), task.new_keys())


def main(name: str, side: str, port: str, key: str, callers: str, work: str, workload: str) -> None:
    workloads: dict[str, Callable[[Task], None]]
    workloads = {
        "turns": serve_turns,
        "reads": serve_reads,
        "crowd": serve_crowd,
        "jobs": serve_jobs,
        "held": serve_held,
    }
    if workload not in workloads:
        sys.exit(f"There is no workload '{workload}'.")
    task = Task(name == "asyncio", name == "python-wait", side, int(port), key, int(callers), float(work))
    workloads[workload](task)


main(*sys.argv[1:])
