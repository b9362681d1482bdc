"""The lock of redis-py, on the commands of redis-lock."""

import logging
import os
import sys
import time
from contextlib import suppress
from functools import cache
from typing import Any, Literal

import redis.lock

from . import _exit, _steps
from ._caller import BaseLocks
from ._client import REPLY_TIMEOUT, library_of
from ._clock import now
from ._connection import Call
from ._errors import NO_MODULE, LockError, code, describe, is_temporary, lacks_module
from ._lease import GONE, POLL
from ._options import Settings, milliseconds
from ._request import Request
from ._threads import run

# Callers can choose equal tokens, and equal owners would share a hold. So an owner is the token with a random suffix.
_SUFFIX_BYTES = 8
_LOOK = f"""
if redis.call('TYPE', KEYS[1]).ok ~= 'redislock' then return end
redis.setresp(3)
local hold = redis.call('LOCK.INFO', KEYS[1]).map['held-by'][1]
if not hold then return end
local token, suffix = hold.map.owner:match('^(.*)(:{"%x%x" * _SUFFIX_BYTES})$')
if token ~= ARGV[1] then return end
return {{suffix, hold.map['ttl-ms']}}
"""


class _Extender(BaseLocks):
    """Extends the leases of locks without a timeout, because the server has no endless leases."""

    def prove(self, key: str, owner: bytes) -> None:
        """Extends a new lock once. The user's client may see other keys than the package does, as after SELECT."""
        request = self._request([key], {}, owner)
        end = now() + self._connector.opening_time + REPLY_TIMEOUT
        call = Call(request.keys[0], request.command("EXTEND", milliseconds(Settings.ttl)), lambda: end - now())
        call.patient = True
        if not run(request, _steps.send(request, call)).result():
            raise LockError(f"cannot extend the lock {request.label}: does the client use SELECT, or change its keys?")

    def release_later(self, key: str, owner: bytes, ttl: float) -> None:
        """Repeats a failed release in the background, for as long as a lease lasts."""
        request = self._request([key], {"ttl": max(ttl, 1)}, owner)
        request.lacks_reply = True
        request.runtime.router.reached = True  # The user's client has had replies.
        request.runtime.add(request)
        request.stop()
        request.release_later()

    def keep(self, key: str, owner: bytes, token: int, asked: float) -> Request | None:
        request = self._request([key], {}, owner)

        def watch() -> None:
            if request.lease.loss and request.stop():
                # Another Lock object can release the lock with its token.
                level = logging.WARNING if request.lease.loss == GONE else logging.ERROR
                logging.getLogger("redislock").log(level, "%s", _steps.lost(request))
                _exit.unwatch(request)
                request.finish()

        request.watchers.add(watch)
        if not request.lease.begin(token, asked):
            return None
        request.runtime.add(request)
        _exit.watch(request)
        return request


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
        extender = None if self.timeout else self._extender()
        owner = self._owner(token, f":{os.urandom(_SUFFIX_BYTES).hex()}")
        lease = int(self.timeout * 1000) if self.timeout else milliseconds(Settings.ttl)
        try:
            if unsure := getattr(self.local, "unsure", None):
                self._client.execute_command("LOCK.RELEASE", self.name, unsure)
                self.local.unsure = None
            asked = now()
            granted = self._client.execute_command("LOCK.ACQUIRE", self.name, owner, lease)
            if granted and extender:
                self._prove(extender, owner)
        except self._library.ResponseError as error:
            if code(error) == "UNBLOCKED":  # It can hide a grant that the new master knows.
                self.local.unsure = getattr(self.local, "unsure", None) or owner
            if code(error) in ("NOREPLICAS", "QUARANTINE", "UNBLOCKED", "WRONGTYPE"):
                return False
            if lacks_module(error):
                tests = "Tests need a real server too, because a mock of Redis cannot load a module"
                raise LockError(f"{NO_MODULE}. {tests}") from error
            raise
        request = granted and extender and extender.keep(self.name, owner, granted, asked)
        if not granted or (extender and not request):
            return False
        self.local.fencing_token, self.local.request = granted, request
        self.local.owner = owner
        return True

    def _prove(self, extender: _Extender, owner: bytes) -> None:
        try:
            extender.prove(self.name, owner)
        except BaseException:
            with suppress(Exception):  # The first error says more, and the lease expires.
                self._client.execute_command("LOCK.RELEASE", self.name, owner)
            raise

    def locked(self) -> bool:
        return bool(self._client.exists(self.name))

    def owned(self) -> bool:
        token = getattr(self.local, "token", None)
        return token is not None and bool(self._find(token))

    def do_release(self, expected_token: str) -> None:
        request, held = getattr(self.local, "request", None), False
        own = self._own(expected_token)
        # An extension would report a loss while the reply of the release waits.
        stopped = request if request and own and not request.runtime.inherited and request.stop() else None
        try:
            held = own is not None and self._release(own)
            if not held and (found := self._client.eval(_LOOK, 1, self.name, expected_token)):
                held = self._release(self._owner(expected_token, found[0]))
        finally:
            if request and own:
                _exit.unwatch(request)
            if stopped:
                (stopped.finish if held else stopped.release_later)()
        if not held:
            raise self._not_owned("release") from (_steps.lost(request) if request and request.lease.loss else None)

    def _release(self, owner: bytes) -> bool:
        """Returns False if the owner did not hold the lock. Uses no script, which could not wait for a replica."""
        try:
            return bool(self._client.execute_command("LOCK.RELEASE", self.name, owner))
        except self._library.ResponseError as error:
            if code(error) == "WRONGTYPE":
                return False
            if code(error) != "UNBLOCKED":
                raise
        self._repeat_release(owner)
        return True

    def _repeat_release(self, owner: bytes) -> None:
        """Ignores the reply, because the first request has released the lock unless a failover has undone that."""
        end = now() + REPLY_TIMEOUT
        while True:
            try:
                self._client.execute_command("LOCK.RELEASE", self.name, owner)
                return
            except Exception as error:
                if code(error) == "WRONGTYPE":
                    return
                if not is_temporary(error, reached=True):
                    raise
                if now() >= end:
                    text = "the release of the lock %r has failed, so the lock may stay until its lease expires: %s"
                    logging.getLogger("redislock").warning(text, self.name, describe(error))
                    self._extender().release_later(self.name, owner, self.timeout or Settings.ttl)
                    return
            time.sleep(POLL)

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
        found = self._find(token)
        if not found:
            return False
        suffix, left = found
        owner, lease = self._owner(token, suffix), int(seconds * 1000) + (left if add else 0)
        return lease <= 0 or self._extend(owner, lease, "EXACT")

    def _extend(self, owner: bytes, *words: object) -> bool:
        try:
            return bool(self._client.execute_command("LOCK.EXTEND", self.name, owner, *words))
        except self._library.ResponseError as error:
            if code(error) != "WRONGTYPE":
                raise
            return False

    def _find(self, token: str | bytes) -> Any:
        """Returns the suffix of the owner and the rest of the lease, or None."""
        found = self._client.eval(_LOOK, 1, self.name, token)
        # After a failover, the master may still get the hold back from a replica. Unlike a script, LOCK.EXTEND waits for that.
        if not found and (own := self._own(token)) and self._extend(own, 1):
            return self._client.eval(_LOOK, 1, self.name, token)
        return found

    def _own(self, token: str | bytes) -> bytes | None:
        """Returns the owner if this object has acquired the lock. The token can also come from another object."""
        owner: bytes | None = getattr(self.local, "owner", None)
        return owner if owner and owner[: -2 * _SUFFIX_BYTES] == self._owner(token, ":") else None

    def _owner(self, token: str | bytes, suffix: str | bytes) -> bytes:
        return b"".join(map(self._client.get_encoder().encode, (token, suffix)))

    def _not_owned(self, verb: str) -> Exception:
        kind = self._library.exceptions.LockNotOwnedError
        error: Exception = kind(f"Cannot {verb} a lock that's no longer owned", lock_name=self.name)
        return error

    def _extender(self) -> _Extender:
        """Clients with one pool share an extender, which lives as long as the pool."""
        home = vars(getattr(self._client, "connection_pool", self._client))
        extender: _Extender = home.get("_redislock") or home.setdefault("_redislock", _Extender(self._client))
        return extender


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
