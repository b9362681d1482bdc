"""The worker of clients/conformance. Usage: worker.py threads|asyncio NAME=VALUE ..."""

import asyncio
import contextvars
import math
import os
import queue
import random
import sys
import threading
import time
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from typing import Any

import redis.asyncio
from redis.backoff import NoBackoff

from redislock import AsyncLocks, Deadlock, Halted, LockLost, Locks, LockTaken, NestedLock, Quarantine, Unconfirmed

KINDS: Any = {LockLost: "lost", LockTaken: "taken", Deadlock: "deadlock", NestedLock: "nested"}
KINDS.update({Quarantine: "quarantine", Unconfirmed: "unconfirmed"})
PAUSE = 0.025
TIMES = "ttl", "wait", "at_least", "at_most", "cooldown"
arguments = dict(argument.split("=", 1) for argument in sys.argv[2:])
lines: queue.SimpleQueue[list[str]] = queue.SimpleQueue()
kept: list[Any] = []
staying = threading.Event()  # The worker stays until its input ends.
work_contexts: list[contextvars.Context] = []


def say(*words: object) -> None:
    os.write(1, " ".join(map(str, words)).encode() + b"\n")


def kind_of(error: Exception) -> str:
    return f"halted {error.command_number}" if isinstance(error, Halted) else KINDS.get(type(error), "error")


@contextmanager
def report(word: str) -> Generator[None]:
    try:
        yield
    except Exception as error:
        say(word, kind_of(error), error)
    else:
        say(word, "ok")


def request(method: Any, words: list[str], *rest: object) -> Any:
    """Calls `lock`, `acquire` or `update` with the keys and options that the words name."""
    given = dict(word.split("=") for word in words)
    options: Any = {name: int(given[name]) / 1000 for name in TIMES if name in given}
    options["shared"] = "shared" in given
    if "limit" in given:
        options["limit"] = int(given["limit"])
    if "name" in given:
        options["name"] = given["name"]
    return method(*given["key"].split(","), *rest, **options)


def chain(line: list[str]) -> list[list[str]]:
    return [part.split() for part in " ".join(line[1:]).split(" then ")]


def connect(library: Any) -> Any:
    nodes = [("127.0.0.1", int(port)) for port in arguments["ports"].split(",")]
    options: Any = {}
    if "tls" in arguments:
        options.update(ssl=True, ssl_ca_certs=arguments["tls"])
    if "connect_timeout" in arguments:
        timeout = int(arguments["connect_timeout"]) / 1000
        options.update(socket_connect_timeout=timeout, socket_timeout=timeout)
    if "user" in arguments:
        options.update(username=arguments["user"], password=arguments["password"])
    if arguments["setup"] == "sentinel":
        login = {"username": arguments.get("sentinel_user"), "password": arguments.get("sentinel_password")}
        return library.Sentinel(nodes, sentinel_kwargs={**options, **login}, **options).master_for("main")
    if arguments["setup"] == "cluster":
        seeds = [library.cluster.ClusterNode(*node) for node in nodes]
        try:
            return library.RedisCluster(startup_nodes=seeds, retry=library.retry.Retry(NoBackoff(), 0), **options)
        except redis.TimeoutError:  # The README names this way around a frozen master.
            return connect(redis.asyncio)
    return library.Redis(host=nodes[0][0], port=nodes[0][1], **options)


def next_line() -> list[str]:
    line = [""] if lines.empty() else lines.get()
    return sys.exit() if line == ["exit"] else line


def work(locks: Locks) -> None:
    with report("result"), request(locks.lock, sys.argv[2:]) as hold:
        work_contexts.append(contextvars.copy_context())
        say("held", hold.token)
        while (line := next_line()) != ["done"]:
            if line[0] == "lock":
                with report("inner"), ExitStack() as inner:
                    for words in chain(line):
                        inner.enter_context(request(locks.lock, words))
            elif line[0] == "guard":
                with report("guarded"):
                    hold.guard(*line[1:])
            if hold.wait_lost(PAUSE):
                return say("stopped")


