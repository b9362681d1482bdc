"""The lock of redis-py, on the commands of redis-lock."""

import logging
import os
import sys
from contextlib import suppress
from functools import cache
from typing import Any, Literal

import redis.lock

from . import _exit, _steps
from ._caller import BaseLocks
from ._claim import GONE, Claim
from ._client import REPLY_TIMEOUT, library_of
from ._clock import now
from ._errors import LockError, code, explain, lacks_module
from ._options import Settings, milliseconds
from ._servers import Call
from ._threads import run

# Callers can choose equal tokens, and equal owners would share a hold. So an owner is the token with a random suffix.
_SUFFIX_BYTES = 8
_FIND = f"""
if redis.call('TYPE', KEYS[1]).ok ~= 'redislock' then return end
redis.setresp(3)
local hold = redis.call('LOCK.INFO', KEYS[1]).map['held-by'][1]
if not hold then return end
local token, suffix = hold.map.owner:match('^(.*)(:{"%x%x" * _SUFFIX_BYTES})$')
if token ~= ARGV[1] then return end
"""
_LOOK = _FIND + "return {suffix, hold.map['ttl-ms']}"
_RELEASE = _FIND + "return redis.call('LOCK.RELEASE', KEYS[1], hold.map.owner)"


class _Keeper(BaseLocks):
    """Extends the leases of locks without a timeout, because the server has no endless leases."""

    def prove(self, key: str, owner: bytes) -> None:
        """Extends a new lock once. The client may reach other keys than its connections do, as after SELECT."""
        claim, end = self._claim([key], {}, owner), now() + REPLY_TIMEOUT
        call = Call(claim.keys[0], claim.command("EXTEND", milliseconds(Settings.ttl)), lambda: end - now())
        if not run(claim, _steps.send(claim, call)).result():
            raise LockError(f"cannot extend the lock {claim.label}: does the client use SELECT, or change its keys?")

    def keep(self, key: str, owner: bytes, token: int, asked: float) -> Claim | None:
        claim = self._claim([key], {}, owner)

        def watch() -> None:
            if claim.loss and claim.stop():
                # Another Lock object can release the lock with its token.
                level = logging.WARNING if claim.loss == GONE else logging.ERROR
                logging.getLogger("redislock").log(level, "%s", _steps.lost(claim))
                _exit.unwatch(claim)
                claim.finish()

        claim.watchers.add(watch)
        if not claim.grant(token, asked):
            return None
        claim.start()
        _exit.watch(claim)
        return claim


