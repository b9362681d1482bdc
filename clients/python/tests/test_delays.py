"""A delay in the process is no silence of the server."""

import asyncio
import time
from typing import Any

import pytest
import redis.asyncio
from conftest import LONG
from servers import PATIENCE_S, Server
from setups import HOST, Single

from redislock import AsyncLocks, LockLost, Locks, LockTaken
from redislock._lock import _wait

TIMEOUT_S = 1.0
BEYOND_A_TRY_S = 3.5
both_libraries = pytest.mark.parametrize("library", [redis, redis.asyncio], ids=["threads", "loop"])


async def connected(library: Any, port: int, **settings: Any) -> AsyncLocks:
    locks = AsyncLocks(library.Redis(host=HOST, port=port, **settings), ttl=LONG)
    for _ in range(3):  # The loop opens its connection in the background.
        await (await locks.acquire("first")).release()
        await asyncio.sleep(0.1)
    return locks


async def test_a_blocked_loop_reads_the_replies_to_guard_and_release(setup: Single, server: Server) -> None:
    loop = asyncio.get_running_loop()

    def block_loop(words: list[bytes]) -> list[bytes]:
        if words[0] in (b"LOCK.GUARD", b"LOCK.RELEASE") and words[1] == b"k":
            loop.call_soon_threadsafe(time.sleep, 1.5 * TIMEOUT_S)
        return words

    proxy = setup.proxy()
    proxy.round_trip_s = 0.05
    proxy.rewrite = block_loop
    server.call("ACL", "SETUSER", "deaf", "on", "nopass", "~*", "+@all", "-subscribe", "-ssubscribe")
    locks = await connected(redis.asyncio, proxy.port, socket_timeout=TIMEOUT_S, username="deaf", password="any")
    hold = await locks.acquire("k")
    assert await hold.guard("INCR", "count") == 1
    server.call("DEL", "k")
    with pytest.raises(LockLost):  # The reply to a repeated release would not tell.
        await hold.release()
    await locks.close()


async def test_waits_that_end_in_a_blocked_loop_ask_again(server: Server) -> None:
    locks = await connected(redis.asyncio, server.port)
    server.call("LOCK.ACQUIRE", "taken", "other", 60_000)
    server.call("LOCK.ACQUIRE", "freed", "other", 60_000)
    taken, freed = (asyncio.create_task(locks.acquire(key, wait=1, at_most=LONG)) for key in ("taken", "freed"))
    await asyncio.sleep(0.3)
    server.call("LOCK.RELEASE", "freed", "other")
    asyncio.get_running_loop().call_soon(time.sleep, BEYOND_A_TRY_S)
    hold = await locks.acquire("short", wait=0, ttl=3)  # Its first grant expires.
    hold.check()
    (await freed).check()
    with pytest.raises(LockTaken):
        await taken
    await locks.close()


async def test_a_crowd_whose_grants_are_always_late_gives_up(setup: Single) -> None:
    proxy = setup.proxy()
    proxy.round_trip_s = 0.05
    locks = await connected(redis.asyncio, proxy.port)
    tries = [locks.acquire(f"key:{number}", wait=0, ttl=0.01) for number in range(30)]
    outcomes = await asyncio.wait_for(asyncio.gather(*tries, return_exceptions=True), PATIENCE_S)
    assert all(isinstance(outcome, redis.TimeoutError) for outcome in outcomes)
    await locks.close()


@both_libraries
async def test_a_backlog_moves_with_keys_of_other_clients(library: Any, setup: Single) -> None:
    """The reply WRONGTYPE is an error, but no sign of an outage."""
    proxy = setup.proxy()
    proxy.round_trip_s = 0.2
    locks = await connected(library, proxy.port)
    setup.server.call("SET", "k", "text")
    outcomes = await asyncio.gather(*(locks.acquire("k", wait=0) for _ in range(200)), return_exceptions=True)
    assert all(isinstance(outcome, LockTaken) for outcome in outcomes)
    await locks.close()


def test_a_thread_that_is_held_up_before_its_request_still_asks(server: Server, monkeypatch: Any) -> None:
    locks = Locks(redis.Redis(host=HOST, port=server.port), ttl=LONG)
    locks.acquire("first").release()
    monkeypatch.setattr(_wait, "forget_after_loss", lambda _: time.sleep(BEYOND_A_TRY_S))
    locks.acquire("k", wait=0).release()
    locks.close()


def test_a_thread_that_is_held_up_reads_its_reply(server: Server) -> None:
    class HeldUp(redis.Connection):
        is_held_up = False

        def send_command(self, *words: Any, **options: Any) -> None:
            redis.Connection.send_command(self, *words, **options)
            self.is_held_up = words[0] == "LOCK.GUARD"

        def can_read(self, timeout: float = 0) -> bool:
            if self.is_held_up:
                self.is_held_up = False
                time.sleep(1.5 * TIMEOUT_S)  # The socket had nothing, and then other threads kept the interpreter.
                return False
            return bool(super().can_read(timeout))

    pool = redis.ConnectionPool(connection_class=HeldUp, host=HOST, port=server.port, socket_timeout=TIMEOUT_S)
    locks = Locks(redis.Redis(connection_pool=pool), ttl=LONG)
    with locks.lock("k") as hold:
        assert hold.guard("INCR", "count") == 1
    locks.close()


@pytest.mark.parametrize("in_thread", [False, True], ids=["loop", "thread"])
async def test_a_reply_that_keeps_arriving_is_no_silence(setup: Single, in_thread: bool) -> None:
    items = [b"x" * 10_000] * 300
    setup.server.call("RPUSH", "list", *items)
    proxy = setup.proxy()
    proxy.slow_after = b"LRANGE"
    proxy.delay_s = 0.05  # for each 64 KB
    read = "LRANGE", "list", 0, -1
    if in_thread:
        locks = Locks(redis.asyncio.Redis(host=HOST, port=proxy.port, socket_timeout=TIMEOUT_S), ttl=LONG)
        with locks.lock("k") as hold:
            assert await asyncio.to_thread(hold.guard, *read) == items
        locks.close()
    else:
        async_locks = await connected(redis.asyncio, proxy.port, socket_timeout=TIMEOUT_S)
        async with async_locks.lock("k") as async_hold:
            assert await async_hold.guard(*read) == items
        await async_locks.close()
