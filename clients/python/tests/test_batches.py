"""In a crowd, several calls travel together on one connection."""

import asyncio
import random
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
import redis.asyncio
from conftest import LONG, Run
from servers import PATIENCE_S, eventually
from setups import HOST, Single

import redislock
from redislock._net import _loop_turns, _pace
from redislock._net._call import Call
from redislock._system import _background

CALLERS = 200
ROUND_TRIP_S = _pace.BATCH_TIME  # The calls queue up, even on a busy machine.
Batch = list[Sequence[Any]]


class Crowd:
    """Callers on different keys. Each checks that its token is that of its own key."""

    def __init__(self, library: Any, setup: Single, **settings: Any) -> None:
        self.server = setup.server
        self.proxy = setup.proxy()
        self.proxy.round_trip_s = ROUND_TRIP_S
        self.batches: list[Batch] = []
        self.on_batch: Callable[[Batch], object] = lambda _: None
        crowd = self

        class Recording(library.Connection):  # type: ignore[misc]
            def pack_commands(self, commands: Any) -> Any:
                batch = list(commands)
                if str(batch[0][0]).startswith("LOCK."):  # The library's handshake can be a pipeline too.
                    crowd.batches.append(batch)
                    crowd.on_batch(batch)
                return super().pack_commands(commands)

        pool = library.ConnectionPool(connection_class=Recording, host=HOST, port=self.proxy.port, **settings)
        self.locks = redislock.AsyncLocks(library.Redis(connection_pool=pool), ttl=LONG)

    async def turn(self, key: str) -> None:
        async with self.locks.lock(key) as hold:
            await asyncio.sleep(0)
            assert self.server.call("LOCK.FENCE", key, hold.token) == 1

    async def run(self, turn: Callable[[str], Awaitable[None]] | None = None, turns: int = 3) -> None:
        async def call(number: int) -> None:
            for index in range(turns):
                await (turn or self.turn)(f"key:{number}:{index}")

        await asyncio.wait_for(asyncio.gather(*map(call, range(CALLERS))), 2 * PATIENCE_S)

    def at_next_requests(self, event: Callable[[], object]) -> list[Batch]:
        """Causes the event once, just before a batch of requests is sent. That batch then appears in the result."""
        hit: list[Batch] = []

        def on_batch(batch: Batch) -> None:
            if not hit and sum(words[0] == "LOCK.ACQUIRE" for words in batch) > 1:
                hit.append(batch)
                event()

        self.on_batch = on_batch
        return hit

    async def expect_no_locks(self) -> None:
        await asyncio.to_thread(eventually, "all locks are free", lambda: not self.server.call("KEYS", "key:*"))
        await self.locks.close()


