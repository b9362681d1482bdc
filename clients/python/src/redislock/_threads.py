"""Locks for code that blocks."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import contextmanager, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, cast

from . import _caller
from ._caller import BaseHold, BaseLocks, Key, Steps, T, Word
from ._claim import Claim
from ._clock import LONGEST_SLEEP
from ._options import Options

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Hold(BaseHold):
    """A held lock, whose lease is extended in the background."""

    def guard(self, command: str, *arguments: Word) -> Any:
        """Runs a write command, such as SET, only if the lock is still held. Returns its reply, or raises LockLost."""
        return _run(self._claim, _caller.guard(self._claim, [command, *arguments]))

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lock is lost or released, and returns True. Returns False after `timeout` seconds."""
        return _run(self._claim, _caller.wait_lost(self._claim, timeout))

    def release(self) -> None:
        """Releases the lock. Raises LockLost if it was lost before."""
        _run(self._claim, _caller.release(self._claim))


class Locks(BaseLocks):
    """Acquires locks. Create one for the program: threads and forked processes can share it."""

    @contextmanager
    def lock(self, *keys: Key, **options: Unpack[Options]) -> Generator[Hold]:
        """Holds the lock of all `keys` during a `with` block, which raises LockLost at its end after a loss."""
        claim = self._claim(keys, options)
        try:
            _run(claim, _caller.acquire(claim))
            _caller.enclose(claim)
            yield Hold(claim)
        except BaseException as error:
            _run(claim, _caller.release(claim, error))
            raise
        _run(claim, _caller.release(claim))

    def acquire(self, *keys: Key, **options: Unpack[Options]) -> Hold:
        """Waits for the lock of all `keys`, and holds it until `Hold.release`."""
        claim = self._claim(keys, options)
        try:
            _run(claim, _caller.acquire(claim))
        except BaseException as error:
            _run(claim, _caller.release(claim, error))
            raise
        return Hold(claim)


def _run(claim: Claim, steps: Steps[T]) -> T:
    changes: SimpleQueue[None] = SimpleQueue()
    watcher = partial(changes.put, None)
    claim.watchers.add(watcher)
    try:
        while True:
            with suppress(Empty):
                changes.get(timeout=max(0, min(next(steps), LONGEST_SLEEP)))
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        claim.watchers.discard(watcher)
        steps.close()
