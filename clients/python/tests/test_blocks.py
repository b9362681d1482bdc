"""The next waiter's block with each kind of client, and with signals, forks, tasks and event loops."""

import asyncio
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis.asyncio
from conftest import LONG, Run
from servers import Server, eventually
from test_clients import LIBRARIES, kind
from test_exit import GEVENT

from redislock import AsyncLocks, LockError, Locks
from redislock._net._blockers import MAX_BLOCKERS

ENDLESS_BLOCKS = f"redislock._lock._wait.Wait._block_ms = lambda _: {LONG * 1000}"


@pytest.fixture(autouse=True)
def endless_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a test could miss a block of half a second, or let a blocker become idle."""
    monkeypatch.setattr("redislock._net._connection.IDLE_AFTER", LONG)
    monkeypatch.setattr("redislock._lock._wait.Wait._block_ms", lambda _: LONG * 1000)


def blocked(server: Server) -> list[str]:
    return [client["id"] for client in server.client.client_list() if "b" in client["flags"]]


def occupy(server: Server) -> None:
    """Holds the lock, and queues a waiter that keeps the program's waiter from being first too early."""
    assert server.call("LOCK.ACQUIRE", "k", "holder", LONG * 1000)
    assert not server.call("LOCK.ACQUIRE", "k", "first", LONG * 1000, "QUEUE", LONG * 1000)


def make_next(server: Server, listeners: int = 1) -> str:
    """Returns the connection on which the program's waiter then blocks."""
    eventually("it waits", lambda: server.waiters("k") == 2)
    eventually("it listens", lambda: len(server.client.pubsub_channels()) >= listeners)
    server.call("LOCK.RELEASE", "k", "first")
    return eventually("it blocks", lambda: blocked(server))[0]


def hand_over(server: Server, listeners: int = 1) -> str:
    connection = make_next(server, listeners)
    assert server.call("LOCK.RELEASE", "k", "holder")
    return connection


def await_no_connections(server: Server) -> None:
    def commands() -> list[str]:
        return [client["cmd"] for client in server.client.client_list() if client["cmd"] != "set"]  # of the probe

    eventually("the package's connections end", lambda: commands() == ["client|list"])


@LIBRARIES
def test_a_thread_reuses_its_connection(server: Server, library: Any) -> None:
    locks = Locks(kind(library)(host="127.0.0.1", port=server.port), ttl=LONG)
    connections = set()
    with ThreadPoolExecutor() as pool:
        try:
            for _ in range(2):
                occupy(server)
                waiter = pool.submit(locks.acquire, "k")
                connections.add(hand_over(server))
                waiter.result(30).release()
        finally:
            locks.close()
    assert len(connections) == 1
    await_no_connections(server)


@LIBRARIES
async def test_a_task_is_granted_cancelled_and_closed(server: Server, library: Any) -> None:
    locks = AsyncLocks(kind(library)(host="127.0.0.1", port=server.port), ttl=LONG)
    occupy(server)
    waiter = asyncio.create_task(locks.acquire("k"))
    first = await asyncio.to_thread(hand_over, server)
    await (await waiter).release()

    occupy(server)
    waiter = asyncio.create_task(locks.acquire("k"))
    assert await asyncio.to_thread(make_next, server) == first
    asyncio.get_running_loop().call_later(0.15, waiter.cancel)
    time.sleep(0.2)  # A timer of the block is due in the same turn of the loop.
    await asyncio.wait([waiter], timeout=30)
    assert waiter.cancelled()
    await asyncio.to_thread(eventually, "it has left", lambda: not server.waiters("k"))

    occupy(server)
    waiter = asyncio.create_task(locks.acquire("k"))
    await asyncio.to_thread(make_next, server)
    assert first in {client["id"] for client in server.client.client_list()}
    await locks.close()
    with pytest.raises(LockError, match="closed"):
        await waiter
    await asyncio.to_thread(await_no_connections, server)


def test_a_loop_that_has_ended_leaves_its_place_to_the_next(server: Server) -> None:
    async def take_turn() -> None:
        occupy(server)
        waiter = asyncio.create_task(locks.acquire("k"))
        connections.add(await asyncio.to_thread(hand_over, server))
        await (await waiter).release()

    connections: set[str] = set()
    locks = AsyncLocks(redis.asyncio.Redis(host="127.0.0.1", port=server.port), ttl=LONG)
    for _ in range(MAX_BLOCKERS + 1):
        asyncio.run(take_turn())
    eventually("they end", lambda: not connections & {client["id"] for client in server.client.client_list()})
    asyncio.run(locks.close())


@pytest.mark.parametrize("start", ["", GEVENT], ids=["", "gevent"])
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_a_signal_ends_a_block_on_a_full_server(run: Run, server: Server, start: str, number: int) -> None:
    occupy(server)
    process = run(f"""
        {start}
        {ENDLESS_BLOCKS}
        signal.signal(signal.SIGINT, signal.default_int_handler)
        locks.acquire("k")
        """)
    make_next(server)
    server.call("CONFIG", "SET", "maxclients", 1)
    process.process.send_signal(number)
    assert process.wait() == -number
    eventually("it cancels", lambda: server.client.info("commandstats")["cmdstat_lock.release"]["calls"] > 1)
    assert server.waiters("k") == 0


def test_the_exception_of_a_handler_ends_a_block(run: Run, server: Server) -> None:
    occupy(server)
    process = run(f"""
        {ENDLESS_BLOCKS}
        def on_signal(*_):
            raise TimeoutError("time limit")
        signal.signal(signal.SIGUSR1, on_signal)
        try:
            locks.acquire("k")
        except TimeoutError as error:
            print(error)
        input()
        """)
    make_next(server)
    process.process.send_signal(signal.SIGUSR1)
    process.read("time limit")
    eventually("it has left", lambda: not server.waiters("k"))


def test_a_forked_child_blocks_on_a_connection_of_its_own(run: Run, server: Server) -> None:
    occupy(server)
    process = run(f"""
        {ENDLESS_BLOCKS}
        locks.acquire("keeps the subscription")
        locks.acquire("k").release()
        print("released")
        input()
        if os.fork() == 0:
            signal.alarm(60)
            locks.acquire("k").release()
            sys.exit()
        sys.exit(os.wait()[1])
        """)
    parent = hand_over(server)
    process.read("released")
    occupy(server)
    process.send("fork")
    assert hand_over(server, listeners=2) != parent
    assert process.wait() == 0
