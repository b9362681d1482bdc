"""The workers for threads and asyncio: see ../worker. The peer is the lock of redis-py, which tries every 100 ms."""

import asyncio
import json
import selectors
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import redis
import redis.asyncio

import redislock

Lock = Callable[[], Any]
Turns = list[tuple[float, float, float]]


def take_turns(lock: Lock, work: float, end: float) -> Turns:
    turns: Turns = []
    while (asked := time.monotonic()) < end:
        with lock():
            began = time.monotonic()
            if work:
                time.sleep(work)
            turns.append((asked, began, time.monotonic()))
    return turns


async def take_turns_async(lock: Lock, work: float, end: float) -> Turns:
    turns: Turns = []
    while (asked := time.monotonic()) < end:
        async with lock():
            began = time.monotonic()
            if work:
                await asyncio.sleep(work)
            turns.append((asked, began, time.monotonic()))
    return turns


def report(groups: list[Turns]) -> None:
    print(json.dumps([turn for group in groups for turn in group]), flush=True)


def serve_threads(lock: Lock, callers: int, work: float) -> None:
    with ThreadPoolExecutor(callers) as threads:
        for line in sys.stdin:
            end = time.monotonic() + float(line)
            others = [threads.submit(take_turns, lock, work, end) for _ in range(callers - 1)]
            # One caller is the main thread, because only that one pays for signal handlers.
            own = take_turns(lock, work, end)
            report([own, *(other.result() for other in others)])


async def serve_tasks(lock: Lock, callers: int, work: float) -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        end = time.monotonic() + float(line)
        report(await asyncio.gather(*(take_turns_async(lock, work, end) for _ in range(callers))))


def main(name: str, side: str, port: str, key: str, callers: str, work: str) -> None:
    is_async = name == "asyncio"
    library: Any = redis.asyncio if is_async else redis
    package: Any = redislock.AsyncLocks if is_async else redislock.Locks
    client = library.Redis(host="127.0.0.1", port=int(port))
    if side == "ours":
        lock = partial(package(client).lock, key)
    elif side == "peer":
        lock = partial(client.lock, key, timeout=30)
    else:
        sys.exit(f"There is no lock '{side}'.")
    if is_async:
        # The timeout of select has microseconds, and that of epoll only milliseconds.
        loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
        loop.run_until_complete(serve_tasks(lock, int(callers), float(work)))
    else:
        serve_threads(lock, int(callers), float(work))


main(*sys.argv[1:])
