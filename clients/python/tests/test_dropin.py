"""The replacement of redis.lock.Lock. Tests with `make` also run with the original."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
import redis.asyncio
import redis.lock
import valkey
from redis.exceptions import LockError, LockNotOwnedError
from servers import Server, eventually
from setups import HOST, Single, end_pause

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


def test_a_replaced_script_causes_one_warning(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    class OwnRelease(redislock.Lock):
        LUA_RELEASE_SCRIPT = "return 1"

    server.client.lock("k")  # The original registers its scripts in the base class.
    with server.client.lock("k", 600, lock_class=OwnRelease) as lock:
        assert lock.extend(1)
        assert "lua_" not in caplog.text
        lock.lua_extend = server.client.register_script("return 1")
        assert lock.extend(600, replace_ttl=True)
        assert "lua_" not in caplog.text, "the cure for RedBeat ends the warning"
        for _ in range(2):
            assert lock.extend(1)
    assert [caplog.text.count(word) for word in ("lua_extend", "replace_ttl=True", "lua_release")] == [1, 1, 1]


def test_extend(make: Any, server: Server) -> None:
    def hundreds_left() -> Any:
        ours = server.call("TYPE", "k") != "string"
        return round(
            (server.call("LOCK.INFO", "k")["held-by"][0]["ttl-ms"] if ours else server.call("PTTL", "k")) / 1e5
        )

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


def test_no_timeout_is_extended_or_fails(server: Server, monkeypatch: pytest.MonkeyPatch, caplog: Any) -> None:
    monkeypatch.setattr("redislock._lock._lease.Lease._valid_until", lambda _, asked: asked + 3)
    lock = redislock.Lock(server.client, "k")
    lock.acquire()
    server.call("ACL", "SETUSER", "default", "-lock.extend")
    lock.local.request.wake()
    eventually("the loss is logged", lambda: "was lost" in caplog.text)
    with pytest.raises(redis.ResponseError, match="no permissions"):
        redislock.Lock(server.client, "other").acquire()
    assert not server.call("EXISTS", "other")


def test_no_timeout_fails_if_extensions_would_miss_the_lock(server: Server) -> None:
    client = redis.Redis(HOST, server.port, single_connection_client=True)
    client.select(3)
    with pytest.raises(redislock.LockError, match="SELECT"):
        redislock.Lock(client, "k").acquire()
    assert not client.exists("k")


def test_a_lazy_proxy_counts_as_its_client(server: Server) -> None:
    class Proxy:
        def __getattribute__(self, name: str) -> Any:
            return getattr(server.client, name)

    client: Any = Proxy()
    with redislock.Lock(client, "a"), redislock.Locks(client).lock("b"):
        assert server.call("EXISTS", "a", "b") == 2


def test_valkey(server: Server) -> None:
    with (
        pytest.raises(valkey.exceptions.LockNotOwnedError),
        valkey.Valkey(HOST, server.port).lock("k", lock_class=redislock.Lock),
    ):
        assert server.call("DEL", "k")


def test_waits_on_after_noreplicas_and_unblocked(server: Server) -> None:
    for value in "yes", "no", "yes":  # Off and on ends the doubt.
        server.call("CONFIG", "SET", "redislock.confirm-grants", value)
    with ThreadPoolExecutor() as threads:
        waiter = threads.submit(redislock.Lock(redis.Redis(HOST, server.port), "k", 600, 0.5, True, 20).acquire)
        eventually("it asks again", lambda: server.client.info("redislock")["redislock_withheld_replies"] >= 2)
        demotion: Any = server.client.pipeline(transaction=False).replicaof(HOST, server.port)
        demotion.config_set("redislock.confirm-grants", "no").replicaof("NO", "ONE").execute()
        end_pause(server)
        assert waiter.result()


def test_another_object_releases_with_the_token(make: Any) -> None:
    first, second = make(600), make(600)
    with second:
        pass
    assert first.acquire(token="handed over")
    second.do_release("handed over")
    assert not first.locked()


@pytest.mark.parametrize("timeout", [None, 600])
def test_an_unconfirmed_release_is_repeated(server: Server, timeout: float | None, caplog: Any) -> None:
    lock = redislock.Lock(redis.Redis(HOST, server.port), "k", timeout, thread_local=False)
    assert lock.acquire()
    server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")  # No replica will confirm the release.
    with ThreadPoolExecutor() as threads:
        release = threads.submit(lock.release)
        eventually("it is repeated", lambda: server.client.info("redislock")["redislock_withheld_replies"] >= 2)
        server.call("CONFIG", "SET", "redislock.confirm-grants", "no")
        release.result()
    assert not server.call("EXISTS", "k")
    assert "lost" not in caplog.text


def test_an_unconfirmed_release_goes_on_in_the_background(server: Server, caplog: Any) -> None:
    def withheld() -> int:
        return int(server.client.info("redislock")["redislock_withheld_replies"])

    lock = redislock.Lock(redis.Redis(HOST, server.port), "k", 600)
    assert lock.acquire()
    server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")  # No replica will confirm the release.
    lock.release()
    before = withheld()
    eventually("it is repeated", lambda: withheld() > before)
    server.call("CONFIG", "SET", "redislock.confirm-grants", "no")
    assert caplog.text.count("the release of the lock 'k' has failed") == 1


def test_a_master_in_doubt_reports_no_loss(server: Server) -> None:
    lock = redislock.Lock(server.client, "k", 600)
    assert lock.acquire()
    server.call("DEL", "k")
    server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")
    for step in lock.owned, lock.reacquire:
        with pytest.raises(redis.ResponseError, match=r"NOREPLICAS|QUARANTINE"):
            step()


@pytest.mark.parametrize("setup", ["sentinel"], indirect=True)
def test_confirmed_grants(server: Server) -> None:
    with redislock.Lock(server.client, "k", timeout=600) as lock:
        assert lock.extend(1)


def test_wrong_server_or_client(setup: Single) -> None:
    assert not redislock.Lock(setup.start("redislock.quarantine yes").client, "k").acquire(blocking=False)
    setup.module = None
    with pytest.raises(redislock.LockError, match=r"has not loaded redis-lock; add `loadmodule.*need a real server"):
        redislock.Lock(setup.start().client, "k").acquire()
    with pytest.raises(TypeError, match="AsyncLocks"):
        redislock.Lock(redis.asyncio.Redis(), "k")
