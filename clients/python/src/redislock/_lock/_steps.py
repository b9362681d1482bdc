"""The caller's side of a lock, for threads and asyncio alike.

Each operation is a generator, so that it is written once. `_threads.run` and `_asyncio._run` drive it. It yields:

- a Call, which the driver sends if it has a connection ready. `Call.done` then tells whether it has.
- a number of seconds, for which the driver sleeps. `Request.announce` ends the sleep early, so each sleep is in a loop
  that checks its condition again.

After an exception or a cancellation, the driver closes the generator. So a `finally` block runs, but must not yield.
"""

import logging
import math
import sys
from collections.abc import Callable, Generator
from contextlib import suppress
from typing import Literal

from .._errors import Halted, LockError, LockLost, Unconfirmed
from .._native import in_own_thread
from .._net._blockers import BlockedCall
from .._net._call import Call, nap
from .._net._connection import Purpose
from .._net._errand import Errand
from .._system._clock import now
from . import _exit_hooks
from ._request import Request
from ._runtime import Runtime

type Steps[T] = Generator[Call | float, None, T]

MAX_RELEASE_WAIT = 0.5  # how long a caller waits for a release, which then goes on in the background
CLOSE_PAUSE = 0.005  # between two checks whether all requests have ended
CLOSED = "its Locks object is closed"


def lost(request: Request) -> LockLost:
    """Returns the error that says why the work no longer has the lock."""
    if request.runtime.inherited:
        return LockLost(f"the lock {request.label} belongs to the parent process")
    loss = request.lease.loss
    if loss:
        return LockLost(f"the lock {request.label} was lost: {loss}")
    return LockLost(f"the lock {request.label} was released")


def check(request: Request) -> None:
    if not request.lease.time_left():
        raise lost(request)


def send(request: Request, call: Call, *, direct: bool = True) -> Steps[Call]:
    """Returns the call with its outcome. A thread of the package sends what the caller cannot."""
    runtime = request.runtime
    purpose: Purpose = "block" if isinstance(call, BlockedCall) else "request"
    try:
        if direct:
            yield call
        if call.done:
            return call
        errand = _errand(request, call, purpose)
        has_had_turn = bool(call.sent_at)
        errand.submit(runtime.pool(call.key, purpose), urgent=call.urgent or has_had_turn)
        while not call.done and (left := call.time_left()) > 0:
            if request.woken and not call.urgent:  # The lock may be granted, and would stay unused behind a backlog.
                call.urgent = True
                errand.submit(runtime.pool(call.key, purpose))
            yield nap(left)
    finally:
        call.abandon()
    if call.done:
        return call
    timed_out = Call(call.key, call.words, call.time_left)  # The thread may still write to the old Call.
    timed_out.is_delivered = call.is_delivered
    timed_out.reads = call.reads
    timed_out.outcomes = call.outcomes[:1]
    timed_out.error = runtime.router.connector.silence()
    return timed_out


def _errand(request: Request, call: Call, purpose: Purpose) -> Errand:
    # The errand can be submitted twice. `pop` is atomic, so only one thread gets the call.
    unsent = [call]

    def take() -> Call | None:
        with suppress(IndexError):
            return unsent.pop()
        return None

    router = request.runtime.router
    return Errand(router, take, lambda _: request.announce(), travels_alone=call.travels_alone, purpose=purpose)


def release(request: Request, error: BaseException | None = None) -> Steps[None]:
    """Ends a request whose wait or work has ended with `error`. Raises LockLost if the work has lost the lock."""
    if request.runtime.inherited:
        return
    end = now() + _release_wait(request)
    try:
        if request.stop():
            yield from _send_last(request, end)
        # Another caller, or a thread of the package, may be releasing the lock. After the exit handlers, no other
        # thread runs, and a wait would raise PythonFinalizationError.
        while request in request.runtime.requests and now() < end and not sys.is_finalizing():
            yield end - now()
    finally:
        _exit_hooks.unwatch(request)
    if request.is_granted and request.lease.loss and _loss_replaces(request, error):
        raise loss_at_end(request) from error


