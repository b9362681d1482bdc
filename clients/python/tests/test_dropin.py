"""The replacement of redis.lock.Lock. Tests with `make` also run with the original."""

import time
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
import redis.asyncio
import redis.lock
from redis.exceptions import LockError, LockNotOwnedError
from servers import Server, eventually
from support import HOST, Start, holder

import redislock


@pytest.fixture(params=[redis.lock.Lock, redislock.Lock], ids=["original", "ours"])
def make(request: pytest.FixtureRequest, server: Server) -> Any:
    return partial(redis.Redis(HOST, server.port).lock, "k", lock_class=request.param)


@pytest.mark.parametrize("timeout", [None, 0, 600])
def test_exclusion(make: Any, timeout: float | None) -> None:
    first, second = make(timeout), make(timeout)
    for _ in range(2):
        assert first.acquire(token="same", blocking=False)
        assert not second.acquire(token="same", blocking=False)
        assert (first.owned(), second.owned(), second.locked()) == (True, False, True)
        first.release()
        assert (first.owned(), first.locked()) == (False, False)


def test_timing(make: Any) -> None:
    with make():
        start = time.monotonic()
        with pytest.raises(LockError), make(sleep=0.05, blocking_timeout=0.2):
            pass
        assert time.monotonic() - start >= 0.15
    with pytest.raises(LockNotOwnedError), make(0.05) as lock:
        eventually("nobody extends it", lambda: not lock.locked())


def test_extend(make: Any, server: Server) -> None:
    def hundreds_left() -> Any:
        left = server.call("PTTL", "k") if server.call("TYPE", "k") == "string" else holder(server)["ttl-ms"]
        return round(left / 100_000)

    with make(200) as lock:
        assert (lock.extend(300), hundreds_left()) == (True, 5)
        assert (lock.reacquire(), hundreds_left()) == (True, 2)
        assert (lock.extend(100, replace_ttl=True), hundreds_left()) == (True, 1)


@pytest.mark.parametrize("fault", ["DEL k", "SET k other"])
def test_loss(make: Any, server: Server, fault: str) -> None:
    lock = make(600)
    lock.acquire()
    server.call(*fault.split())
    assert not lock.owned()
    for step in partial(lock.extend, 1), lock.reacquire, lock.release:
        with pytest.raises(LockNotOwnedError):
            step()


def test_shares_a_key_with_the_original(server: Server) -> None:
    old, new = server.client.lock("k"), server.client.lock("k", lock_class=redislock.Lock)
    with old:
        assert not new.acquire(blocking=False)
    with new:
        assert not old.acquire(blocking=False)
        assert server.call("LOCK.FENCE", "k") == new.fencing_token
    assert new.fencing_token is None


def test_no_timeout_is_extended(server: Server) -> None:
    with redislock.Lock(server.client, "k"):
        eventually("extended", lambda: server.client.info("redislock")["redislock_extends"])


def test_confirmed_grants(server: Server, start: Start) -> None:
    def works() -> bool:
        server.call("DEL", "k")
        with suppress(redis.ResponseError), redislock.Lock(server.client, "k", timeout=600) as lock:
            return lock.extend(1)
        return False  # The replica was not ready, or too slow.

    # A replica that starts with the setting has a gap, and there is no third server to end it.
    replica = start()
    for each in (replica, server):
        each.call("CONFIG", "SET", "redislock.confirm-grants", "yes")
    replica.call("REPLICAOF", HOST, str(server.port))
    eventually("a grant and an extension are confirmed", works)


def test_quarantine(start: Start) -> None:
    server = start("redislock.quarantine yes")
    assert not redislock.Lock(server.client, "k").acquire(blocking=False)


def test_wrong_server_or_client(start: Start) -> None:
    server = start(module=False)
    with pytest.raises(redislock.LockError, match="has not loaded redis-lock"):
        redislock.Lock(server.client, "k").acquire()
    with pytest.raises(TypeError, match="AsyncLocks"):
        redislock.Lock(redis.asyncio.Redis(host=HOST, port=server.port), "k")
