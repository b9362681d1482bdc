"""Options, decorators, tasks and lost replies. Tests with `locks` also run in memory."""

import asyncio
import gc
import math
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any

import pytest
import redis.asyncio
from conftest import LONG, Run
from servers import Server, eventually
from setups import HOST, Single

import redislock
from redislock import AsyncLocks, AsyncMemoryLocks, LockLost, Locks, LockTaken, MemoryLocks, NestedLock


@pytest.fixture(params=["server", "memory"])
def locks(request: pytest.FixtureRequest) -> redislock.AsyncLocksProtocol:
    if request.param == "memory":
        return AsyncMemoryLocks(ttl=LONG)
    server = request.getfixturevalue("server")
    locks = AsyncLocks(redis.asyncio.Redis(host=HOST, port=server.port), ttl=LONG)
    vars(locks)["lose"] = server.client.delete
    return locks


async def token_of(locks: Any, *keys: str, **options: Any) -> int:
    async with locks.lock(*keys, **options) as hold:
        await asyncio.sleep(0)
        return int(hold.token)


@pytest.mark.parametrize("keys", ["a", "c", "ab"])
async def test_loss_cancels_the_block(locks: AsyncMemoryLocks, keys: str) -> None:
    @locks.lock("a")
    @locks.lock("b", b"\xff", "c", b"b")
    async def work() -> None:
        for key in keys:
            locks.lose(key)
        await asyncio.sleep(30)

    with pytest.raises(LockLost, match="no longer has it") as caught:
        await work()
    assert "was lost" in str(caught.value.__cause__)
    assert await token_of(locks, "a", "b", "c", wait=10)
    assert not any(task.cancelling() for task in asyncio.all_tasks())


async def test_repeated_cancellation_still_releases(locks: AsyncLocks) -> None:
    @locks.lock("k")
    async def work() -> None:
        held.set()
        await asyncio.sleep(LONG)

    held, task = asyncio.Event(), asyncio.create_task(work())
    await held.wait()
    while task.cancel():
        await asyncio.sleep(0)
    assert task.cancelled()
    assert await token_of(locks, "k", wait=10)


async def test_nested_locks(locks: Any) -> None:
    async with locks.lock("outer", limit=2):
        assert len(set(await asyncio.gather(*(token_of(locks, "k") for _ in range(10))))) == 10
        await token_of(locks, "job", at_least=LONG)
        with pytest.raises(LockTaken):
            await token_of(locks, "job", wait=0)
        async with locks.lock("outer", shared=True):
            with pytest.raises(NestedLock):
                await locks.acquire("other", "outer", shared=True)
        hold = await locks.acquire("taken")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(token_of(locks, "taken"), 0.1)
        await hold.release()
        assert await token_of(locks, "taken", wait=5)
        later = asyncio.create_task(token_of(locks, "outer"))
    assert await later


@pytest.mark.parametrize("inherits", [False, True])
def test_locks_of_other_threads(run: Run, monkeypatch: pytest.MonkeyPatch, inherits: bool) -> None:
    """Free-threaded Python gives each new thread its starter's context, also the thread of a pool."""
    monkeypatch.setenv("PYTHON_THREAD_INHERIT_CONTEXT", str(int(inherits)))
    process = run("""
        import concurrent.futures, contextvars
        def job():
            try:
                locks.acquire("k", wait=0)
            except redislock.LockError as error:
                return type(error).__name__

        async def in_loop():
            with locks.lock("k"):
                return await asyncio.to_thread(job)

        with locks.lock("k"), concurrent.futures.ThreadPoolExecutor(1) as pool:
            seen = job(), pool.submit(job).result(), pool.submit(contextvars.copy_context().run, job).result()
        print(*seen, asyncio.run(in_loop()))
        """)
    with_copy = "LockTaken" if inherits else "NestedLock"
    assert process.read() == f"NestedLock LockTaken {with_copy} NestedLock"


async def test_blocked_loop_hides_no_loss(server: Server) -> None:
    with pytest.raises(LockLost, match="expired"):  # noqa: PT012
        async with AsyncLocks(server.client).lock("k", ttl=0.5):
            server.freeze()
            time.sleep(0.5)


async def test_at_most_in_memory() -> None:
    locks = AsyncMemoryLocks(ttl=LONG)
    with pytest.raises(LockLost, match="at most 2 s"):
        async with locks.lock("k", at_most=2):
            await asyncio.sleep(LONG)
    await locks.acquire("hung", at_most=0.5)
    assert await token_of(locks, "hung", wait=30)


def test_in_memory() -> None:
    memory = MemoryLocks()
    locks: redislock.LocksProtocol = memory
    with pytest.raises(LockLost) as caught, locks.lock("k") as hold:  # noqa: PT012
        hold.guard("SET", "data", 1)
        memory.lose("k")
        raise OSError
    assert isinstance(caught.value.__cause__, OSError)
    assert memory.guarded == [("SET", "data", 1)]