async def work_async(locks: AsyncLocks) -> None:
    with report("result"):
        async with request(locks.lock, sys.argv[2:]) as hold:
            work_contexts.append(contextvars.copy_context())
            say("held", hold.token)
            try:
                while (line := next_line()) != ["done"]:
                    if line[0] == "lock":
                        with report("inner"):
                            async with AsyncExitStack() as inner:
                                for words in chain(line):
                                    await inner.enter_async_context(request(locks.lock, words))
                    elif line[0] == "guard":
                        with report("guarded"):
                            await hold.guard(*line[1:])
                    await asyncio.sleep(PAUSE)
            except asyncio.CancelledError:
                say("stopped")
                raise


def linger(locks: Locks) -> None:
    staying.set()
    with report("result"), request(locks.lock, sys.argv[2:]) as hold:
        say("held", hold.token)
        hold.wait_lost()
        say("lingers")
        lines.get()


async def linger_async(locks: AsyncLocks) -> None:
    staying.set()
    with report("result"):
        async with request(locks.lock, sys.argv[2:]) as hold:
            say("held", hold.token)
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                say("lingers")
                await asyncio.to_thread(lines.get)
                raise


def turn(locks: Locks, given: dict[str, str], key: str, limit: float | None) -> None:
    with locks.lock(key, wait=limit) as hold:  # Nothing else cancels the wait of a thread.
        while "reads" in given:
            hold.guard("EXISTS", "data")
        if "log" in given:
            hold.guard("RPUSH", given["log"], hold.token)


async def turn_async(locks: AsyncLocks, given: dict[str, str], key: str) -> None:
    async with locks.lock(key) as hold:
        while "reads" in given:
            await hold.guard("EXISTS", "data")
        if "log" in given:
            await hold.guard("RPUSH", given["log"], hold.token)


async def crowd(locks: Locks | AsyncLocks, given: dict[str, str]) -> None:
    counts = dict.fromkeys(["ok", "taken", "lost", "cancelled", "error"], 0)

    async def caller(key: str) -> None:
        for _ in range(int(given["turns"])):
            limit = random.uniform(0, int(given["cancel"]) / 1000) if "cancel" in given else None
            context = work_contexts[0].copy() if "nested" in given else contextvars.Context()
            try:
                if isinstance(locks, Locks):
                    await asyncio.wrap_future(threads.submit(context.run, turn, locks, given, key, limit))
                else:
                    await asyncio.wait_for(context.run(asyncio.create_task, turn_async(locks, given, key)), limit)
                counts["ok"] += 1
            except Exception as error:
                cancelled = limit is not None and isinstance(error, TimeoutError | LockTaken)
                kind = "cancelled" if cancelled else KINDS.get(type(error), "error")
                counts[kind] += 1
                if kind == "error" and counts[kind] == 1:
                    print(repr(error), file=sys.stderr)

    with ThreadPoolExecutor(callers := int(given["callers"])) as threads:
        await asyncio.gather(*(caller(given["key"].replace("#", str(number))) for number in range(callers)))
    say("crowd", *(f"{kind}={count}" for kind, count in counts.items()))


