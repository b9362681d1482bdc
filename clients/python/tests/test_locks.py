"""Options, guarded writes and lost replies."""

import asyncio
import math
import os
from typing import Any

import pytest
import redis
from servers import Server
from support import HOST, LONG, Flavour, Proxy, Start, holder, token_of, until, work_until_lost

from redislock import LockLost, Locks, LockTaken


async def test_several_keys(locks: Any, server: Server) -> None:
    hold = await locks.acquire("a", b"\xff", b"a", "b", ttl=LONG)
    assert server.call("LOCK.FENCE", "a") == server.call("LOCK.FENCE", b"\xff") == hold.token
    server.call("DEL", "b")
    assert await hold.wait_lost(30)
    with pytest.raises(LockLost):
        await hold.release()
    await until("the other keys are free", lambda: server.call("DBSIZE") == 0)


@pytest.mark.parametrize(("mode", "third"), [({"shared": True}, {}), ({"limit": 2}, {"limit": 2})])
async def test_several_holders(locks: Any, mode: Any, third: Any) -> None:
    holds = [await locks.acquire("k", wait=0, **mode) for _ in range(2)]
    with pytest.raises(LockTaken):
        await locks.acquire("k", wait=0, **third)
    for hold in holds:
        await hold.release()


def test_defaults_and_decorator(server: Server) -> None:
    @Locks(server.client, name="booking", ttl=5, cooldown=7).lock("k", ttl=LONG)
    def look() -> Any:
        return holder(server)

    for seen in look(), look():
        assert f":{os.getpid()}:booking:" in seen["owner"]
        assert seen["ttl-ms"] > 500_000
        assert seen["cooldown-ms"] == 7000


async def test_cooldown_outlasts_a_loss(locks: Any, server: Server) -> None:
    def expire() -> None:
        server.call("LOCK.EXTEND", "k", holder(server)["owner"], 1, "EXACT")

    hold = await locks.acquire("k", ttl=LONG, cooldown=LONG)
    while not await hold.wait_lost(0.05):
        expire()
    with pytest.raises(LockLost):
        await hold.release()
    await asyncio.sleep(0.1)
    assert holder(server)["stage"] == "cooling"


async def test_error_of_the_work(locks: Any, server: Server) -> None:
    for key, at_least in ("kept", 100), ("freed", 0):
        with pytest.raises(KeyError):
            async with locks.lock(key, ttl=LONG, at_least=at_least):
                raise KeyError
    await until("both end", lambda: server.call("DBSIZE") == 1 and holder(server, "kept")["ttl-ms"] <= 100_000)


async def test_at_least_above_the_limit_fails_before_the_work(locks: Any) -> None:
    with pytest.raises(ValueError, match="max-ttl-ms"):
        await locks.acquire("k", at_least=100_000)


@pytest.mark.parametrize(
    ("keys", "options", "text"),
    [
        ([], {}, "1 to 64 keys"),
        ([["a", "b"]], {}, "str or bytes"),
        (["k"], {"ttl": 0}, "ttl must"),
        (["k"], {"ttl": "30"}, "ttl must"),
        (["k"], {"wait": -1}, "wait must"),
        (["k"], {"wait": True}, "wait must"),
        (["k"], {"at_least": math.nan}, "at_least must"),
        (["k"], {"limit": 0}, "limit must"),
        (["k"], {"limit": 2, "shared": True}, "either"),
        (["k"], {"timeout": 1}, "timeout"),
    ],
)
def test_bad_input(server: Server, keys: Any, options: Any, text: str) -> None:
    with pytest.raises((TypeError, ValueError), match=text):
        Locks(server.client).acquire(*keys, **options)


async def test_released_hold(locks: Any) -> None:
    async with locks.lock("k") as hold:
        await hold.release()
        await asyncio.sleep(0.01)
    with pytest.raises(LockLost, match="was released"):
        await hold.guard("SET", "data", 1)


async def test_overwritten_lock(locks: Any, server: Server) -> None:
    with pytest.raises(LockLost):
        await work_until_lost(locks, lambda: server.call("SET", "k", "text"), ttl=LONG)


async def test_guard_finds_a_loss_without_messages(flavour: Flavour, start: Start) -> None:
    server = start("user default on nopass ~* resetchannels +@all")
    hold = await flavour.connect(server.port).acquire("k", ttl=LONG)
    with pytest.raises(redis.ResponseError):
        await hold.guard("GET", "data")
    server.call("DEL", "k")
    hold.check()
    with pytest.raises(LockLost):
        await hold.guard("SET", "data", 1)
    with pytest.raises(LockLost):
        await hold.release()
    assert server.call("DBSIZE") == 0


def test_release_finds_a_loss_without_messages(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redislock._steps.RELEASE_WAIT", 30)
    server = start("user default on nopass ~* resetchannels +@all")
    with pytest.raises(LockLost), Locks(server.client).lock("k", ttl=LONG):
        server.call("DEL", "k")


def test_lost_replies(server: Server, proxy: Proxy) -> None:
    locks = Locks(redis.Redis(HOST, proxy.port))
    locks.acquire("first").release()
    proxy.lose_reply_to = b"LOCK.ACQUIRE"
    with locks.lock("k") as hold:
        proxy.lose_reply_to = b"LOCK.GUARD"
        with pytest.raises(redis.ConnectionError):
            hold.guard("INCR", "count")
        proxy.lose_reply_to = b"LOCK.RELEASE"
    assert server.call("GET", "count") == "1"


async def test_unanswered_try_leaves_nothing(flavour: Flavour, server: Server, proxy: Proxy) -> None:
    proxy.lose_reply_to = b"LOCK.ACQUIRE"
    with pytest.raises(redis.ConnectionError):
        await token_of(flavour.connect(proxy.port), "k", wait=0, ttl=LONG)
    await until("released", lambda: server.call("DBSIZE") == 0)


def test_wait_ends_on_a_frozen_server(server: Server) -> None:
    server.freeze()
    with pytest.raises(redis.TimeoutError):
        Locks(server.client).acquire("k", wait=0.1)
