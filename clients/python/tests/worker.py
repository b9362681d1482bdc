"""The worker of clients/conformance. Usage: worker.py threads|asyncio port=PORT key=KEY [OPTION=MILLISECONDS ...]"""

import asyncio
import queue
import sys
import threading
import time
from collections.abc import Generator
from contextlib import contextmanager
from typing import Any

import redis
import redis.asyncio

import redislock

KINDS: dict[type, str] = {
    redislock.LockLost: "lost",
    redislock.LockTaken: "taken",
    redislock.Quarantine: "quarantine",
    redislock.Deadlock: "deadlock",
    redislock.NestedLock: "nested",
}
PAUSE = 0.002
lines: queue.SimpleQueue[str] = queue.SimpleQueue()


def read_lines() -> None:
    # Python cannot exit while a daemon thread reads from a buffered stream.
    with open(0, "rb", buffering=0) as stream:
        for line in stream:
            lines.put(line.decode().strip())
    lines.put("exit")


def next_line() -> str:
    line = "" if lines.empty() else lines.get()
    if line == "exit":
        sys.exit()
    return line


@contextmanager
def report(word: str) -> Generator[None]:
    try:
        yield
    except Exception as error:
        print(word, KINDS.get(type(error), "error"), error, flush=True)
    else:
        print(word, "ok", flush=True)


def with_threads(locks: redislock.Locks, key: str, options: Any) -> None:
    with locks.lock(key, **options) as hold:
        print("held", hold.token, flush=True)
        try:
            while (line := next_line()) != "done":
                if line:
                    with report("inner"), locks.lock(line.removeprefix("lock ")):
                        pass
                time.sleep(PAUSE)
                hold.check()
        except redislock.LockLost:
            print("stopped", flush=True)


async def with_asyncio(locks: redislock.AsyncLocks, key: str, options: Any) -> None:
    async with locks.lock(key, **options) as hold:
        print("held", hold.token, flush=True)
        try:
            while (line := next_line()) != "done":
                if line:
                    with report("inner"):
                        async with locks.lock(line.removeprefix("lock ")):
                            pass
                await asyncio.sleep(PAUSE)
        except asyncio.CancelledError:
            print("stopped", flush=True)
            raise


def main() -> None:
    arguments = dict(argument.split("=") for argument in sys.argv[2:])
    url, key = f"redis://127.0.0.1:{arguments.pop('port')}", arguments.pop("key")
    options = {name: int(value) / 1000 for name, value in arguments.items()}
    threading.Thread(target=read_lines, daemon=True).start()
    print("ready", flush=True)
    if lines.get() == "go":
        with report("result"):
            if sys.argv[1] == "asyncio":
                asyncio.run(with_asyncio(redislock.AsyncLocks(redis.asyncio.from_url(url)), key, options))
            else:
                with_threads(redislock.Locks(redis.from_url(url)), key, options)


if __name__ == "__main__":
    main()
