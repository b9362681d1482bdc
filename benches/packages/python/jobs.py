"""Callers that repeat one job: lock, read a counter, write it, and unlock."""

import time
from collections.abc import Callable, Iterator
from typing import Any

from redislock import AsyncLocks, Locks

Job = Callable[[str], Any]
LockOf = Callable[[str], Any]


def update(locks: Locks | AsyncLocks, key: str) -> Any:
    counter = f"{key}:count"
    return locks.update(key, [("GET", counter)], lambda replies: [("SET", counter, int(replies[0] or 0) + 1)])


def increment(client: Any, lock_of: LockOf, key: str) -> None:
    counter = f"{key}:count"
    with lock_of(key):
        client.set(counter, int(client.get(counter) or 0) + 1)


async def increment_async(client: Any, lock_of: LockOf, key: str) -> None:
    counter = f"{key}:count"
    async with lock_of(key):
        await client.set(counter, int(await client.get(counter) or 0) + 1)


def repeat(job: Job, keys: Iterator[str], end: float) -> int:
    key = next(keys)
    count = 0
    while time.monotonic() < end:
        job(key)
        count += 1
    return count


async def repeat_async(job: Job, keys: Iterator[str], end: float) -> int:
    key = next(keys)
    count = 0
    while time.monotonic() < end:
        await job(key)
        count += 1
    return count
