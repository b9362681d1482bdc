"""One caller that keeps many locks."""

import asyncio
import sys
from collections.abc import Iterator

from redislock import AsyncHold, AsyncLocks, Hold, LockLost, Locks

TTL = 30


def is_held(hold: Hold | AsyncHold) -> bool:
    try:
        hold.check()
    except LockLost:
        return False
    return True


def serve(locks: Locks, keys: Iterator[str]) -> None:
    holds: list[Hold] = []
    for line in sys.stdin:
        while len(holds) < int(line):
            holds.append(locks.acquire(next(keys), ttl=TTL))
        print(sum(map(is_held, holds)), flush=True)


async def serve_async(locks: AsyncLocks, keys: Iterator[str]) -> None:
    holds: list[AsyncHold] = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        while len(holds) < int(line):
            holds.append(await locks.acquire(next(keys), ttl=TTL))
        print(sum(map(is_held, holds)), flush=True)