class _Commands:
    """The methods in which the lock differs from those of redis-py and valkey-py."""

    name: Any
    timeout: Any
    local: Any

    def register_scripts(self) -> None:
        self._client = vars(self).get("redis") or vars(self)["valkey"]
        self._library, is_async, _ = library_of(self._client)
        if is_async:
            raise TypeError("redislock.Lock needs a blocking client: use redislock.AsyncLocks with asyncio")

    @property
    def fencing_token(self) -> int | None:
        """The token for LOCK.GUARD and SQL, or None if the lock is not acquired."""
        return getattr(self.local, "fencing_token", None) if getattr(self.local, "token", None) else None

    def do_acquire(self, token: Any) -> bool:
        keeper = None if self.timeout else self._keeper()
        owner = self._owner(token, f":{os.urandom(_SUFFIX_BYTES).hex()}")
        lease = int(self.timeout * 1000) if self.timeout else milliseconds(Settings.ttl)
        try:
            if unsure := getattr(self.local, "unsure", None):
                self._client.execute_command("LOCK.RELEASE", self.name, unsure)
                self.local.unsure = None
            asked = now()
            granted = self._client.execute_command("LOCK.ACQUIRE", self.name, owner, lease)
            if granted and keeper:
                self._prove(keeper, owner)
        except self._library.ResponseError as error:
            if code(error) == "UNBLOCKED":  # It can hide a grant that the new master knows.
                self.local.unsure = owner
            if code(error) in ("NOREPLICAS", "QUARANTINE", "UNBLOCKED", "WRONGTYPE"):
                return False
            if lacks_module(error):
                raise explain(error, self.name) from error
            raise
        claim = granted and keeper and keeper.keep(self.name, owner, granted, asked)
        if not granted or (keeper and not claim):
            return False
        self.local.fencing_token, self.local.claim = granted, claim
        return True

    def _prove(self, keeper: _Keeper, owner: bytes) -> None:
        try:
            keeper.prove(self.name, owner)
        except BaseException:
            with suppress(Exception):  # The first error says more, and the lease expires.
                self._client.execute_command("LOCK.RELEASE", self.name, owner)
            raise

    def locked(self) -> bool:
        return bool(self._client.exists(self.name))

    def owned(self) -> bool:
        token = getattr(self.local, "token", None)
        return token is not None and bool(self._client.eval(_LOOK, 1, self.name, token))

    def do_release(self, expected_token: str) -> None:
        claim, held = getattr(self.local, "claim", None), False
        try:
            held = self._client.eval(_RELEASE, 1, self.name, expected_token)
        finally:
            if claim and not claim.link.inherited and claim.owner.startswith(self._owner(expected_token, ":")):
                _exit.unwatch(claim)
                if claim.stop():
                    (claim.finish if held else claim.release_later)()
        if not held:
            raise self._not_owned("release") from (_steps.lost(claim) if claim and claim.loss else None)

    def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        if not self.timeout or not self._set_lease(additional_time, add=not replace_ttl):
            raise self._not_owned("extend")
        return True

    def do_reacquire(self) -> Literal[True]:
        if not self._set_lease(self.timeout or 0, add=False):
            raise self._not_owned("reacquire")
        return True

    def _set_lease(self, seconds: float, *, add: bool) -> bool:
        """Takes two requests, because scripts cannot extend a lease with redislock.confirm-grants."""
        token = self.local.token
        found = self._client.eval(_LOOK, 1, self.name, token)
        if not found:
            return False
        suffix, left = found
        owner, lease = self._owner(token, suffix), int(seconds * 1000) + (left if add else 0)
        try:
            return lease <= 0 or bool(self._client.execute_command("LOCK.EXTEND", self.name, owner, lease, "EXACT"))
        except self._library.ResponseError as error:
            if code(error) != "WRONGTYPE":
                raise
            return False

    def _owner(self, token: str | bytes, suffix: str | bytes) -> bytes:
        return b"".join(map(self._client.get_encoder().encode, (token, suffix)))

    def _not_owned(self, verb: str) -> Exception:
        kind = self._library.exceptions.LockNotOwnedError
        error: Exception = kind(f"Cannot {verb} a lock that's no longer owned", lock_name=self.name)
        return error

    def _keeper(self) -> _Keeper:
        """Clients with one pool share a keeper, which lives as long as the pool."""
        home = vars(getattr(self._client, "connection_pool", self._client))
        keeper: _Keeper = home.get("_redislock") or home.setdefault("_redislock", _Keeper(self._client))
        return keeper


class Lock(_Commands, redis.lock.Lock):
    """Replaces redis.lock.Lock: `client.lock("seat:42", lock_class=redislock.Lock)`.

    What redis-py calls the token is the beginning of the owner of the lock.
    """

    def __new__(cls, *arguments: Any, **options: Any) -> "Lock":
        if cls is Lock and arguments and library_of(arguments[0])[0].__name__ == "valkey":
            return _valkey_lock()(*arguments, **options)  # type: ignore[no-any-return]
        return super().__new__(cls)


@cache
def _valkey_lock() -> type:
    """Returns the class for valkey-py, whose users catch the exceptions of that library."""
    return type("Lock", (_Commands, sys.modules["valkey.lock"].Lock), {})
