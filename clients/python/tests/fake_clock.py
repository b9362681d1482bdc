"""A fake clock for threads. Only one thread runs at a time, and time passes only while all of them sleep."""

import itertools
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
    until: int
    is_last: bool = False  # All other threads of the same instant run first.
    is_interrupted: bool = False
    gate: threading.Lock = field(default_factory=closed_gate)

    def due(self) -> int:
        return milliseconds if self.is_interrupted or self.is_ready() else max(self.until, milliseconds)


milliseconds = 1_000_000
_readings = itertools.count()
_sleepers: list[Sleeper] = []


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
            _pass_turn()

    def interrupt(self) -> None:
        for sleeper in _sleepers:
            sleeper.is_interrupted |= sleeper.thread is self


def now(_clock: Any = None) -> float:
    """Each reading is a little later, because the package orders failures and new connections by their times."""
    return milliseconds / 1000 + next(_readings) * 1e-10


def jump(length: int) -> None:
    """Moves the clock, but wakes no thread."""
    global milliseconds, _readings
    if length:
        milliseconds += length
        _readings = itertools.count()


def sleep(seconds: float, is_ready: Callable[[], bool] = lambda: False) -> bool:
    """Lets the other threads run until the time has passed or the condition holds. Returns the condition."""
    if seconds > 0 and not is_ready():
        length = max(1, math.ceil(seconds * 1000 - 0.001))
        _await_turn(Sleeper(threading.current_thread(), is_ready, milliseconds + length))
    return is_ready()


def advance(length: int, should_stop: Callable[[], bool]) -> None:
    """Runs the threads until this time has passed, or until the first instant at which `should_stop` holds."""
    _await_turn(Sleeper(threading.current_thread(), should_stop, milliseconds + length, is_last=True))


def _await_turn(sleeper: Sleeper) -> None:
    _sleepers.append(sleeper)
    _pass_turn()
    sleeper.gate.acquire()
    if sleeper.is_interrupted:
        raise Interrupt


def _pass_turn() -> None:
    first = min(_sleepers, key=lambda each: (each.due(), each.is_last))
    jump(first.due() - milliseconds)
    _sleepers.remove(first)
    first.gate.release()
