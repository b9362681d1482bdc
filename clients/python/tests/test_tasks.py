"""Cancellation, and nested locks in several tasks."""

import asyncio
import sys
import time

import pytest
from servers import Server
from support import LONG, holder, token_of, until

from redislock import AsyncLocks, LockLost, LockTaken, NestedLock


@pytest.fixture
def locks(server: Server) -> AsyncLocks:
    return AsyncLocks(server.client, ttl=LONG)


@pytest.mark.parametrize("keys", ["a", "b", "ab"])
async def test_loss_cancels_with_its_cause(locks: AsyncLocks, server: Server, keys: str) -> None:
    causes = []

    async def work() -> None:
        async with locks.lock("a"), locks.lock("b"):
            server.call("DEL", *keys)
            try:
                await asyncio.sleep(30)
            except asyncio.CancelledError as error:
                causes.append(str(error))
                raise

    with pytest.raises(LockLost):
        await work()
    assert "was lost" in causes[0]
    await until("all is released, and the task goes on", lambda: server.call("DBSIZE") == 0)
    if sys.version_info >= (3, 11):
        task = asyncio.current_task()
        assert task
        assert task.cancelling() == 0


async def test_repeated_cancellation_still_releases(locks: AsyncLocks, server: Server) -> None:
    async def work() -> None:
        async with locks.lock("k"):
            await asyncio.sleep(LONG)

    task = asyncio.create_task(work())
    await until("held", lambda: server.call("DBSIZE"))
    while task.cancel():
        await asyncio.sleep(0)
    assert task.cancelled()
    await until("released", lambda: server.call("DBSIZE") == 0)


async def test_blocked_loop_hides_no_loss(locks: AsyncLocks, server: Server) -> None:
    async def work() -> None:
        async with locks.lock("k", ttl=0.5):
            server.freeze()
            time.sleep(0.5)

    with pytest.raises(LockLost, match="expired"):
        await work()


def test_several_event_loops(locks: AsyncLocks) -> None:
    assert asyncio.run(token_of(locks, "k")) < asyncio.run(token_of(locks, "k"))


async def test_siblings_exclude_each_other(locks: AsyncLocks) -> None:
    async with locks.lock("outer"):
        assert len(set(await asyncio.gather(*(token_of(locks, "k") for _ in range(10))))) == 10


async def test_nested_lock_after_a_cancelled_wait(locks: AsyncLocks, server: Server) -> None:
    async with locks.lock("outer"):
        server.call("LOCK.ACQUIRE", "k", "other", 600_000)
        task = asyncio.create_task(token_of(locks, "k"))
        await until("it waits", lambda: server.waiters("k"))
        task.cancel()
        await asyncio.wait([task])
        await until("it has left", lambda: not server.waiters("k"))
        server.call("DEL", "k")
        assert await token_of(locks, "k", wait=0)


async def test_nested_at_least_runs_once(locks: AsyncLocks) -> None:
    async with locks.lock("outer"):
        await token_of(locks, "k", at_least=LONG)
        with pytest.raises(LockTaken):
            await token_of(locks, "k", wait=0)


async def test_only_held_locks_of_one_client_enclose(locks: AsyncLocks, server: Server) -> None:
    async with locks.lock("a"), locks.lock("b"):
        assert holder(server, "a")["owner"] == holder(server, "b")["owner"]
        with pytest.raises(NestedLock):
            await locks.acquire("c", b"a", wait=0)
        with pytest.raises(LockTaken):
            await AsyncLocks(server.client).acquire("a", wait=0)
        later = asyncio.create_task(token_of(locks, "b"))
    assert await later
