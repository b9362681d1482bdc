"""Locks for code that blocks."""

from __future__ import annotations

import inspect
import queue
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, TypeVar, cast

from . import _steps
from ._caller import BaseHold, BaseLocks, enclose, refuse_generator
from ._claim import Claim
from ._clock import LONGEST_SLEEP
from ._options import Key, Options, Word
from ._servers import Call
from ._steps import Steps, T

if TYPE_CHECKING:
    from typing_extensions import Unpack

F = TypeVar("F", bound=Callable[..., Any])
NO_COROUTINES = "Locks cannot decorate a coroutine function: use AsyncLocks"


class Hold(BaseHold):
    """A held lock, whose lease is extended in the background."""

    def guard(self, command: str, *arguments: Word) -> Any:
        """Runs a write command, such as SET, only if the lock is still held. Returns its reply, or raises LockLost."""
        return run(self._claim, _steps.guard(self._claim, [command, *arguments]))

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lock is lost or released, and returns True. Returns False after `timeout` seconds."""
        return run(self._claim, _steps.wait_lost(self._claim, timeout))

    def release(self) -> None:
        """Releases the lock. Raises LockLost if it was lost before."""
        run(self._claim, _steps.release(self._claim))


class Block:
    """Holds a lock during one `with` block, or during each call of a function that it decorates."""

    def __init__(self, make_claim: Callable[[], Claim]) -> None:
        self._make_claim = make_claim
        self._once = [make_claim]

    def __enter__(self) -> Hold:
        if not self._once:
            raise RuntimeError("call Locks.lock for each block")
        self._claim = self._once.pop()()
        return _acquire(self._claim, enclose)

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        run(self._claim, _steps.release(self._claim, error))

    def __call__(self, function: F) -> F:
        refuse_generator(function)
        if inspect.iscoroutinefunction(function):
            raise TypeError(NO_COROUTINES)

        @wraps(function)
        def locked(*arguments: Any, **options: Any) -> Any:
            with Block(self._make_claim):
                result = function(*arguments, **options)
            if inspect.iscoroutine(result):
                result.close()
                raise TypeError(NO_COROUTINES)
            refuse_generator(function, result)
            return result

        return cast(F, locked)


class Locks(BaseLocks):
    """Acquires locks. Create one for the program: threads and forked processes can share it."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> Block:
        """Holds the lock of all `keys` during a `with` block, which raises LockLost at its end after a loss."""
        return Block(partial(self._claim, keys, options))

    def acquire(self, *keys: Key, **options: Unpack[Options]) -> Hold:
        """Waits for the lock of all `keys`, and holds it until `Hold.release`."""
        return _acquire(self._claim(keys, options), lambda _: None)

    def close(self) -> None:
        """Ends all waits, holds, threads and connections of this object. The client stays open."""
        for pause in self._close():
            time.sleep(pause)


def _acquire(claim: Claim, then: Callable[[Claim], None]) -> Hold:
    try:
        run(claim, _steps.acquire(claim))
        then(claim)
        return Hold(claim)
    except BaseException as error:
        run(claim, _steps.release(claim, error))
        raise


def run(claim: Claim, steps: Steps[T]) -> T:
    changes: queue.SimpleQueue[None] = queue.SimpleQueue()  # gevent can replace the class after the import.
    claim.watchers.add(watcher := partial(changes.put, None))
    try:
        while True:
            if isinstance(step := next(steps), Call):
                claim.link.servers.try_send(step)
            else:
                with suppress(queue.Empty):
                    changes.get(timeout=max(0, min(step, LONGEST_SLEEP)))
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        claim.watchers.discard(watcher)
        steps.close()
