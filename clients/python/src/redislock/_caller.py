"""What Locks and AsyncLocks have in common."""

from __future__ import annotations

import inspect
import os
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from contextvars import ContextVar
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from . import _exit, _steps
from ._claim import Claim
from ._client import Client, Connector
from ._errors import LockError, NestedLock
from ._link import Link
from ._options import Key, Options, Settings
from ._owners import Unit, new_owner
from ._servers import Servers

if TYPE_CHECKING:
    from typing_extensions import Unpack

_enclosing: ContextVar[Sequence[Claim]] = ContextVar("redislock", default=())


class BaseLocks:
    """Makes the claims of a client."""

    def __init__(self, client: Client, **defaults: Unpack[Options]) -> None:
        """Uses the servers and credentials of `client`. The `defaults` apply to all locks."""
        self._defaults = Settings(**defaults)
        self._connector = Connector(client)
        self._encode = client.get_encoder().encode
        self._links: dict[int, Link] = {}
        self._closed = False
        _exit.hook()

    def _new_link(self) -> Link:
        return _exit.register(Link(Servers(self._connector)))

    def _link(self) -> Link:
        """Each process makes its own at its first lock, and so after gevent has patched the threads."""
        pid = os.getpid()
        return self._links.get(pid) or self._links.setdefault(pid, self._new_link())

    def _claim(self, keys: Sequence[Key], options: Options, owner: bytes | None = None) -> Claim:
        settings = replace(self._defaults, **options) if options else self._defaults
        for key in keys:
            if not isinstance(key, Key):
                raise TypeError(f"each key must be str or bytes, not {key!r}")
        names = list(dict.fromkeys(map(self._encode, keys)))
        if not 1 <= len(names) <= 64:
            raise ValueError(f"a lock needs 1 to 64 keys, not {len(names)}")
        link = self._link()
        if self._closed:
            raise LockError(f"no lock is granted: {_steps.CLOSED}")
        unit = None if owner else _join_enclosing(link, names, settings)
        return Claim(link, names, settings, unit or Unit(owner or new_owner(settings.name), names))

    def _close(self) -> Iterator[float]:
        self._closed = True
        return _steps.close(self._link())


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
        _steps.check(self._claim)


def _join_enclosing(link: Link, keys: Sequence[bytes], settings: Settings) -> Unit | None:
    held = [claim for claim in _enclosing.get() if claim.link is link and claim.time_left()]
    if not held:
        return None
    shares = False
    for key in keys:
        if holders := [claim for claim in held if key in claim.keys]:
            if len(holders) >= min(settings.most_holders, *(claim.settings.most_holders for claim in holders)):
                raise NestedLock(f"this work already holds the lock {holders[0].label}")
            shares = True
    return held[-1].unit if not shares and held[-1].unit.reserve(keys) else None


def enclose(claim: Claim) -> None:
    """Makes later locks of this context nested ones. There is no reset, because a block can end in another context."""
    _enclosing.set([*(outer for outer in _enclosing.get() if outer.time_left()), claim])


def refuse_generator(function: Callable[..., Any], result: object = None) -> None:
    """The body of a generator runs after the call, and so without the lock. Another decorator can hide a generator."""
    if isinstance(result, Iterator | AsyncIterator | AbstractContextManager | AbstractAsyncContextManager):
        function = inspect.unwrap(function)
    # A generator expression is a common way to return results that are complete.
    is_generator = inspect.isasyncgen(result) or (inspect.isgenerator(result) and result.__name__ != "<genexpr>")
    if is_generator or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a lock cannot decorate a generator function: use a block inside it")
