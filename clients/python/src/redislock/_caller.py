"""The caller's side of a lock, for threads and asyncio alike.

Each operation is a generator. It yields for how long the caller should sleep, unless the claim changes earlier.
"""

from __future__ import annotations

import math
import os
from collections.abc import Generator, Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeVar

import redis

from ._claim import GONE, Claim, unfinished
from ._clock import now
from ._errors import LockLost, NestedLock, code
from ._exit import watch_signals
from ._link import Link
from ._options import Options, Settings
from ._owners import Unit, new_owner
from ._servers import REPLY_TIMEOUT, Client

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")
Steps = Generator[float, None, T]
Key = str | bytes
Word = str | bytes | int | float

RELEASE_WAIT = 0.5
LAST_REPLY_WAIT = 1.0

_enclosing: ContextVar[Sequence[Claim]] = ContextVar("redislock", default=())


class BaseLocks:
    """Makes the claims of a client."""

    def __init__(self, client: Client, **defaults: Unpack[Options]) -> None:
        """Uses the servers and credentials of `client`. The `defaults` apply to all locks."""
        self._client = client
        self._defaults = Settings(**defaults)
        self._links = {os.getpid(): Link(client)}
        self._encoder = client.get_encoder()
        watch_signals()

    def _claim(self, keys: Sequence[Key], options: Options, owner: bytes | None = None) -> Claim:
        settings = replace(self._defaults, **options)
        for key in keys:
            if not isinstance(key, Key):
                raise TypeError(f"each key must be str or bytes, not {key!r}")
        names = list(dict.fromkeys(self._encoder.encode(key) for key in keys))
        if not 1 <= len(names) <= 64:
            raise ValueError(f"a lock needs 1 to 64 keys, not {len(names)}")
        watch_signals()  # Frameworks reset the handlers in their workers.
        link = self._links.get(os.getpid()) or self._links.setdefault(os.getpid(), Link(self._client))
        unit = None if owner else _join_enclosing(link, names)
        return Claim(link, names, settings, unit or Unit(owner or new_owner(settings.name), names))


class BaseHold:
    """What a holder can do without waiting."""

    def __init__(self, claim: Claim) -> None:
        self._claim = claim

    @property
    def token(self) -> int:
        """The fencing token, which is larger than all earlier tokens of the keys."""
        return self._claim.token

    def check(self) -> None:
        """Raises LockLost if the lock is no longer held. It sends nothing, so call it as often as you like."""
        check(self._claim)


def _join_enclosing(link: Link, keys: Sequence[bytes]) -> Unit | None:
    held = [claim for claim in _enclosing.get() if claim.link is link and claim.time_left()]
    for claim in held:
        if any(key in claim.keys for key in keys):
            raise NestedLock(f"this work already holds the lock {claim.label}")
    return held[-1].unit if held and held[-1].unit.reserve(keys) else None


def enclose(claim: Claim) -> None:
    """Makes later locks of this context nested ones. There is no reset, because a block can end in another context."""
    _enclosing.set([*(outer for outer in _enclosing.get() if outer.time_left()), claim])


def lost(claim: Claim) -> LockLost:
    if claim.link.inherited:
        return LockLost(f"the lock {claim.label} belongs to the parent process")
    return LockLost(f"the lock {claim.label} was " + (f"lost: {claim.loss}" if claim.loss else "released"))


def check(claim: Claim) -> None:
    if not claim.time_left():
        raise lost(claim)


def acquire(claim: Claim) -> Steps[None]:
    """Waits for the grant. After any exception, the caller must run `release`."""
    claim.start()
    end = claim.wait_until + (LAST_REPLY_WAIT if claim.settings.wait else REPLY_TIMEOUT)
    while not claim.token:
        if claim.failure:
            raise claim.failure
        if now() >= end:
            raise redis.TimeoutError(f"the server has not answered the request for the lock {claim.label}")
        yield end - now()
    check(claim)
    claim.accepted = True


def release(claim: Claim, error: BaseException | None = None) -> Steps[None]:
    """Ends a claim whose wait or work has ended with `error`. A loss does not replace an exit or a cancellation."""
    if claim.link.inherited:
        return
    end = now() + (min(RELEASE_WAIT, claim.time_left()) if claim.token else RELEASE_WAIT)
    claim.stop()
    while claim in unfinished and now() < end:
        yield end - now()
    if claim.accepted and claim.loss and isinstance(error, Exception | None) and not isinstance(error, LockLost):
        raise lost(claim) from error


def wait_lost(claim: Claim, timeout: float | None) -> Steps[bool]:
    end = math.inf if timeout is None else now() + timeout
    while (left := claim.time_left()) and now() < end:
        yield min(left, end - now())
    return not left


def guard(claim: Claim, command: Sequence[Word]) -> Steps[Any]:
    check(claim)
    key = claim.keys[0]
    reply: Future[Any] = Future()

    def send() -> None:
        if not reply.set_running_or_notify_cancel():
            return
        try:
            reply.set_result(claim.link.servers.send(key, "LOCK.GUARD", key, claim.token, *command))
        except Exception as error:
            if code(error) == "STALE":
                claim.lose(GONE)
            reply.set_exception(error)
        claim.announce()

    try:
        claim.link.lane(key, "guard").submit(send)
        while not reply.done():
            check(claim)
            yield claim.time_left()
    finally:
        reply.cancel()
    if reply.exception():
        check(claim)
    return reply.result()
