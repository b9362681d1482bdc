"""The first table of clients/conformance/README.md."""

import asyncio
import os
import random
import re
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from processes import Process, within
from servers import ROOT, Server, eventually
from support import HOST, LONG, Flavour, Proxy, Start, holder, token_of, until, work_until_lost

from redislock import LockLost, LockTaken, Quarantine


def test_each_scenario_has_a_test() -> None:
    page = (ROOT / "clients/conformance/README.md").read_text().partition("## With real processes")[0]
    heading, *names = re.findall(r"^\| ([a-z-]+) \|", page, re.MULTILINE)
    assert heading == "scenario"
    assert [name for name in names if f"test_{name.replace('-', '_')}" not in globals()] == []


async def test_acquire(locks: Any, server: Server) -> None:
    async with locks.lock("k") as hold:
        assert server.call("LOCK.FENCE", "k", hold.token) == 1
    await until("released", lambda: not server.call("EXISTS", "k"))
    assert server.client.info("redislock")["redislock_releases"] == 1


async def test_contention(locks: Any, server: Server) -> None:
    tokens = []

    async def work() -> None:
        for _ in range(10):
            async with locks.lock("k") as hold:
                tokens.append(hold.token)
                count = int(server.call("GET", "count") or 0)
                await asyncio.sleep(0.001)
                server.call("SET", "count", count + 1)

    await asyncio.gather(*(work() for _ in range(10)))
    assert server.call("GET", "count") == "100"
    assert tokens == sorted(set(tokens))


async def test_deleted(locks: Any, server: Server) -> None:
    with pytest.raises(LockLost):
        await work_until_lost(locks, lambda: server.call("DEL", "k"), ttl=LONG)


async def test_flushed(locks: Any, server: Server) -> None:
    with pytest.raises(LockLost):
        await work_until_lost(locks, lambda: server.call("FLUSHALL"), ttl=LONG)


@pytest.mark.parametrize("name", ["threads", "asyncio"])
def test_expired(name: str, server: Server) -> None:
    program = str(Path(__file__).with_name("worker.py"))
    worker = Process([sys.executable, program, name, f"port={server.port}", "key=k", "ttl=1000"])
    try:
        worker.read("ready")
        worker.send("go")
        worker.read("held")
        worker.process.send_signal(signal.SIGSTOP)
        eventually("the lease expires", lambda: not server.call("EXISTS", "k"))
        worker.process.send_signal(signal.SIGCONT)
        worker.read("stopped")
        worker.read("result lost")
    finally:
        worker.kill()


async def test_cancelled(flavour: Flavour, locks: Any, server: Server) -> None:
    left = int(os.environ.get("CANCELLATIONS", 1000))

    async def work(**options: Any) -> None:
        async with locks.lock(random.choice("ab"), ttl=LONG, **options):
            await asyncio.sleep(0.001)

    async def give_up() -> None:
        nonlocal left
        while left > 0:
            patience = random.uniform(0, 0.01)
            task = asyncio.create_task(work(wait=patience if flavour.redis is redis else None))
            if flavour.redis is not redis:
                asyncio.get_running_loop().call_later(patience, task.cancel)
            try:
                await task
            except (LockTaken, asyncio.CancelledError, redis.TimeoutError):
                left -= 1

    await asyncio.gather(*(give_up() for _ in range(12)))
    await until("nothing is left", lambda: server.call("DBSIZE") == server.waiters("a") == server.waiters("b") == 0)
    counters = server.client.info("redislock")
    assert counters["redislock_releases"] > 0
    assert counters["redislock_expired_leases"] == counters["redislock_wait_timeouts"] == 0


async def test_restarted(locks: Any, server: Server) -> None:
    hold = await locks.acquire("k", ttl=LONG)
    waiter = asyncio.create_task(token_of(locks, "k"))
    await until("it waits", lambda: server.waiters("k"))
    server.call("SAVE")
    server.kill()
    await asyncio.sleep(0.1)
    assert server.start()
    await until("it waits again", lambda: server.waiters("k"))
    await hold.release()
    assert await waiter > hold.token


async def test_failover(flavour: Flavour, server: Server, start: Start) -> None:
    replica = start(f"replicaof {HOST} {server.port}")
    sentinel = start(f"sentinel monitor main {HOST} {server.port} 1", sentinel=True)
    locks = flavour.locks(flavour.redis.Sentinel([(HOST, sentinel.port)]).master_for("main"))
    hold = await locks.acquire("k", ttl=LONG)
    waiter = asyncio.create_task(token_of(locks, "k"))
    await until("it waits", lambda: server.waiters("k"))
    await until("the replica is linked", lambda: replica.client.info()["master_link_status"] == "up")
    await until("the replica has the lock", lambda: replica.call("EXISTS", "k"))
    server.kill()
    # Sentinel's own election takes many seconds, and stops for 30 s if the machine stalls.
    sentinel.call("SENTINEL", "REMOVE", "main")
    replica.call("REPLICAOF", "NO", "ONE")
    sentinel.call("SENTINEL", "MONITOR", "main", HOST, replica.port, 1)
    await until("it waits at the new master", lambda: replica.waiters("k"))
    await hold.release()
    assert await waiter > hold.token
    with pytest.raises(LockLost):
        await work_until_lost(locks, lambda: replica.call("DEL", "k"), ttl=LONG)


async def test_quarantine(flavour: Flavour, start: Start) -> None:
    long, short = (start("redislock.quarantine yes", f"redislock.max-ttl-ms {ms}") for ms in (600_000, 1500))
    for wait in 0, 0.5:
        with pytest.raises(Quarantine, match=r"retry in \d+ ms"):
            await token_of(flavour.connect(long.port), "k", wait=wait)
    assert await token_of(flavour.connect(short.port), "k", ttl=1.5)


async def test_slow_server(locks: Any, server: Server) -> None:
    async with locks.lock("k", ttl=3) as hold:
        server.call("CLIENT", "PAUSE", 1500)
        assert not await hold.wait_lost(4.5)
        assert holder(server)["token"] == hold.token
    await until("released", lambda: server.client.info("redislock")["redislock_releases"])


def test_dead_network(flavour: Flavour, proxy: Proxy) -> None:
    async def delay() -> float:
        proxy.dead, expiry = False, 0.0
        with suppress(LockLost):
            async with flavour.connect(proxy.port).lock("k", ttl=1) as hold:
                await asyncio.sleep(0.15)
                proxy.dead, expiry = True, time.monotonic() + 1
                await hold.guard("SET", "data", 1)
            pytest.fail("the loss was not reported")
        return time.monotonic() - expiry

    within(0, lambda: asyncio.run(delay()))


async def test_thousand_waiters(locks: Any, server: Server) -> None:
    hold = await locks.acquire("k")
    waiters = asyncio.gather(*(token_of(locks, "k") for _ in range(1000)))
    await until("all wait", lambda: server.waiters("k") == 1000)
    await hold.release()
    assert len(set(await waiters)) == 1000
    assert server.client.info()["connected_clients"] <= 20
