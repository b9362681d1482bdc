"""The callers of a crowd, in which each lock has its own key."""

import asyncio
import time
from collections.abc import Callable, Iterator
from typing import Any

LockOf = Callable[[str], Any]


def take_locks(lock_of: LockOf, keys: Iterator[str], work: float, end: float) -> int:
    count = 0
    while time.monotonic() < end:
        with lock_of(next(keys)):
            if work:
                time.sleep(work)
        count += 1
    return count


async def take_locks_async(lock_of: LockOf, keys: Iterator[str], work: float, end: float) -> int:
    count = 0
    while time.monotonic() < end:
        async with lock_of(next(keys)):
            if work:
                await asyncio.sleep(work)
        count += 1
    return count


def report(counts: list[int]) -> int:
    return sum(counts)