@pytest.fixture(params=[redis.asyncio, redis], ids=["loop", "threads"])
def library(request: pytest.FixtureRequest) -> Any:
    """With a client that blocks, the package's threads send all calls."""
    return request.param


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Allows batches despite the round trip."""
    monkeypatch.setattr(_pace, "BATCH_TIME", 60)


@pytest.mark.usefixtures("patient")
async def test_each_call_gets_its_own_reply(library: Any, setup: Single) -> None:
    crowd = Crowd(library, setup)
    choices = random.Random(1)
    keys = [f"key:{number}:{index}" for number in range(CALLERS) for index in range(3)]
    kinds = {key: choices.choice(["free", "taken", "string"]) for key in keys}
    # Inside the turns, these commands would block the event loop. On a busy machine, no calls would then queue up.
    for key, kind in kinds.items():
        if kind == "taken":
            setup.server.call("LOCK.ACQUIRE", key, "other", 600_000)
        elif kind == "string":
            setup.server.call("SET", key, "text")

    async def turn(key: str) -> None:
        kind = kinds[key]
        if kind == "free":
            return await crowd.turn(key)
        with pytest.raises(redislock.LockTaken, match="others hold" if kind == "taken" else "WRONGTYPE"):
            await crowd.locks.acquire(key, wait=0)
        setup.server.call("DEL", key)

    await crowd.run(turn)
    assert 1 < max(map(len, crowd.batches)) <= _pace.MAX_BATCH
    await crowd.expect_no_locks()


@pytest.mark.usefixtures("patient")
async def test_guarded_commands_travel_alone(library: Any, setup: Single) -> None:
    crowd = Crowd(library, setup)

    async def turn(key: str) -> None:
        async with crowd.locks.lock(key) as hold:
            await hold.guard("INCR", "count")

    await crowd.run(turn)
    assert setup.server.call("GET", "count") == str(3 * CALLERS)
    assert {words[0] for batch in crowd.batches for words in batch} == {"LOCK.ACQUIRE", "LOCK.RELEASE"}
    await crowd.expect_no_locks()


@pytest.mark.usefixtures("patient")
async def test_a_cancelled_caller_leaves_its_batch_alone(library: Any, setup: Single) -> None:
    crowd = Crowd(library, setup)
    tasks: dict[bytes, asyncio.Task[None]] = {}
    loop = asyncio.get_running_loop()

    def cancel_first(batch: Batch) -> None:
        if batch[0][0] == "LOCK.ACQUIRE":
            loop.call_soon_threadsafe(tasks[batch[0][1]].cancel)

    crowd.on_batch = cancel_first

    async def turn(key: str) -> None:
        task = tasks[key.encode()] = asyncio.create_task(crowd.turn(key))
        with suppress(asyncio.CancelledError):
            await task

    await crowd.run(turn)
    assert 0 < sum(task.cancelled() for task in tasks.values()) < len(tasks)
    await crowd.expect_no_locks()


async def test_a_turn_outlasts_the_cancellation_of_the_call_that_gets_it() -> None:
    turns = _loop_turns.Turns()
    assert all(turns.take_free() for _ in range(_loop_turns.MAX_TURNS))
    waiting = asyncio.create_task(turns.wait(Call(b"k", [], lambda: LONG)))
    await asyncio.sleep(0)
    turns.pass_on()
    waiting.cancel()
    await asyncio.wait([waiting])
    assert turns.take_free()


@pytest.mark.usefixtures("patient")
async def test_a_batch_whose_connection_breaks(library: Any, setup: Single) -> None:
    crowd = Crowd(library, setup)
    hit = crowd.at_next_requests(lambda: crowd.proxy.lose_replies(rb"(?s)ACQUIRE.*ACQUIRE", 1))
    await crowd.run()
    assert hit
    assert crowd.proxy.replies_to_lose == 0
    await crowd.expect_no_locks()


@pytest.mark.usefixtures("patient")
async def test_the_late_replies_of_a_batch_reach_no_other_call(library: Any, setup: Single) -> None:
    """In an outage, only the connection of one batch comes back. Its replies come one by one."""
    crowd = Crowd(library, setup, socket_timeout=0.5)
    outage_end = 0.0

    def hold_back(words: list[bytes]) -> list[bytes]:
        is_of_batch = hit and any(command[1] in words for command in hit[0])
        left_s = max(0, outage_end - time.monotonic())
        time.sleep(min(1, left_s) if is_of_batch else left_s)
        return words

    def begin_outage() -> None:
        nonlocal outage_end
        outage_end = time.monotonic() + 4

    crowd.proxy.rewrite = hold_back
    hit = crowd.at_next_requests(begin_outage)
    await crowd.run()
    assert hit
    await crowd.expect_no_locks()


@pytest.mark.usefixtures("patient")
async def test_a_blocked_loop_reads_the_replies_of_its_batches(setup: Single) -> None:
    crowd = Crowd(redis.asyncio, setup)
    loop = asyncio.get_running_loop()
    hit = crowd.at_next_requests(lambda: loop.call_later(ROUND_TRIP_S / 2, time.sleep, 4))

    async def turn(key: str) -> None:
        await (await crowd.locks.acquire(key, wait=0)).release()

    await crowd.run(turn, turns=2)
    assert hit
    await crowd.expect_no_locks()


@pytest.mark.usefixtures("patient")
async def test_each_call_of_a_broken_batch_gets_the_cause(library: Any, setup: Single) -> None:
    crowd = Crowd(library, setup)
    await crowd.run(turns=1)  # A connection that has never worked would get a second try.
    crowd.at_next_requests(lambda: crowd.proxy.lose_replies(rb"(?s)ACQUIRE.*ACQUIRE", 1))
    errors: list[BaseException] = []

    async def turn(key: str) -> None:
        try:
            await (await crowd.locks.acquire(f"{key}:again", wait=0)).release()
        except (redis.RedisError, redislock.LockError) as error:
            errors.append(error)

    await crowd.run(turn, turns=1)
    assert sum(isinstance(error, redis.ConnectionError) for error in errors) > 1
    await crowd.expect_no_locks()


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("option", ["ttl", "at_most"])
async def test_short_leases_travel_alone(library: Any, setup: Single, option: str) -> None:
    crowd = Crowd(library, setup)
    options: dict[str, Any] = {option: 0.9 * _pace.MIN_BATCH_LEASE}

    async def turn(key: str) -> None:
        with suppress(redislock.LockLost):  # The machine can be busy.
            await (await crowd.locks.acquire(key, **options)).release()

    await crowd.run(turn, turns=1)
    assert not crowd.batches
    await crowd.expect_no_locks()


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("option", ["ttl", "at_most"])
async def test_a_grant_that_its_batch_has_delayed_gets_a_new_lease(library: Any, setup: Single, option: str) -> None:
    """If the replicas suddenly slow down, too little of the first lease is left for an extension."""
    crowd = Crowd(library, setup)
    lease_s = 6
    options: dict[str, Any] = {option: lease_s}
    requests: list[bytes] = []

    def delay_batch(words: list[bytes]) -> list[bytes]:
        if words[0] == b"LOCK.ACQUIRE":
            if hit and words[1] == late_keys()[0] and words[1] not in requests:
                time.sleep(lease_s / 3)
            requests.append(words[1])
        return words

    def late_keys() -> list[bytes]:
        return [words[1] for words in hit[0] if words[0] == "LOCK.ACQUIRE"]

    async def turn(key: str) -> None:
        with suppress(redislock.LockLost):  # The machine can be busy.
            await (await crowd.locks.acquire(key, **options)).release()

    crowd.proxy.rewrite = delay_batch
    hit = crowd.at_next_requests(lambda: None)
    await crowd.run(turn, turns=1)
    assert all(requests.count(key) > 1 for key in late_keys())
    await crowd.expect_no_locks()


async def test_slow_replies_get_no_batches(library: Any, setup: Single) -> None:
    """With confirmed grants, the last lease of a batch would begin long before its reply."""
    crowd = Crowd(library, setup)
    await crowd.run(turns=1)
    assert not crowd.batches
    await crowd.expect_no_locks()


def test_one_slow_reply_outweighs_the_quick_ones_after_it() -> None:
    """With confirmed grants, the replies to releases are quick, and alternate with those to requests."""
    pace = _pace.Pace()
    for _ in range(100):
        pace.record(0.001)
    assert pace.batch_size(CALLERS, 8) == _pace.MAX_BATCH
    assert pace.batch_size(8, 8) == 1
    for seconds in 0.2, 0.001, 0.001, 0.001:
        pace.record(seconds)
    assert pace.batch_size(CALLERS, 8) <= 1


def test_a_loop_ends_cleanly_while_a_batch_has_no_reply(setup: Single, run: Run) -> None:
    """The releases of the cancelled tasks begin batches after `asyncio.run` has cancelled all tasks."""
    proxy = setup.proxy()
    proxy.silent_after = rb"(?s)(RELEASE.*){12}"  # By then, the releases travel in batches.
    program = run(f"""
        import logging, redis.asyncio
        redislock._net._pace.BATCH_TIME = 60
        redislock._net._client.MAX_SILENCE = {LONG}
        client = redis.asyncio.Redis(host="{HOST}", port={proxy.port}, socket_timeout={LONG})
        locks = redislock.AsyncLocks(client, ttl={LONG})
        logging.getLogger("redislock").disabled = True

        async def hold(key, held):
            async with locks.lock(key):
                held.set_result(None)
                await asyncio.sleep({LONG})

        async def main():
            holds = [asyncio.Future() for _ in range({CALLERS})]
            main.tasks = [asyncio.create_task(hold(f"key:{{number}}", held)) for number, held in enumerate(holds)]
            await asyncio.gather(*holds)
            main.loop = asyncio.get_running_loop()

        asyncio.run(main())
        print("tasks", len(asyncio.all_tasks(main.loop)))
    """)
    assert program.read("tasks") == "0"


def test_urgent_jobs_get_31_of_32_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """Releases are urgent, and requests are not."""
    monkeypatch.setattr(_background, "MAX_THREADS", 1)
    pool, are_queued = _background.ThreadPool(), threading.Event()
    order: list[bool] = []

    def hold_up() -> None:
        are_queued.wait(PATIENCE_S)

    pool.submit(hold_up)
    for urgent in [False] * 50 + [True] * 200:
        pool.submit(partial(order.append, urgent), urgent=urgent)
    are_queued.set()
    eventually("all jobs have run", lambda: len(order) == 250)
    assert order[:160].count(False) == 5
