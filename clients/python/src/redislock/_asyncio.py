"""Locks for asyncio."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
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

F = TypeVar("F", bound=Callable[..., Awaitable[Any]])


class AsyncHold(BaseHold):
    """A held lock, whose lease is extended in the background."""

    async def guard(self, command: str, *arguments: Word) -> Any:
        """Runs a write command, such as SET, only if the lock is still held. Returns its reply, or raises LockLost."""
        return await _run(self._claim, _steps.guard(self._claim, [command, *arguments]))

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lock is lost or released, and returns True. Returns False after `timeout` seconds."""
        return await _run(self._claim, _steps.wait_lost(self._claim, timeout))

    async def release(self) -> None:
        """Releases the lock. Raises LockLost if it was lost before."""
        await _run(self._claim, _steps.release(self._claim))


class AsyncBlock:
    """Holds a lock during one `async with` block, or during each call of a coroutine function that it decorates.

    A loss works like asyncio.timeout: its own cancellation becomes an error, and those of others pass through.
    """

    def __init__(self, make_claim: Callable[[], Claim]) -> None:
        self._make_claim = make_claim
        self._once = [make_claim]
        self._cancelled = self._ended = False
        self._timer: asyncio.TimerHandle | None = None

    async def __aenter__(self) -> AsyncHold:
        if not self._once:
            raise RuntimeError("call AsyncLocks.lock for each block")
        claim = self._claim = self._once.pop()()
        hold = await _acquire(claim)
        enclose(claim)
        self._task = cast("asyncio.Task[Any]", asyncio.current_task())
        self._earlier = _cancellations(self._task)
        self._watcher = partial(_call_in, self._task.get_loop(), self._watch)
        claim.watchers.add(self._watcher)
        self._watch()
        return hold

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        claim, self._ended = self._claim, True
        claim.watchers.discard(self._watcher)
        if self._timer:
            self._timer.cancel()
        is_loss = self._cancelled and _cancellations(self._task) <= self._earlier + 1
        if sys.version_info >= (3, 11) and self._cancelled:
            self._task.uncancel()
        await _run(claim, _steps.release(claim, error))
        if is_loss and isinstance(error, asyncio.CancelledError):
            raise _steps.lost(claim) from error

    def __call__(self, function: F) -> F:
        refuse_generator(function)

        @wraps(function)
        async def locked(*arguments: Any, **options: Any) -> Any:
            async with AsyncBlock(self._make_claim):
                return await function(*arguments, **options)

        return cast(F, locked)

    def _watch(self) -> None:
        if self._timer:
            self._timer.cancel()
        if self._ended or self._cancelled or self._claim.stopped_at is not None:
            return
        left = self._claim.time_left()
        # The first look cancels nothing, because the task is running, and might not await anything in the block.
        if left or not self._timer:
            self._timer = self._task.get_loop().call_later(min(left, LONGEST_SLEEP), self._watch)
        elif self._claim.loss:
            self._cancelled = self._task.cancel(str(_steps.lost(self._claim)))


class AsyncLocks(BaseLocks):
    """Acquires locks. Create one for the program: tasks, event loops and forked processes can share it."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AsyncBlock:
        """Holds the lock of all `keys` during `async with`. A loss cancels the block, which then raises LockLost."""
        return AsyncBlock(partial(self._claim, keys, options))

    async def acquire(self, *keys: Key, **options: Unpack[Options]) -> AsyncHold:
        """Waits for the lock of all `keys`, and holds it until `AsyncHold.release`. A loss cancels no task."""
        return await _acquire(self._claim(keys, options))

    async def close(self) -> None:
        """Ends all waits, holds, threads and connections of this object. The client stays open."""
        for pause in self._close():
            await asyncio.sleep(pause)
        await asyncio.sleep(0.005)  # The connections of this loop close in its next turns.


async def _acquire(claim: Claim) -> AsyncHold:
    try:
        await _run(claim, _steps.acquire(claim))
    except BaseException as error:
        await _run(claim, _steps.release(claim, error))
        raise
    return AsyncHold(claim)


def _cancellations(task: asyncio.Task[Any]) -> int:
    if sys.version_info >= (3, 11):
        return task.cancelling()
    return 0


def _call_in(loop: asyncio.AbstractEventLoop, job: Callable[[], None]) -> None:
    with suppress(RuntimeError):  # The loop is closed.
        loop.call_soon_threadsafe(job)


async def _run(claim: Claim, steps: Steps[T]) -> T:
    loop, changed, watcher = asyncio.get_running_loop(), asyncio.Event(), None
    try:
        while True:
            if isinstance(step := next(steps), Call):
                await claim.link.servers.try_send_async(step)
            elif not watcher:
                # Most operations never sleep. The steps look again, because the claim may have changed until now.
                claim.watchers.add(watcher := partial(_call_in, loop, changed.set))
            else:
                # Before Python 3.12, asyncio.wait_for can swallow a cancellation.
                timer = loop.call_later(min(step, LONGEST_SLEEP), changed.set)
                try:
                    await changed.wait()
                finally:
                    timer.cancel()
                changed.clear()
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        if watcher:
            claim.watchers.discard(watcher)
        steps.close()
