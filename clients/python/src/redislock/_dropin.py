"""The lock of redis-py, on the commands of redis-lock."""

import logging
import os
import sys
import time
from contextlib import suppress
from functools import cache, partial
from typing import Any, Literal

import redis.lock

from ._errors import NO_MODULE, LockError, code, describe, is_temporary, lacks_module
from ._lock import _exit_hooks, _steps
from ._lock._caller import BaseLocks
from ._lock._lease import GONE, POLL
from ._lock._request import Request
from ._net._call import PatientCall
from ._net._client import MAX_SILENCE, errors_of, library_of
from ._options import Settings, milliseconds
from ._system._clock import LONG_AGO, now
from ._threads import run

# Callers can choose equal tokens, and equal owners would share a hold. So an owner is the token with a random suffix.
_SUFFIX_BYTES = 8
# Returns the suffix of the owner and the rest of the lease, if the holder of the key has this token.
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
        router = request.runtime.router
        words = request.command("EXTEND", milliseconds(Settings.ttl))
        call = PatientCall(request.keys[0], words, partial(router.end_of_try, now()), router.served_at)
        call.awaits_opening_from = LONG_AGO
        outcome = run(request, _steps.send(request, call))
        if not outcome.result():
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
        """Extends the lock from now on. Returns None if its first lease has already run out."""
        request = self._request([key], {}, owner)

        def watch() -> None:
            if not request.lease.loss:
                return
            if request.stop():
                # Another Lock object can release the lock with its token.
                level = logging.WARNING if request.lease.loss == GONE else logging.ERROR
                logging.getLogger("redislock").log(level, "%s", _steps.lost(request))
                _exit_hooks.unwatch(request)
                request.finish()

        request.watchers.add(watch)
        if not request.lease.begin(token, asked):
            return None
        request.runtime.add(request)
        _exit_hooks.watch(request)
        return request


