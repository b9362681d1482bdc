"""A fake clock for threads. Only one thread runs at a time, and time passes only while all of them sleep."""

import math
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any


def closed_gate() -> threading.Lock:
    gate = threading.Lock()
    gate.acquire()
    return gate


class Interrupt(BaseException):
    """Stands for the exception of a signal handler."""


@dataclass(eq=False)
class Sleeper:
    thread: threading.Thread
    is_ready: Callable[[], bool]
    until: float
    is_interrupted: bool = False
    gate: threading.Lock = field(default_factory=closed_gate)


milliseconds = 1_000_000
_sleepers: list[Sleeper] = []
_main_gate = closed_gate()


class Thread(threading.Thread):
    def start(self) -> None:
        self._first_turn = Sleeper(self, lambda: True, milliseconds)
        _sleepers.append(self._first_turn)
        super().start()

    def run(self) -> None:
        self._first_turn.gate.acquire()
        try:
            super().run()
        finally:
            _main_gate.release()

    def interrupt(self) -> None:
        for sleeper in _sleepers:
            sleeper.is_interrupted |= sleeper.thread is self


def now(_clock: Any = None) -> float:
    return milliseconds / 1000


def sleep(seconds: float, is_ready: Callable[[], bool] = lambda: False) -> bool:
    """Lets the other threads run until the time has passed or the condition holds. Returns the condition."""
    if seconds > 0 and not is_ready():
        sleeper = Sleeper(threading.current_thread(), is_ready, milliseconds + max(1, math.ceil(seconds * 1000 - 1e-6)))
        _sleepers.append(sleeper)
        _main_gate.release()
        sleeper.gate.acquire()
        if sleeper.is_interrupted:
            raise Interrupt
    return is_ready()


def jump(length: int) -> None:
    """Moves the clock, but wakes no thread."""
    global milliseconds
    milliseconds += length


def advance(length: int, should_stop: Callable[[], bool]) -> None:
    """Runs the threads until this time has passed, or until the first instant at which `should_stop` holds."""
    end = milliseconds + length
    while True:
        if should_stop():
            end = milliseconds
        ready = [each for each in _sleepers if each.is_interrupted or each.is_ready()]
        first = min(ready or _sleepers, key=lambda each: each.until, default=None)
        if not first or (not ready and first.until > end):
            return jump(end - milliseconds)
        if not ready:
            jump(max(0, int(first.until) - milliseconds))
        _sleepers.remove(first)
        first.gate.release()
        _main_gate.acquire()
