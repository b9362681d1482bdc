"""The caller's side of a lock, for threads and asyncio alike.

Each operation is a generator. It yields a call that the caller should try to send itself, or for how long the caller
should sleep, unless the claim changes earlier.
"""

import math
from collections.abc import Generator, Sequence
from contextlib import suppress
from typing import Any, TypeVar

from . import _exit
from ._claim import GONE, POLL, Claim
from ._client import REPLY_TIMEOUT
from ._clock import now
from ._errors import LockError, LockLost, LockTaken, code, explain, is_temporary
from ._link import Link
from ._options import Word, milliseconds
from ._servers import Call

T = TypeVar("T")
Steps = Generator[Call | float, None, T]

KEEP = 5.0  # how long the server keeps a position in the queue without a new request
RELEASE_WAIT = 0.5
LAST_REPLY_WAIT = 1.0
LARGE = 16384  # Sending more bytes can block.
CLOSED = "its Locks object is closed"


def lost(claim: Claim) -> LockLost:
    if claim.link.inherited:
        return LockLost(f"the lock {claim.label} belongs to the parent process")
    return LockLost(f"the lock {claim.label} was " + (f"lost: {claim.loss}" if claim.loss else "released"))


def check(claim: Claim) -> None:
    if not claim.time_left():
        raise lost(claim)


def send(claim: Claim, call: Call, *, direct: bool = True) -> Steps[Call]:
    """Returns the call with its outcome. A thread of the package sends what the caller cannot."""
    if direct:
        yield call
    if call.done:
        return call
    link, time_left, abandoned, once = claim.link, call.time_left, False, [call]

    def job() -> None:
        with suppress(IndexError):
            link.servers.send(once.pop(), "request")
            claim.announce()

    call.time_left = lambda: 0 if abandoned else time_left()
    try:
        link.lane(call.key, "request").submit(job, urgent=call.urgent)
        while not call.done and (left := time_left()) > 0:
            if claim.woken and not call.urgent:  # The lock may be granted, and would stay unused behind a backlog.
                call.urgent = True
                link.lane(call.key, "request").submit(job)
            yield left
    finally:
        abandoned = True
    if not call.done:
        call = Call(call.key, call.words, time_left)  # The thread may still write to the other one.
        call.error = link.servers.connector.silence()
    return call


def acquire(claim: Claim) -> Steps[None]:
    """Waits for the grant. After any exception, the caller must run `release`."""
    link, settings = claim.link, claim.settings
    wait_until = math.inf if settings.wait is None else now() + settings.wait
    end = wait_until + (LAST_REPLY_WAIT if settings.wait else REPLY_TIMEOUT)
    claim.start()
    _exit.watch(claim)
    while claim.halted:
        yield POLL
    first = True
    while not claim.accepted:
        if link.closing:
            raise LockError(f"the lock {claim.label} is not granted: {CLOSED}")
        if now() >= end:
            raise explain(claim.last_error or link.servers.connector.silence(), claim.label)
        # The last request does not queue, because only then does the server tell quarantine from a held lock.
        pause = yield from _request(claim, end, last=now() >= wait_until, first=first)
        first, due = False, min(now() + pause, wait_until)
        while pause and not claim.woken and now() < due:
            yield due - now()
        while claim.halted:
            if claim.accepted:
                claim.lose(_exit.ENDS)  # The exit may have released it.
            yield POLL
    if link.closing:
        claim.lose(CLOSED)
    check(claim)


def _request(claim: Claim, end: float, *, last: bool, first: bool) -> Steps[float]:
    """Sends LOCK.ACQUIRE once, and returns the pause before the next one."""
    link, notices, key, keep = claim.link, claim.link.notices, claim.keys[0], min(KEEP, claim.settings.ttl)
    words, channel, queue = claim.command("ACQUIRE", *claim.settings.acquire_words()), notices.channel, not last
    if queue and link.servers.connector.is_cluster:
        # A free lock needs no shard channel, so the first request queues only where others have waited just now.
        shard = notices.queue_channel(key)
        queue = not first or notices.hears(link.servers.masters.last(key), shard)
        channel = shard if queue else channel
    if queue:
        words += "QUEUE", milliseconds(keep)
    unanswered, claim.unanswered = claim.unanswered, True
    urgent, call = claim.woken, claim.notifying(words, channel, lambda: 0 if link.closing else end - now())
    call.urgent = urgent
    call = yield from send(claim, call)
    # With redislock.confirm-grants, UNBLOCKED can hide a grant that the new master knows.
    claim.queued |= queue and not call.error
    claim.unanswered = unanswered or bool(call.error and code(call.error) in ("", "UNBLOCKED"))
    if not claim.answered(call) or link.closing:
        claim.queued |= bool(call.reply)
        return 0
    if not call.error or code(call.error):  # An error of the server says more than a later silence.
        claim.last_error = call.error
    if call.error:
        if not is_temporary(call.error, reached=link.servers.reached):
            raise explain(call.error, claim.label)
        if last:
            raise explain(claim.last_error or call.error, claim.label)
        claim.queued |= queue
        return POLL
    if call.reply:
        claim.grant(call.reply, call.sent_at)
        return 0
    if last:
        raise LockTaken(f"others hold the lock {claim.label}")
    return min(1 if notices.hears(call.address, channel) else POLL, keep / 3) if queue else 0


def release(claim: Claim, error: BaseException | None = None) -> Steps[None]:
    """Ends a claim whose wait or work has ended with `error`. A loss does not replace an exit or a cancellation."""
    if claim.link.inherited:
        return
    end = now() + (min(RELEASE_WAIT, claim.time_left()) if claim.token else RELEASE_WAIT)
    try:
        if claim.stop():
            yield from _send_last(claim, end)
        while claim in claim.link.claims and now() < end:
            yield end - now()
    finally:
        _exit.unwatch(claim)
    if claim.accepted and claim.loss and isinstance(error, Exception | None) and not isinstance(error, LockLost):
        raise lost(claim) from error


def _send_last(claim: Claim, end: float) -> Steps[None]:
    done = sent = False
    try:
        if claim.link.closed or not (words := claim.last_command()):
            done = True
            claim.finish()
        elif now() < end and not (claim.extending and claim.kept_for()):
            sent = True
            done = claim.released((yield from send(claim, Call(claim.keys[0], words, lambda: end - now()))))
    finally:
        if not done:
            claim.release_later(maybe_sent=sent)


def wait_lost(claim: Claim, timeout: float | None) -> Steps[bool]:
    end = math.inf if timeout is None else now() + timeout
    while (left := claim.time_left()) and now() < end:
        yield min(left, end - now())
    return not left


def guard(claim: Claim, command: Sequence[Word]) -> Steps[Any]:
    check(claim)
    key, size = claim.keys[0], sum(len(word) if isinstance(word, str | bytes | memoryview) else 8 for word in command)
    call = Call(key, ["LOCK.GUARD", key, claim.token, *command], claim.time_left)
    call = yield from send(claim, call, direct=size < LARGE)
    if call.error:
        if code(call.error) == "STALE":
            claim.lose(GONE)
        check(claim)
    return call.result()


def close(link: Link) -> Generator[float, None, None]:
    """Yields pauses while the waits and the works end."""
    link.closing, end = True, now() + RELEASE_WAIT
    try:
        for claim in link.claims.copy():
            if claim.time_left():
                claim.lose(CLOSED)
            claim.wake()
        while link.claims and now() < end:
            yield 0.005
    finally:
        for claim in link.claims.copy():
            _exit.unwatch(claim)
        link.close()