def loss_at_end(request: Request) -> LockError:
    """Returns the error for the end of a lost hold. LockLost would hide that a write may have run."""
    if request.has_unsettled_write:
        return Unconfirmed(f"a write may have run, and {lost(request)}")
    return lost(request)


def _release_wait(request: Request) -> float:
    """Returns how long the caller waits for the release."""
    if in_own_thread.get():  # The garbage collector has closed a generator, and other locks need this thread.
        return 0
    if request.lease.token:
        return min(MAX_RELEASE_WAIT, request.lease.time_left())
    return MAX_RELEASE_WAIT


def _loss_replaces(request: Request, error: BaseException | None) -> bool:
    """An exit, a cancellation or the error of a write must reach its handler, and one LockLost is enough."""
    if isinstance(error, LockLost):
        return request.has_unsettled_write
    if request.ends_with_commit:
        return False
    return error is None or (isinstance(error, Exception) and not _is_of_write(error))


def _is_of_write(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return any(map(_is_of_write, error.exceptions))
    return isinstance(error, Unconfirmed | Halted)


def _send_last(request: Request, end: float) -> Steps[None]:
    """Tries the last command once. Unless that ends the request, the background takes over, also after an exception."""
    progress: Literal["unsent", "maybe sent", "ended"] = "unsent"
    try:
        words = None if request.runtime.closed else request.last_command()
        if not words:
            progress = "ended"
            request.finish()
        elif now() < end and not request.must_delay_release:
            progress = "maybe sent"
            call = Call(request.keys[0], words, lambda: end - now())
            call.travels_alone = request.has_short_lease
            yield call
            if call.done and request.released(call):
                progress = "ended"
            elif not (call.done or call.repeated):
                progress = "unsent"
    finally:
        if progress != "ended":
            request.release_later(maybe_sent=progress == "maybe sent")


def finish_release(request: Request) -> None:
    """Runs after any exception of `release`. A signal handler can raise before the steps have begun."""
    if not request.runtime.inherited:
        request.stop()
        if request in request.runtime.requests:
            request.release_later(maybe_sent=True)
        _exit_hooks.unwatch(request)


def expire_if(request: Request, is_abandoned: Callable[[], bool]) -> None:
    """Ends the extensions of a `with` block that nobody can leave.

    A signal handler may have interrupted its exit, or its event loop may have closed. The lock is not released but
    expires, because a part of the work may go on.
    """

    def check_block() -> None:
        if not is_abandoned():
            return
        if request.stop():
            request.lease.lose("its block was abandoned, so its lease expires")
            logging.getLogger("redislock").warning("%s", lost(request))
            _exit_hooks.unwatch(request)
            request.finish()

    request.lease.before_extension = check_block


def forget_after_loss(request: Request) -> None:
    """Every wait calls this, because a lost lock that nobody releases must not stay in memory."""

    def forget() -> None:
        if request.lease.stopped_at is None:
            _exit_hooks.unwatch(request)
            request.runtime.remove(request)

    request.lease.on_expiry = forget


def wait_lost(request: Request, timeout: float | None) -> Steps[bool]:
    """Returns True when the lock is lost or released, and False at the timeout."""
    end = math.inf if timeout is None else now() + timeout
    while True:
        left = request.lease.time_left()
        if not left:
            return True
        if now() < end:
            yield min(left, end - now())
        else:
            return False


def close(runtime: Runtime[Request]) -> Generator[float]:
    """Yields pauses until the waits and the work of all locks have ended, or the time is up."""
    end = now() + MAX_RELEASE_WAIT
    runtime.closing = True
    try:
        for request in runtime.requests.copy():
            if request.lease.time_left():
                request.lease.lose(CLOSED)
            request.wake()
        while runtime.requests and now() < end:
            yield CLOSE_PAUSE
    finally:
        for request in runtime.requests.copy():
            request.log_failed_release(f"the server has not answered, and {CLOSED}")
            _exit_hooks.unwatch(request)
        runtime.close()