def tell(given: dict[str, str], *words: object) -> None:
    say("call", given["id"], time.time_ns() // 1_000_000, *words)


def send(hold: Any, line: list[str]) -> Any:
    """Calls `guard` or `commit`, as the first word says."""
    if line[0] == "guard":
        return hold.guard(*line[1:])
    return hold.commit(*chain(line), replicas=2 if line[0] == "commit2" else None)


def job(hold: Any, given: dict[str, str], sleep: Any) -> Generator[Any, Any]:
    """Yields the result of each step, and gets it back. With asyncio, it is awaited in between."""
    for verb in given.keys() & {"guard", "commit"}:
        for _ in range(int(given.get("times", 1))):
            yield send(hold, [verb, *given[verb].split(",")])
        tell(given, "ran")
    while "until" in given and not (yield hold.guard("EXISTS", given["until"])):
        yield sleep(0.5)
    if user := given.get("claim"):
        if (yield hold.guard("HEXISTS", "{k}winners", user)):
            tell(given, "won")
        elif int((yield hold.guard("GET", "{k}stock"))) > 0:
            yield hold.commit(("DECR", "{k}stock"), ("HINCRBY", "{k}winners", user, 1))
            tell(given, "won")


def run_job(hold: Any, given: dict[str, str]) -> None:
    steps, result = job(hold, given, time.sleep), None
    with suppress(StopIteration):
        while True:
            result = steps.send(result)


async def run_job_async(hold: Any, given: dict[str, str]) -> None:
    steps, result = job(hold, given, asyncio.sleep), None
    with suppress(StopIteration):
        while True:
            result = await steps.send(result)


def is_update(given: dict[str, str]) -> bool:
    return "update" in given or "claim_in_update" in given


def reads_of(given: dict[str, str]) -> list[Any]:
    if user := given.get("claim_in_update"):
        return [("HEXISTS", "{k}winners", user), ("GET", "{k}stock")]
    return [("GET", given["update"])]


def writes_of(given: dict[str, str], replies: list[Any]) -> list[Any]:
    if user := given.get("claim_in_update"):
        if replies[0]:
            return [("HEXISTS", "{k}winners", user)]
        return [("DECR", "{k}stock"), ("HINCRBY", "{k}winners", user, 1)] if int(replies[1]) > 0 else []
    key = given["update"]
    write = "SET", key, int(replies[0] or 0) + 1
    match given.get("writes"):
        case "none":
            return []
        case "raise":
            raise RuntimeError("the function has failed")
        case "halt":
            return [write, ("HINCRBY", key, "f", 1), ("DEL", key)]
    return [write]


def tell_update(given: dict[str, str], replies: list[Any]) -> None:
    if replies:
        tell(given, "ran" if "update" in given else "won")


def call(locks: Locks, words: list[str]) -> None:
    given = dict(word.split("=") for word in words)
    cancel_at = math.inf
    if float(given.get("cancel", "inf")) < float(given.get("wait", "inf")):  # Nothing else cancels a thread's wait.
        words = [*words, f"wait={given['cancel']}"]
        cancel_at = time.monotonic() + int(given["cancel"]) / 1000

    def decide(replies: list[Any]) -> list[Any]:
        nonlocal cancel_at
        tell(given, "held", 0)
        cancel_at = math.inf
        time.sleep(int(given["work"]) / 1000)
        tell(given, "done")
        return writes_of(given, replies)

    tell(given, "asks")
    try:
        if is_update(given):
            tell_update(given, request(locks.update, words, reads_of(given), decide))
        else:
            with request(locks.lock, words) as hold:
                tell(given, "held", hold.token)
                cancel_at = math.inf
                try:
                    run_job(hold, given)
                    hold.wait_lost(int(given["work"]) / 1000)
                finally:
                    tell(given, "done")
    except Exception as error:
        tell(given, "result", "cancelled" if time.monotonic() >= cancel_at else kind_of(error), error)
    else:
        tell(given, "result", "ok")


def block_loop(milliseconds: str | None) -> None:
    if milliseconds:
        time.sleep(int(milliseconds) / 1000)


async def call_async(locks: AsyncLocks, words: list[str]) -> None:
    given = dict(word.split("=") for word in words)
    block_loop(given.get("busy_before"))
    tell(given, "asks")
    if "cancel" in given and (task := asyncio.current_task()):
        task.get_loop().call_later(int(given["cancel"]) / 1000, task.cancel)

    async def decide(replies: list[Any]) -> list[Any]:
        tell(given, "held", 0)
        try:
            block_loop(given.get("busy"))
            await asyncio.sleep(int(given["work"]) / 1000)
        finally:
            tell(given, "done")
        return writes_of(given, replies)

    try:
        if is_update(given):
            tell_update(given, await request(locks.update, words, reads_of(given), decide))
        else:
            async with request(locks.lock, words) as hold:
                tell(given, "held", hold.token)
                try:
                    block_loop(given.get("busy"))
                    await run_job_async(hold, given)
                    await asyncio.sleep(int(given["work"]) / 1000)
                finally:
                    tell(given, "done")
    except asyncio.CancelledError:
        tell(given, "result", "cancelled")
    except Exception as error:
        tell(given, "result", kind_of(error), error)
    else:
        tell(given, "result", "ok")


def keep(locks: Any, words: list[str], settle: Any) -> None:
    def take(number: int) -> None:
        kept.append(settle(request(locks.acquire, [word.replace("#", str(number)) for word in words])))

    count = int(dict(word.split("=") for word in words)["count"])
    with report("kept"), ThreadPoolExecutor(32) as threads:
        list(threads.map(take, range(count)))


def drop(settle: Any) -> None:
    with ThreadPoolExecutor(32) as threads:
        releases = [threads.submit(lambda hold: settle(hold.release()), hold) for hold in kept]
    kept.clear()
    say(f"dropped lost={sum(release.exception() is not None for release in releases)}")


def read_lines(locks: Any, loop: Any) -> None:  # noqa: C901 - It has one branch for each line.
    def run(job: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(job, loop).result() if loop else asyncio.run(job)

    def settle(result: Any) -> Any:
        return run(result) if loop else result

    def send_and_report(hold: Any, line: list[str]) -> None:
        with report("sent"):
            settle(send(hold, line))

    by_hand: list[Any] = []
    # Python cannot exit while a daemon thread reads from sys.stdin.
    with open(0, "rb", closefd=False) as stream:
        for line in (text.decode().split() for text in stream):
            if line[0] == "crowd":
                callers = crowd(locks, dict(pair.split("=") for pair in line[1:]))
                threading.Thread(target=run, args=[callers], daemon=True).start()
            elif line[0] == "send":
                threading.Thread(target=send_and_report, args=[by_hand[-1], line[1:]], daemon=True).start()
            elif line[0] == "call" and loop:
                asyncio.run_coroutine_threadsafe(call_async(locks, line[1:]), loop)
            elif line[0] == "call":
                threading.Thread(target=call, args=[locks, line[1:]], daemon=True).start()
            elif line[0] == "keep":
                keep(locks, line[1:], settle)
            elif line[0] == "drop":
                drop(settle)
            elif line[0] == "acquire":
                with report("acquired"):
                    by_hand.append(settle(request(locks.acquire, line[1:])))
            elif line[0] == "release":
                with report("released"):
                    settle(by_hand.pop().release())
            elif line[0] == "close":
                staying.set()
                settle(locks.close())
                say("closed")
            else:
                lines.put(line)
    staying.clear()
    lines.put(["exit"])


def start(locks: Any, loop: Any = None) -> None:
    threading.Thread(target=read_lines, args=[locks, loop], daemon=True).start()
    say("ready")


async def main_async() -> None:
    locks, loop = AsyncLocks(connect(redis.asyncio)), asyncio.get_running_loop()
    start(locks, loop)
    while next_line() != ["go"]:
        await asyncio.sleep(PAUSE)
    await (linger_async if "linger" in arguments else work_async)(locks)
    while staying.is_set():
        await asyncio.sleep(PAUSE)


if sys.argv[1] == "asyncio":
    asyncio.run(main_async())
else:
    start(blocking := Locks(connect(redis)))
    if lines.get() == ["go"]:
        (linger if "linger" in arguments else work)(blocking)
    while staying.is_set():
        time.sleep(PAUSE)
