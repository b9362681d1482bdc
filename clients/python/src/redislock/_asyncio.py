"""Locks for asyncio."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncGenerator, Generator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING, Any, cast

from . import _caller
from ._caller import BaseHold, BaseLocks, Key, Steps, T, Word
from ._claim import Claim
from ._clock import LONGEST_SLEEP
from ._options import Options

if TYPE_CHECKING:
    from typing_extensions import Unpack


class AsyncHold(BaseHold):
    """A held lock, whose lease is extended in the background."""

    async def guard(self, command: str, *arguments: Word) -> Any:
        """Runs a write command, such as SET, only if the lock is still held. Returns its reply, or raises LockLost."""
        return await _run(self._claim, _caller.guard(self._claim, [command, *arguments]))

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lock is lost or released, and returns True. Returns False after `timeout` seconds."""
        return await _run(self._claim, _caller.wait_lost(self._claim, timeout))

    async def release(self) -> None:
        """Releases the lock. Raises LockLost if it was lost before."""
        await _run(self._claim, _caller.release(self._claim))


class AsyncLocks(BaseLocks):
    """Acquires locks. Create one for the program: tasks, event loops and forked processes can share it."""

    @asynccontextmanager
    async def lock(self, *keys: Key, **options: Unpack[Options]) -> AsyncGenerator[AsyncHold]:
        """Holds the lock of all `keys` during `async with`. A loss cancels the block, which then raises LockLost."""
        claim = self._claim(keys, options)
        try:
            await _run(claim, _caller.acquire(claim))
            _caller.enclose(claim)
            with _cancel_on_loss(claim):
                yield AsyncHold(claim)
        except BaseException as error:
            await _run(claim, _caller.release(claim, error))
            raise
        await _run(claim, _caller.release(claim))

    async def acquire(self, *keys: Key, **options: Unpack[Options]) -> AsyncHold:
        """Waits for the lock of all `keys`, and holds it until `AsyncHold.release`. A loss cancels no task."""
        claim = self._claim(keys, options)
        try:
            await _run(claim, _caller.acquire(claim))
        except BaseException as error:
            await _run(claim, _caller.release(claim, error))
            raise
        return AsyncHold(claim)


@contextmanager
def _cancel_on_loss(claim: Claim) -> Generator[None]:
    """Works like asyncio.timeout: its own cancellation becomes an error, and those of others pass through."""
    task = asyncio.current_task()
    assert task is not None
    earlier = _cancellations(task)
    cancelled = False

    async def watch() -> None:
        nonlocal cancelled
        await _run(claim, _caller.wait_lost(claim, None))
        if claim.loss and claim.stopped_at is None:
            cancelled = task.cancel(str(_caller.lost(claim)))

    watcher = asyncio.create_task(watch())
    try:
        yield
    except asyncio.CancelledError as error:
        if cancelled and _cancellations(task) <= earlier + 1:
            raise _caller.lost(claim) from error
        raise
    finally:
        watcher.cancel()
        if sys.version_info >= (3, 11) and cancelled:
            task.uncancel()


def _cancellations(task: asyncio.Task[Any]) -> int:
    if sys.version_info >= (3, 11):
        return task.cancelling()
    return 0


async def _run(claim: Claim, steps: Steps[T]) -> T:
    loop, changed = asyncio.get_running_loop(), asyncio.Event()

    def watcher() -> None:
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(changed.set)

    claim.watchers.add(watcher)
    try:
        while True:
            # Before Python 3.12, asyncio.wait_for can swallow a cancellation.
            timer = loop.call_later(min(next(steps), LONGEST_SLEEP), changed.set)
            try:
                await changed.wait()
            finally:
                timer.cancel()
            changed.clear()
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        claim.watchers.discard(watcher)
        steps.close()
