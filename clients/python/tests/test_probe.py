"""After its first grant, the package checks that the user's client sees the lock. test_places.py has right clients."""

import asyncio
import threading
from contextlib import closing, suppress
from typing import Any

import pytest
import redis.asyncio
import valkey
from conftest import LONG, Run
from servers import PATIENCE_S, Server, eventually
from setups import HOST, Single
from test_places import LIBRARIES, calls, disconnect, kind, result, sentinel_of

from redislock import AsyncLocks, Lock, LockError, LockLost, Locks

MISMATCH = "your client does not see the lock 'k"


@pytest.fixture(autouse=True)
def patient_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a probe could run out of time."""
    monkeypatch.setattr("redislock._lock._probe.MAX_PROBE_TIME", PATIENCE_S)


def prefixed(base: Any) -> Any:
    class Prefixed(base):  # type: ignore[misc]
        def set(self, key: str, *words: Any, **options: Any) -> Any:
            return super().set("app:" + key, *words, **options)

    return Prefixed


async def expect_refusals(client: Any, server: Server) -> None:
    locks = AsyncLocks(client, ttl=LONG, at_least=LONG, wait=PATIENCE_S)
    for _ in range(3):
        with pytest.raises(LockError, match=MISMATCH) as refusal:
            await locks.acquire("k")
        assert refusal.type is LockError
    eventually("the lock is free", lambda: not server.call("EXISTS", "k"))
    await locks.close()
    await disconnect(client)


class Gate:
    """A proxy that keeps SET from the server, until it is opened."""

    def __init__(self, setup: Single) -> None:
        self.is_reached, self.is_open = threading.Event(), threading.Event()
        proxy = setup.proxy()
        proxy.rewrite = self
        self.port = proxy.port
        setup.cleanup.callback(self.is_open.set)

    def __call__(self, words: list[bytes]) -> list[bytes]:
        if words[0] == b"SET":
            self.is_reached.set()
            self.is_open.wait()
        return words


@pytest.mark.parametrize("library", LIBRARIES)
async def test_a_client_that_goes_elsewhere(library: Any, setup: Single) -> None:
    class Elsewhere(library.ConnectionPool):  # type: ignore[misc]
        def make_connection(self) -> Any:
            return library.Connection(host=HOST, port=other.port)

    server, other = setup.server, setup.start()
    selected = kind(library)(host=HOST, port=server.port)
    await result(selected.select(3))
    await expect_refusals(selected, server)
    await expect_refusals(prefixed(kind(library))(host=HOST, port=server.port), server)
    await expect_refusals(kind(library)(connection_pool=Elsewhere(host=HOST, port=server.port)), server)


def test_a_single_connection(server: Server) -> None:
    client = redis.Redis(HOST, server.port, single_connection_client=True)
    client.select(3)
    with closing(Locks(client, ttl=LONG)) as locks, pytest.raises(LockError, match=MISMATCH), locks.lock("k"):
        pytest.fail("the work has run")
    with Lock(client, "k", timeout=LONG):  # The drop-in locks through the client.
        assert client.exists("k")


def test_a_single_connection_that_others_may_use_gets_no_probe(server: Server, run: Run) -> None:
    with closing(Locks(valkey.Valkey(HOST, server.port, single_connection_client=True), ttl=LONG)) as locks:
        locks.acquire("k").release()
    process = run(f"""
        locks = redislock.Locks(client.client(), ttl={LONG})
        if os.fork() == 0:
            locks.acquire("k").release()
            sys.exit()
        sys.exit(os.wait()[1])
        """)
    assert process.wait() == 0
    assert not calls(server, "set")


def test_a_child_leaves_the_asyncio_connections_of_its_parent_alone(server: Server, run: Run) -> None:
    process = run(f"""
        import redis.asyncio
        client = redis.asyncio.Redis(host="{HOST}", port={server.port})
        locks = redislock.AsyncLocks(client, ttl={LONG})

        async def main():
            await client.ping()
            if os.fork() == 0:
                asyncio.run(locks.acquire("k"))
                os._exit(0)
            sys.exit(os.wait()[1])

        asyncio.run(main())
        """)
    assert process.wait() == 0
    assert not calls(server, "set")


async def test_the_loop_of_another_thread_leaves_the_client_alone(server: Server) -> None:
    locks = AsyncLocks(redis.asyncio.Redis(host=HOST, port=server.port), ttl=LONG)
    await asyncio.to_thread(asyncio.run, locks.acquire("k"))
    await locks.close()
    assert not calls(server, "set")


@pytest.mark.parametrize("library", LIBRARIES)
async def test_a_pipeline_gets_no_extra_command(library: Any, server: Server) -> None:
    pipeline = kind(library)(host=HOST, port=server.port).pipeline()
    locks = AsyncLocks(pipeline, ttl=LONG)
    async with locks.lock("k"):
        assert len(pipeline) == 0
    await locks.close()


async def test_sentinel(setup: Single) -> None:
    old, new = setup.server, setup.start()
    sentinel = sentinel_of(setup, old)
    managers = {library: library.Sentinel([(HOST, sentinel.port)]) for library in LIBRARIES}
    for library, manager in managers.items():
        await expect_refusals(manager.master_for("main", prefixed(kind(library))), old)

    clients = [manager.master_for("main") for manager in managers.values()]
    for client in clients:
        await result(client.ping())
    sentinel.call("SENTINEL", "REMOVE", "main")
    sentinel.call("SENTINEL", "MONITOR", "main", HOST, new.port, 2)
    for number, client in enumerate(clients):  # Each client stays with the deposed master.
        locks = AsyncLocks(client, ttl=LONG)
        async with locks.lock(f"k{number}"):
            assert new.call("EXISTS", f"k{number}")
        await locks.close()
        await disconnect(client)
    assert not calls(new, "set")


@pytest.mark.parametrize("setup", ["cluster"], indirect=True)
async def test_a_cluster(setup: Single) -> None:
    for library in LIBRARIES:
        await expect_refusals(prefixed(kind(library, "Cluster"))(host=HOST, port=setup.ports[0]), setup.server)
    client = redis.asyncio.RedisCluster(host=HOST, port=setup.ports[0])
    locks = AsyncLocks(client, ttl=LONG)
    async with locks.lock("k"):
        assert not client.get_nodes(), "the client is bound to this loop"
    await locks.close()


@pytest.mark.parametrize("library", [redis.asyncio, valkey.asyncio])
def test_the_client_works_in_a_later_loop(library: Any, setup: Single) -> None:
    async def lock(locks: AsyncLocks) -> None:
        await (await locks.acquire("k")).release()
        await locks.close()

    async def use(client: Any) -> None:
        assert await client.ping()
        await disconnect(client)

    manager = library.Sentinel([(HOST, sentinel_of(setup, setup.server).port)])
    single = kind(library)(host=HOST, port=setup.server.port, single_connection_client=True)
    for client in kind(library)(host=HOST, port=setup.server.port), manager.master_for("main"), single:
        asyncio.run(lock(AsyncLocks(client, ttl=LONG)))
        asyncio.run(use(client))
    assert calls(setup.server, "set") == 2


@pytest.mark.parametrize("library", [redis, redis.asyncio])
@pytest.mark.parametrize("is_right", [True, False])
async def test_a_burst_awaits_one_verdict(library: Any, is_right: bool, setup: Single) -> None:
    gate = Gate(setup)
    client = (library.Redis if is_right else prefixed(library.Redis))(host=HOST, port=gate.port)
    locks = AsyncLocks(client, ttl=LONG, at_least=LONG)
    first = asyncio.create_task(locks.acquire("cancelled"))
    await asyncio.to_thread(gate.is_reached.wait, PATIENCE_S)
    burst = asyncio.gather(*(locks.acquire(f"k{number}") for number in range(20)), return_exceptions=True)
    await asyncio.to_thread(eventually, "all await the verdict", lambda: len(locks._runtime().probe_queue) == 21)
    first.cancel()
    await asyncio.wait([first])
    gate.is_open.set()
    assert [MISMATCH in str(outcome) for outcome in await burst] == [not is_right] * 20
    await asyncio.to_thread(eventually, "others are free", lambda: setup.server.call("DBSIZE") == 20 * is_right)
    if is_right:
        await locks.acquire("later")
    assert calls(setup.server, "set") <= 2
    await locks.close()
    await disconnect(client)


async def test_a_lock_that_is_lost_meanwhile(setup: Single) -> None:
    setup.server.call("ACL", "SETUSER", "default", "resetchannels")  # No message tells of the loss.
    gate = Gate(setup)
    locks = AsyncLocks(redis.Redis(HOST, gate.port), ttl=LONG)
    acquiring = asyncio.create_task(locks.acquire("k"))
    await asyncio.to_thread(gate.is_reached.wait, PATIENCE_S)
    setup.server.call("DEL", "k")
    gate.is_open.set()
    hold = await acquiring
    assert calls(setup.server, "lock.fence") == 1
    with suppress(LockLost):
        await hold.release()
    await locks.close()


@pytest.mark.parametrize("library", [redis, redis.asyncio])
@pytest.mark.parametrize("obstacle", ["silence", "set", "lock.fence"])
async def test_no_proof_is_no_refusal(library: Any, obstacle: str, setup: Single, monkeypatch: Any) -> None:
    gate = Gate(setup)
    if obstacle == "silence":
        monkeypatch.setattr("redislock._lock._probe.MAX_PROBE_TIME", 0.1)
    else:
        gate.is_open.set()
        setup.server.call("ACL", "SETUSER", "default", f"-{obstacle}")
    client = prefixed(library.Redis)(host=HOST, port=gate.port, socket_timeout=LONG)
    locks = AsyncLocks(client, ttl=LONG)
    await locks.acquire("k")
    gate.is_open.set()
    setup.server.call("ACL", "SETUSER", "default", "+@all")
    monkeypatch.setattr("redislock._lock._probe.MAX_PROBE_TIME", PATIENCE_S)
    await locks.acquire("the next one gets no probe")
    await locks.close()
    await disconnect(client)