def test_decorator(server: Server) -> None:
    def generator() -> Iterator[None]:
        yield

    lock = Locks(server.client, name="booking", ttl=5, cooldown=7).lock("k", ttl=LONG)
    for (seen,) in (lock(server.call)("LOCK.INFO", "k")["held-by"] for _ in range(2)):
        assert (seen["owner"].split(":")[2], seen["ttl-ms"] > 500_000, seen["cooldown-ms"]) == ("booking", True, 7000)
    functions: list[Callable[..., Any]] = [generator, token_of, lambda: token_of(None), contextmanager(generator)]
    functions.append(lambda: generator())
    for function in functions:
        with pytest.raises(TypeError, match="cannot decorate"):
            lock(function)()


@pytest.mark.parametrize(
    ("keys", "options", "text"),
    [
        ([], {}, "1 to 64 keys"),
        ([["a", "b"]], {}, "str or bytes"),
        (["k"], {"ttl": 0.009}, "ttl must"),
        (["k"], {"wait": True}, "wait must"),
        (["k"], {"at_least": math.nan}, "at_least must"),
        (["k"], {"at_least": 100_000}, "max-ttl-ms"),
        (["k"], {"at_most": 0}, "at_most must"),
        (["k"], {"at_least": 2, "at_most": 1}, "longer than at_most"),
        (["k"], {"limit": 0}, "limit must"),
        (["k"], {"limit": 2, "shared": True}, "either"),
        (["k"], {"timeout": 1}, "timeout"),
    ],
)
def test_bad_input(server: Server, keys: Any, options: Any, text: str) -> None:
    with pytest.raises((TypeError, ValueError), match=text):
        Locks(server.client).acquire(*keys, **options)


def test_good_options_hide_no_bad_ones_that_compare_equal(server: Server) -> None:
    """The checked options are cached."""
    locks = Locks(server.client)
    locks.acquire("k", limit=1, ttl=LONG).release()
    bad: Any
    for bad in True, 1.0, [1]:
        with pytest.raises(ValueError, match="limit must be an integer"):
            locks.acquire("k", limit=bad, ttl=LONG)


def test_released_lock_keeps_no_memory(server: Server) -> None:
    with (locks := Locks(server.client)).lock("k", ttl=LONG) as hold:
        request = weakref.ref(hold._request)
    with pytest.raises(LockLost, match="was released"):
        hold.guard("SET", "data", 1)
    del hold
    locks.lock("other")(time.sleep)(0)
    eventually("it is gone", lambda: gc.collect() >= 0 and not request(), 10)


def test_lost_lock_keeps_no_memory(server: Server) -> None:
    locks = Locks(server.client)
    request = weakref.ref(locks.acquire("k", at_most=1)._request)

    def is_collected() -> bool:
        gc.collect()
        return request() is None

    eventually("the request is collected", is_collected)


def test_guard_finds_an_unheard_expiry(setup: Single) -> None:
    server = setup.start("user default on nopass ~* resetchannels +@all")
    locks = Locks(server.client, ttl=LONG)
    cooling = locks.acquire("cooling", cooldown=LONG)
    server.call("LOCK.EXTEND", "cooling", server.call("LOCK.INFO", "cooling")["held-by"][0]["owner"], 1, "EXACT")
    time.sleep(0.01)
    for step in lambda: cooling.guard("SET", "data", 1), cooling.release:
        with pytest.raises(LockLost):
            step()
    assert server.call("EXISTS", "cooling", "data") == 1


def test_wait_ends_with_the_last_error(server: Server) -> None:
    for value in "yes", "no", "yes":  # Off and on ends the doubt. Each refusal then takes a second.
        server.call("CONFIG", "SET", "redislock.confirm-grants", value)
    with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
        Locks(server.client).acquire("k", wait=5.5)


def test_lost_replies(setup: Single, server: Server) -> None:
    proxy = setup.proxy()
    locks, proxy.delay_s = Locks(redis.Redis(HOST, proxy.port), ttl=LONG), 6
    with locks.lock("k") as hold:
        proxy.slow_after = b"GUARD|unanswered"
        with pytest.raises(redis.TimeoutError):
            hold.guard("GET", "count")
    with pytest.raises(redis.TimeoutError):
        locks.acquire("unanswered", wait=0)
    eventually("both locks are free", lambda: server.call("DBSIZE") == 0)
    assert Locks(redis.Redis(socket_timeout=1))._connector.timeout == 1


def test_a_key_that_an_error_quotes_turns_no_notifications_off(server: Server) -> None:
    key = "the channel of NOTIFY"
    with closing(Locks(redis.Redis(HOST, server.port), ttl=LONG)) as locks, locks.lock("outer"):
        server.call("LOCK.ACQUIRE", key, "other", 60_000)
        server.call("LOCK.ACQUIRE", "outer", "other", 60_000, "QUEUE", 60_000)
        with pytest.raises(redislock.Deadlock, match=key), locks.lock(key):
            pass
    assert server.client.info("errorstats")["errorstat_DEADLOCK"]["count"] == 1, "the request was repeated"
