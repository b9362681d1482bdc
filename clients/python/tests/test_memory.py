"""The rules of "Unit tests" in clients/README.md. TypeScript, Go and Rust test the same list."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest
from conftest import LONG
from redis.exceptions import DataError
from setups import Single

from redislock import AsyncMemoryLocks, Block, LockError, LockLost, Locks, LockTaken, MemoryLocks


async def test_waiters_are_served_in_order() -> None:
    async def token_of(*, shared: bool) -> int:
        async with locks.lock("k", shared=shared) as hold:
            return hold.token

    locks = AsyncMemoryLocks(ttl=LONG, wait=60)
    first = await locks.acquire("k", shared=True)
    writer = asyncio.create_task(token_of(shared=False))
    for _ in range(100):
        await asyncio.sleep(0)
    with pytest.raises(LockTaken):
        await locks.acquire("k", shared=True, wait=0)
    reader = asyncio.create_task(token_of(shared=True))
    await first.release()
    assert [first.token, await writer, await reader] == [1, 2, 3]


@pytest.mark.parametrize("shared", [False, True])
async def test_a_crowd_does_not_poll(shared: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    async def token() -> int:
        async with locks.lock("k", shared=shared) as hold:
            return hold.token

    for name in "MAX_KEEP", "MAX_PAUSE", "LOG_AFTER":
        monkeypatch.setattr(f"redislock._lock._wait.{name}", LONG)
    locks = AsyncMemoryLocks(ttl=LONG)
    router = locks._runtime().router
    monkeypatch.setattr(router, "try_send", send := Mock(wraps=router.try_send))
    hold = await locks.acquire("k", at_least=1)
    crowd = asyncio.gather(*(token() for _ in range(100)))
    for _ in range(10):
        await asyncio.sleep(0.05)
    assert send.call_count <= 101
    await hold.release()  # The end of at_least must wake the first waiter.
    tokens = await asyncio.wait_for(crowd, 60)
    assert shared or tokens == sorted(tokens)
    assert send.call_count <= 3 * 101


def test_keys_shared_holders_and_limits() -> None:
    locks = MemoryLocks(ttl=LONG, wait=0)
    locks.acquire("a", "b")
    with pytest.raises(LockTaken):
        locks.acquire("c", "b", wait=0.02)
    locks.acquire("c")
    MemoryLocks(wait=0).acquire("a").release()
    for _ in range(3):
        locks.acquire("shared", shared=True)
    with pytest.raises(LockTaken):
        locks.acquire("shared")
    for _ in range(2):
        locks.acquire("two", limit=2)
    with pytest.raises(LockTaken):
        locks.acquire("two", limit=2)


def test_at_least_and_at_most() -> None:
    locks = MemoryLocks(wait=60)
    locks.acquire("job", at_least=LONG).release()
    with pytest.raises(LockTaken):
        locks.acquire("job", wait=0)
    hung = locks.acquire("k", at_most=1)
    locks.acquire("k").release()
    with pytest.raises(LockLost, match="at most 1 s"):
        hung.check()


def test_lose_tells_all_holders_at_once_and_frees_the_key() -> None:
    locks = MemoryLocks(ttl=LONG, wait=0)
    assert locks.lose("k") is False
    holds = [locks.acquire("k", limit=2) for _ in range(2)]
    assert locks.lose("k") is True
    assert all(hold.wait_lost(0) for hold in holds)
    locks.acquire("k")
    for hold in holds:
        with pytest.raises(LockLost):
            hold.release()


def test_guard_records_writes_until_the_loss() -> None:
    locks = MemoryLocks(ttl=LONG)
    block: Block = locks.lock("k")
    with pytest.raises(LockLost), block as hold:  # noqa: PT012
        assert hold.guard("SET", b"n", 1) == b"OK"
        locks.lose("k")
        hold.guard("DEL", "n")
    assert locks.writes == [["SET", "n", "1"]]
    assert locks.guarded == [("SET", b"n", 1)]


async def test_a_test_chooses_the_reply_of_guard_until_the_loss() -> None:
    data = {"n": b"100", "nil": None, "7": 0}
    reply = Mock(side_effect=lambda words: data[words.pop()])
    locks = MemoryLocks(ttl=LONG, guard_reply=reply)
    hold = locks.acquire("k")
    assert [hold.guard("GET", b"n"), hold.guard("GET", "nil"), hold.guard("GET", 7)] == [b"100", None, 0]
    assert locks.writes == [["GET", "n"], ["GET", "nil"], ["GET", "7"]]
    for unknown in "small", "large" * 9999:
        with pytest.raises(KeyError):
            hold.guard("GET", unknown)
    locks.lose("k")
    with pytest.raises(LockLost):
        hold.guard("GET", "n")
    assert reply.call_count == 5
    async with AsyncMemoryLocks(guard_reply=reply).lock("k") as async_hold:
        assert await async_hold.guard("GET", "nil") is None
    no_function: Any = b"OK"
    with pytest.raises(TypeError, match="must be a function"):
        MemoryLocks(guard_reply=no_function)


def test_guard_refuses_what_redis_py_cannot_send() -> None:
    locks = MemoryLocks(ttl=LONG)
    nothing: Any = None
    with locks.lock("k") as hold, pytest.raises(DataError):
        hold.guard("SET", "n", nothing)
    assert locks.writes == []


def test_a_server_without_the_module_is_told_of_memory_locks(setup: Single) -> None:
    setup.module = None
    with pytest.raises(LockError, match="or use MemoryLocks in unit tests"):
        Locks(setup.start().client).acquire("k")
