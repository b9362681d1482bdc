"""Runs all callers for each line of the input. A caller gets the time at which its round ends."""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor


def serve_threads[T](caller: Callable[[float], T], callers: int, report: Callable[[list[T]], object]) -> None:
    with ThreadPoolExecutor(callers) as threads:
        for line in sys.stdin:
            end = time.monotonic() + float(line)
            others = [threads.submit(caller, end) for _ in range(callers - 1)]
            # One caller is the main thread, because only that one pays for signal handlers.
            own = caller(end)
            print(report([own, *(other.result() for other in others)]), flush=True)


async def serve_tasks[T](
    caller: Callable[[float], Awaitable[T]], callers: int, report: Callable[[list[T]], object]
) -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        end = time.monotonic() + float(line)
        results = await asyncio.gather(*(caller(end) for _ in range(callers)))
        print(report(results), flush=True)
