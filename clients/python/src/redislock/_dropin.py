"""The lock of redis-py, on the commands of redis-lock."""

import os
from typing import Any, Literal

import redis.lock
from redis.exceptions import LockNotOwnedError, ResponseError

from ._caller import BaseLocks
from ._claim import Claim
from ._clock import now
from ._errors import code, explain, lacks_module
from ._options import Settings, milliseconds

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

    def keep(self, key: str, owner: bytes, token: int, asked: float) -> Claim:
        claim = self._claim([key], {}, owner)
        claim.grant(token, asked)
        claim.accepted = True

        def stop_if_lost() -> None:  # Another Lock object can release the lock with its token.
            if claim.loss and claim.stopped_at is None:
                claim.stop()

        claim.watchers.add(stop_if_lost)
        claim.start()
        return claim


class Lock(redis.lock.Lock):
    """Replaces redis.lock.Lock: `client.lock("seat:42", lock_class=redislock.Lock)`.

    What redis-py calls the token is the beginning of the owner of the lock.
    """

    def register_scripts(self) -> None:
        if not isinstance(self.redis, redis.Redis | redis.RedisCluster):
            raise TypeError("redislock.Lock needs a blocking client: use redislock.AsyncLocks with asyncio")

    @property
    def fencing_token(self) -> int | None:
        """The token for LOCK.GUARD and SQL, or None if the lock is not acquired."""
        return getattr(self.local, "fencing_token", None) if getattr(self.local, "token", None) else None

    def do_acquire(self, token: Any) -> bool:
        keeper = None if self.timeout else self._keeper()
        owner, asked = self._owner(token, f":{os.urandom(_SUFFIX_BYTES).hex()}"), now()
        lease = int(self.timeout * 1000) if self.timeout else milliseconds(Settings.ttl)
        try:
            granted = self.redis.execute_command("LOCK.ACQUIRE", self.name, owner, lease)
        except ResponseError as error:
            if code(error) in ("NOREPLICAS", "QUARANTINE", "WRONGTYPE"):
                return False
            if lacks_module(error):
                raise explain(error, self.name) from error
            raise
        if granted:
            self.local.fencing_token = granted
            self.local.claim = keeper and keeper.keep(self.name, owner, granted, asked)
        return bool(granted)

    def locked(self) -> bool:
        return bool(self.redis.exists(self.name))

    def owned(self) -> bool:
        token = getattr(self.local, "token", None)
        return token is not None and bool(self.redis.eval(_LOOK, 1, self.name, token))

    def do_release(self, expected_token: str) -> None:
        claim = getattr(self.local, "claim", None)
        try:
            held = self.redis.eval(_RELEASE, 1, self.name, expected_token)
        finally:
            if claim and claim.unit.owner.startswith(self._owner(expected_token, ":")) and claim.time_left():
                claim.stop()
        if not held:
            raise self._not_owned("release")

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
        found = self.redis.eval(_LOOK, 1, self.name, token)
        if not found:
            return False
        suffix, left = found
        owner, lease = self._owner(token, suffix), int(seconds * 1000) + (left if add else 0)
        try:
            return lease <= 0 or bool(self.redis.execute_command("LOCK.EXTEND", self.name, owner, lease, "EXACT"))
        except ResponseError as error:
            if code(error) != "WRONGTYPE":
                raise
            return False

    def _owner(self, token: str | bytes, suffix: str | bytes) -> bytes:
        return b"".join(map(self.redis.get_encoder().encode, (token, suffix)))

    def _not_owned(self, verb: str) -> LockNotOwnedError:
        return LockNotOwnedError(f"Cannot {verb} a lock that's no longer owned", lock_name=self.name)

    def _keeper(self) -> _Keeper:
        """Clients with one pool share a keeper, which lives as long as the pool."""
        home = vars(getattr(self.redis, "connection_pool", self.redis))
        keeper: _Keeper = home.get("_redislock") or home.setdefault("_redislock", _Keeper(self.redis))
        return keeper