class _Commands:
    """The methods in which the lock differs from those of redis-py and valkey-py.

    The base class keeps its `token` in `local`, which is by default one for each thread. This class adds `owner`,
    `fencing_token` and `request` of the last grant, and `unsure`: an owner that may hold the lock without knowing it.
    """

    name: Any
    timeout: Any
    local: Any

    def register_scripts(self) -> None:
        """The constructor of the base class calls it, so it takes the place of a constructor."""
        self._client = vars(self).get("redis") or vars(self)["valkey"]
        kind = library_of(self._client)
        self._library = kind.library
        if kind.is_async:
            raise TypeError("redislock.Lock needs a blocking client: use redislock.AsyncLocks with asyncio")

    @property
    def fencing_token(self) -> int | None:
        """The token for LOCK.GUARD and SQL, or None if the lock is not acquired."""
        if not getattr(self.local, "token", None):
            return None
        return getattr(self.local, "fencing_token", None)

    def do_acquire(self, token: Any) -> bool:
        extender = None if self.timeout else self._extender()
        owner = self._owner(token, f":{os.urandom(_SUFFIX_BYTES).hex()}")
        lease = int(self.timeout * 1000) if self.timeout else milliseconds(Settings.ttl)
        try:
            self._release_unsure()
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
        if not granted:
            return False
        request = None
        if extender:
            request = extender.keep(self.name, owner, granted, asked)
            if not request:
                return False
        self.local.fencing_token = granted
        self.local.request = request
        self.local.owner = owner
        return True

    def _release_unsure(self) -> None:
        unsure = getattr(self.local, "unsure", None)
        if unsure:
            self._client.execute_command("LOCK.RELEASE", self.name, unsure)
            self.local.unsure = None

    def _prove(self, extender: _Extender, owner: bytes) -> None:
        try:
            extender.prove(self.name, owner)
        except BaseException:
            with suppress(*errors_of(self._library)):  # The first error says more, and the lease expires.
                self._client.execute_command("LOCK.RELEASE", self.name, owner)
            raise

    def locked(self) -> bool:
        return bool(self._client.exists(self.name))

    def owned(self) -> bool:
        token = getattr(self.local, "token", None)
        return token is not None and bool(self._find(token))

    def do_release(self, expected_token: str) -> None:
        self._check_script("release")
        request = getattr(self.local, "request", None)
        own = self._own(expected_token)
        stopped = None  # the request, if this call has stopped it and so must end it
        if request and own and not request.runtime.inherited:
            # An extension would report a loss while the reply of the release waits.
            is_first = request.stop()
            stopped = request if is_first else None
        was_held = False
        try:
            was_held = self._release_token(expected_token, own)
        finally:
            if request and own:
                _exit_hooks.unwatch(request)
            if stopped and was_held:
                stopped.finish()
            elif stopped:
                stopped.release_later()
        if not was_held:
            cause = _steps.lost(request) if request and request.lease.loss else None
            raise self._not_owned("release") from cause

    def _release_token(self, token: str, own: bytes | None) -> bool:
        """Releases the hold of this object, or else the one that another object has acquired with the token."""
        if own is not None and self._release(own):
            return True
        found = self._client.eval(_LOOK, 1, self.name, token)
        if not found:
            return False
        suffix = found[0]
        return self._release(self._owner(token, suffix))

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
        end = now() + MAX_SILENCE
        while True:
            try:
                self._client.execute_command("LOCK.RELEASE", self.name, owner)
                return
            except errors_of(self._library) as error:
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
        if not replace_ttl:
            self._check_script("extend")
        if not self.timeout or not self._set_lease(additional_time, add=not replace_ttl):
            raise self._not_owned("extend")
        return True

    def do_reacquire(self) -> Literal[True]:
        self._check_script("reacquire")
        if not self._set_lease(self.timeout or 0, add=False):
            raise self._not_owned("reacquire")
        return True

    def _check_script(self, verb: str) -> None:
        """A program can replace the original's script, or its text. No such script works on a lock of the module."""
        name = f"LUA_{verb.upper()}_SCRIPT"
        script = getattr(self, f"lua_{verb}")
        original = getattr(self._library.lock.Lock, name)
        if getattr(self, name) != original or (script and getattr(script, "script", None) != original):
            _warn_once(verb)

    def _set_lease(self, seconds: float, *, add: bool) -> bool:
        """Takes two requests, because scripts cannot extend a lease with redislock.confirm-grants."""
        token = self.local.token
        found = self._find(token)
        if not found:
            return False
        suffix, left = found
        lease = int(seconds * 1000)
        if add:
            lease += left
        if lease <= 0:  # The server does not accept such a lease.
            return True
        return self._extend(self._owner(token, suffix), lease, "EXACT")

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
        if found:
            return found
        # After a failover, the master may still get the hold back from a replica. LOCK.EXTEND waits for that, but a
        # script does not.
        own = self._own(token)
        if own and self._extend(own, 1):
            return self._client.eval(_LOOK, 1, self.name, token)
        return found

    def _own(self, token: str | bytes) -> bytes | None:
        """Returns the owner if this object has acquired the lock. The token can also come from another object."""
        owner: bytes | None = getattr(self.local, "owner", None)
        if not owner:
            return None
        without_digits = owner[: -2 * _SUFFIX_BYTES]
        return owner if without_digits == self._owner(token, ":") else None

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

    def __new__(cls, *arguments: Any, **options: Any) -> Lock:
        is_for_valkey = cls is Lock and arguments and library_of(arguments[0]).library.__name__ == "valkey"
        if is_for_valkey:
            return _valkey_lock()(*arguments, **options)  # type: ignore[no-any-return]
        return super().__new__(cls)


@cache
def _warn_once(verb: str) -> None:
    advice = ", so extend adds to the lease: pass replace_ttl=True to set it" if verb == "extend" else ""
    logging.getLogger("redislock").warning("redislock.Lock ignores the replaced script lua_%s%s", verb, advice)


@cache
def _valkey_lock() -> type:
    """Returns the class for valkey-py, whose users catch the exceptions of that library."""
    return type("Lock", (_Commands, sys.modules["valkey.lock"].Lock), {})
