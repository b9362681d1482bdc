"""Callers that take turns with one lock."""

import asyncio
import json
import time
from collections.abc import Callable
from typing import Any

Lock = Callable[[], Any]
Command = Callable[[], Any] | None
Turns = list[tuple[float, float, float]]


def take_turns(lock: Lock, command: Command, work: float, end: float) -> Turns:
    turns: Turns = []
    while (asked := time.monotonic()) < end:
        with lock():
            if command:
                command()
            began = time.monotonic()
            if work:
                time.sleep(work)
            turns.append((asked, began, time.monotonic()))
    return turns


async def take_turns_async(lock: Lock, command: Command, work: float, end: float) -> Turns:
    turns: Turns = []
    while (asked := time.monotonic()) < end:
        async with lock():
            if command:
                await command()
            began = time.monotonic()
            if work:
                await asyncio.sleep(work)
            turns.append((asked, began, time.monotonic()))
    return turns


def report(groups: list[Turns]) -> str:
    return json.dumps([turn for group in groups for turn in group])
