"""Compares the Python package with the locks of redis-py, which keep their default of one try in 100 ms."""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import median
from typing import Any

import redis
import redis.asyncio

import redislock

ROUNDS, FREE_LOCKS, CALLERS, WORK, CONTENTION = 5, 1000, 16, 0.001, 0.8
SERVER: Any = {"host": "127.0.0.1", "port": int(os.environ["PORT"])}
CLUSTER: Any = {"host": "127.0.0.1", "port": int(os.environ["CLUSTER_PORTS"].split(",")[0])}
KEY = "bench:python"

Lock = Callable[[], Any]


def take(lock: Lock, count: int, end: float, work: float) -> list[float]:
    """Takes the lock `count` times, or until the time `end`. Returns the waits."""
    waits: list[float] = []
    while len(waits) < count and (start := time.monotonic()) < end:
        with lock():
            waits.append(time.monotonic() - start)
            if work:
                time.sleep(work)
    return waits


async def take_async(lock: Lock, count: int, end: float, work: float) -> list[float]:
    waits: list[float] = []
    while len(waits) < count and (start := time.monotonic()) < end:
        async with lock():
            waits.append(time.monotonic() - start)
            if work:
                await asyncio.sleep(work)
    return waits


async def run(lock: Lock, is_async: bool, callers: int, *limits: Any) -> list[float]:
    if is_async:
        groups = await asyncio.gather(*(take_async(lock, *limits) for _ in range(callers)))
    elif callers == 1:
        groups = [take(lock, *limits)]  # Only the main thread pays for signal handlers.
    else:
        with ThreadPoolExecutor(callers) as threads:
            groups = list(threads.map(lambda _: take(lock, *limits), range(callers)))
    return [wait for group in groups for wait in group]


async def measure(lock: Lock, is_async: bool) -> list[float]:
    """Returns the CPU time and the wall time of free locks, and the turns and the longest wait under contention."""
    await run(lock, is_async, 1, 50, float("inf"), 0)
    cpu, wall = time.process_time(), time.monotonic()
    await run(lock, is_async, 1, FREE_LOCKS, float("inf"), 0)
    cpu, wall = time.process_time() - cpu, time.monotonic() - wall
    waits = await run(lock, is_async, CALLERS, 10**9, time.monotonic() + CONTENTION, WORK)
    return [cpu, wall, len(waits), max(waits)]


async def compare(kind: Any, library: Any) -> None:
    client = library.Redis(**SERVER)
    locks = [partial(kind(each).lock, KEY) for each in (client, library.RedisCluster(**CLUSTER))]
    locks.append(partial(client.lock, KEY, timeout=30))
    rounds = [[await measure(lock, library is redis.asyncio) for lock in locks] for _ in range(ROUNDS)]
    ratios = [f"{median(ours[i] / theirs[i] for ours, _, theirs in rounds):.2f}" for i in range(3)]
    waits = " / ".join(f"{median(each[i][3] for each in rounds) * 1000:,.0f}" for i in (0, 2)) + " ms"
    cluster = f"{median(many[2] / one[2] for one, many, _ in rounds):.2f}"
    cells = f"Python `{kind.__name__}`", f"`{library.__name__}.lock.Lock`", *ratios, waits, cluster
    print("|", " | ".join(cells), "|", flush=True)


asyncio.run(compare(redislock.Locks, redis))
asyncio.run(compare(redislock.AsyncLocks, redis.asyncio))
