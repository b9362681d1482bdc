"""Locks without a server, for the tests of programs. They run the package's own code, and replace only the server."""

from __future__ import annotations

import itertools
import threading
from typing import TYPE_CHECKING, Any

import redis

from ._asyncio import AsyncLocks
from ._caller import BaseLocks
from ._claim import GONE, Claim
from ._client import Connector
from ._clock import now
from ._link import Link
from ._options import Key, Options
from ._servers import Call, Purpose, Servers
from ._threads import Locks

if TYPE_CHECKING:
    from typing_extensions import Unpack


class _Server(Servers):
    """Knows holders and their leases, but no queue, cooldown or deadlock."""

    def __init__(self, connector: Connector, guarded: list[tuple[Any, ...]]) -> None:
        super().__init__(connector)
        self.link = Link(self)
        self.link.notices.refused = True
        self._guarded, self._tokens, self._mutex = guarded, itertools.count(1), threading.RLock()
        self._expiries: dict[Claim, float] = {}

    def try_send(self, call: Call) -> None:
        with self._mutex:
            call.sent_at = now()
            self._expiries = {claim: time for claim, time in self._expiries.items() if time > now()}
            call.reply, call.done = self._run(*call.words), True

    async def try_send_async(self, call: Call) -> None:
        self.try_send(call)

    def send(self, call: Call, purpose: Purpose) -> None:
        self.try_send(call)

    def lose(self, key: bytes) -> None:
        with self._mutex:
            if not (holders := [claim for claim in self._expiries if key in claim.keys]):
                raise KeyError(f"nobody holds the lock {key.decode(errors='replace')!r}")
            for claim in holders:
                claim.lose(GONE)
                self._free(claim)

    def _run(self, verb: Any, *words: Any) -> object:
        if verb == "LOCK.GUARD":
            self._guarded.append(words[2:])
            return None
        count, words = (words[0], words[1:]) if verb.startswith("LOCK.M") else (1, words)
        keys, (owner, *rest) = list(words[:count]), words[count:]
        claim = next((each for each in self.link.claims.copy() if (each.keys, each.owner) == (keys, owner)), None)
        if not claim or not (claim in self._expiries or (verb.endswith("ACQUIRE") and self._admits(claim))):
            return None
        if verb.endswith("RELEASE"):
            return self._free(claim)
        self._expiries[claim] = max(now() + rest[0] / 1000, 0 if "EXACT" in rest else self._expiries.get(claim, 0))
        return next(self._tokens) if verb.endswith("ACQUIRE") else True

    def _admits(self, claim: Claim) -> bool:
        groups = ([claim, *(other for other in self._expiries if key in other.keys)] for key in claim.keys)
        return all(len(group) <= min(each.settings.most_holders for each in group) for group in groups)

    def _free(self, claim: Claim) -> bool:
        del self._expiries[claim]
        for waiter in self.link.claims.copy():
            if not waiter.token:
                waiter.wake()
        return True


class _InMemory(BaseLocks):
    def __init__(self, **defaults: Unpack[Options]) -> None:
        """The `defaults` apply to all locks."""
        super().__init__(redis.client.Redis(), **defaults)  # It only encodes keys, and never connects.
        self.guarded: list[tuple[Any, ...]] = []
        """The commands that `guard` has let through. They do not run, and their reply is None."""

    def lose(self, key: Key) -> None:
        """Breaks a lock, as DEL would. Raises KeyError if nobody holds it."""
        server = self._link().servers
        assert isinstance(server, _Server)
        server.lose(self._encode(key))

    def _new_link(self) -> Link:
        return _Server(self._connector, self.guarded).link


class MemoryLocks(_InMemory, Locks):
    """Locks for tests. Only the callers of this object exclude each other."""


class AsyncMemoryLocks(_InMemory, AsyncLocks):
    """AsyncLocks for tests. Only the callers of this object exclude each other."""
