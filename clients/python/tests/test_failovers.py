"""A master that is frozen, and that Sentinel may replace."""

import asyncio
from contextlib import closing

import pytest
import redis.asyncio
from conftest import LONG
from proxy import Proxy
from servers import eventually, free_port
from setups import HOST, Sentinel

from redislock import AsyncLocks, Locks, LockTaken

SENTINEL = pytest.mark.parametrize("setup", ["sentinel"], indirect=True)


@SENTINEL
def test_a_first_wait_outlasts_a_master_that_is_down(setup: Sentinel, caplog: pytest.LogCaptureFixture) -> None:
    async def wait_and_thaw(locks: Locks) -> None:
        waiting = asyncio.create_task(asyncio.to_thread(locks.acquire, "k"))
        await asyncio.to_thread(eventually, "the wait fails or logs", lambda: waiting.done() or caplog.records)
        setup.server.thaw()
        (await waiting).release()

    setup.sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", 500)
    setup.server.freeze()
    eventually("the master is down", lambda: "s_down" in setup.sentinel.call("SENTINEL", "MASTER", "main")["flags"])
    client = redis.Sentinel([(HOST, setup.ports[0])]).master_for("main")
    with closing(Locks(client, ttl=LONG)) as locks:
        asyncio.run(wait_and_thaw(locks))


@SENTINEL
def test_a_near_sentinel_that_misses_the_master_fails_no_lock(setup: Sentinel) -> None:
    near = setup.start(sentinel=True)
    near.call("SENTINEL", "MONITOR", "main", HOST, free_port(), 2)
    near.call("SENTINEL", "SET", "main", "down-after-milliseconds", 100)
    eventually("its master is down", lambda: "s_down" in near.call("SENTINEL", "MASTER", "main")["flags"])
    far = Proxy(setup.sentinel.port)
    setup.cleanup.callback(far.kill)
    far.round_trip_s = 0.1
    client = redis.Sentinel([(HOST, near.port), (HOST, far.port)]).master_for("main")
    with closing(Locks(client, ttl=LONG, wait=20)) as locks:
        for _ in range(5):
            locks.acquire("k").release()
            setup.server.call("CLIENT", "KILL", "TYPE", "normal")  # The next lock needs a search.


@SENTINEL
async def test_a_late_grant_of_a_replaced_master_does_not_count(setup: Sentinel) -> None:
    """The old master allows a second holder, so it would grant the lock that a rival holds on the new one."""
    old = setup.server
    new = setup.start()
    new.call("LOCK.ACQUIRE", "k", "rival", LONG * 1000)
    old.call("CONFIG", "SET", "redislock.confirm-grants", "no", "redislock.allow-second-holder", "yes")
    locks = AsyncLocks(redis.asyncio.Sentinel([(HOST, setup.ports[0])]).master_for("main"), ttl=LONG)
    await (await locks.acquire("warm")).release()
    old.freeze()
    waiting = asyncio.create_task(locks.acquire("k", wait=8))
    await asyncio.sleep(0.1)
    setup.sentinel.call("SENTINEL", "REMOVE", "main")
    setup.sentinel.call("SENTINEL", "MONITOR", "main", HOST, new.port, 2)
    # A grant of the new master proves that the package knows it.
    await (await locks.acquire("other")).release()
    old.thaw()
    with pytest.raises(LockTaken):
        await waiting
    await locks.close()
