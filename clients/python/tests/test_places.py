"""A program can change its client's address, database and keys. The locks follow, or test_probe.py has their refusal.

test_clients.py has Unix sockets, and a class of connections that changes its settings.
"""

import asyncio
import importlib
import inspect
import sys
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any
from unittest.mock import MagicMock

import pytest
import redis.asyncio
import valkey.asyncio
from conftest import LONG, Run
from proxy import Proxy
from servers import PATIENCE_S, Server, eventually
from setups import HOST, Sentinel, Single

from redislock import AsyncLocks, Lock, Locks
from redislock._net._master import OUTAGE_PAUSE

LIBRARIES: list[Any] = [redis, redis.asyncio, valkey, valkey.asyncio]
ALIAS = "localhost"  # another name of HOST
Address = tuple[str, int]
needs_redis_7 = pytest.mark.skipif(redis.VERSION < (7,), reason="redis-py 6 lacks this feature")


def name_of(library: Any) -> str:
    return str(library.__name__.partition(".")[0])


def kind(library: Any, suffix: str = "") -> Any:
    return getattr(library, name_of(library).title() + suffix)


def is_async(library: Any) -> bool:
    return library in (redis.asyncio, valkey.asyncio)


async def result(call: Any) -> Any:
    return await call if inspect.isawaitable(call) else call


def changed(library: Any, method: Any, change: Callable[[Any], Any]) -> Any:
    """Returns an override that changes the result of a method."""

    async def override_async(*arguments: Any) -> Any:
        return change(await method(*arguments))

    return override_async if is_async(library) else lambda *arguments: change(method(*arguments))


def mapped(library: Any, sentinel: Server, translate: Callable[[Address], Any]) -> Any:
    methods = {"discover_master": changed(library, library.Sentinel.discover_master, translate)}
    return type("Mapped", (library.Sentinel,), methods)([(HOST, sentinel.port)]).master_for("main")


def sentinel_of(setup: Single, master: Server) -> Server:
    sentinel = setup.start(sentinel=True)
    sentinel.call("SENTINEL", "MONITOR", "main", HOST, master.port, 2)
    return sentinel


def calls(server: Server, command: str) -> int:
    return int(server.client.info("commandstats").get(f"cmdstat_{command}", {}).get("calls", 0))


async def disconnect(client: Any) -> None:
    pool = getattr(client, "connection_pool", None)
    if not pool:
        await result(client.aclose() if hasattr(client, "aclose") else client.close())
        return
    await result(pool.disconnect())
    for sentinel in pool.sentinel_manager.sentinels if hasattr(pool, "sentinel_manager") else []:
        await disconnect(sentinel)


def address_of(locks: Locks) -> object:
    return locks._runtime().router.topology.last(b"k")


async def follow(client: Any, server: Server, key: str = "k") -> object:
    """Checks that the client sees the locks and their writes, and that `server` gets the other commands.

    Returns the address that the package has looked up.
    """

    async def own(*words: object) -> Any:
        return await result(client.execute_command(*words))

    data = f"{{{key}}}data"
    await own("DEL", data)
    server.call("CONFIG", "RESETSTAT")
    locks, rival = AsyncLocks(client, ttl=LONG), AsyncLocks(client, ttl=LONG)
    async with locks.lock(key, wait=PATIENCE_S) as hold:
        assert await own("EXISTS", key)
        await hold.guard("INCR", data)
        await hold.commit(("INCR", data))
        assert int(await own("GET", data)) == 2
        asked = calls(server, "lock.acquire")
        waiter = asyncio.create_task(rival.acquire(key, wait=PATIENCE_S))
        await asyncio.to_thread(eventually, "the rival asks", lambda: calls(server, "lock.acquire") > asked)
    await (await waiter).release()
    assert not await own("EXISTS", key)
    await locks.close()
    await rival.close()

    with closing(Locks(client, ttl=LONG)) as blocking:
        held = blocking.acquire(key)
        assert await own("EXISTS", key)
        eventually("it subscribes", lambda: calls(server, "subscribe") + calls(server, "ssubscribe"))
        extended = calls(server, "lock.extend")
        held._request.wake()
        eventually("it extends", lambda: calls(server, "lock.extend") > extended)
        held.release()

    if not inspect.iscoroutinefunction(client.execute_command):
        with Lock(client, key):  # Without a timeout, the package's own connection must find the lock.
            assert client.exists(key)
    await disconnect(client)
    return address_of(blocking)


def by_option(library: Any, server: Server, decoy: Server) -> Any:
    return kind(library)(host=HOST, port=server.port, db=3)


def by_url(library: Any, server: Server, decoy: Server) -> Any:
    return library.from_url(f"redis://{HOST}:{server.port}/3")


def by_connect_function(library: Any, server: Server, decoy: Server) -> Any:
    def select(connection: Any) -> None:
        connection.on_connect()
        connection.send_command("SELECT", 3)
        connection.read_response()

    async def select_async(connection: Any) -> None:
        await connection.on_connect()
        await connection.send_command("SELECT", 3)
        await connection.read_response()

    hook = {f"{name_of(library)}_connect_func": select_async if is_async(library) else select}
    return kind(library)(host=HOST, port=server.port, **hook)


def by_dialer(library: Any, server: Server, decoy: Server) -> Any:
    class Dialer(library.Connection):  # type: ignore[misc]
        def _connect(self) -> Any:
            self.port = server.port
            return super()._connect()

    return kind(library)(connection_pool=library.ConnectionPool(connection_class=Dialer, host=HOST, port=decoy.port))


def by_changed_settings(library: Any, server: Server, decoy: Server) -> Any:
    client = kind(library)(host=HOST, port=decoy.port)
    client.connection_pool.connection_kwargs.update(port=server.port, db=3)
    return client


def by_pool_that_only_counts(library: Any, server: Server, decoy: Server) -> Any:
    class Counting(library.BlockingConnectionPool):  # type: ignore[misc]
        def make_connection(self) -> Any:
            return super().make_connection()

    return kind(library)(connection_pool=Counting(host=HOST, port=server.port, db=3))


def by_encoding(library: Any, server: Server, decoy: Server) -> Any:
    return kind(library)(host=HOST, port=server.port, encoding="latin-1")


@pytest.mark.parametrize(
    "way",
    [by_option, by_url, by_connect_function, by_dialer, by_changed_settings, by_pool_that_only_counts, by_encoding],
)
async def test_one_server(way: Callable[..., Any], setup: Single) -> None:
    decoy = setup.start()
    for library in LIBRARIES:
        await follow(way(library, setup.server, decoy), setup.server, "é")
    assert not calls(decoy, "lock.acquire")


@pytest.mark.parametrize("part", ["host", "port", "both", "port as text"])
async def test_discover_master(part: str, setup: Single) -> None:
    port = setup.server.port
    announced = setup.server if part == "host" else setup.start()
    sentinel = sentinel_of(setup, announced)
    host = ALIAS if part in ("host", "both") else HOST
    real = {(HOST, announced.port): (host, str(port) if part == "port as text" else port)}
    for library in LIBRARIES:
        assert await follow(mapped(library, sentinel, real.__getitem__), setup.server) == (host, port)


async def test_force_master_ip_with_a_database(setup: Single) -> None:
    """valkey-py lacks the option."""
    sentinel = sentinel_of(setup, setup.server)
    for library in LIBRARIES[:2]:
        manager = library.Sentinel([(HOST, sentinel.port)], force_master_ip=ALIAS)
        assert await follow(manager.master_for("main", db=3), setup.server) == (ALIAS, setup.server.port)


async def test_a_client_of_the_sentinels_that_maps_their_list(setup: Single) -> None:
    def translate(masters: Any) -> Any:
        return {"main": {**masters["main"], "port": setup.server.port}}

    sentinel = sentinel_of(setup, setup.start())
    for library in LIBRARIES:
        methods = {"sentinel_masters": changed(library, kind(library).sentinel_masters, translate)}
        manager = library.Sentinel([])
        manager.sentinels = [type("Mapped", (kind(library),), methods)(host=HOST, port=sentinel.port)]
        await follow(manager.master_for("main"), setup.server)


def test_the_exit_follows_the_map(setup: Single, run: Run) -> None:
    sentinel = sentinel_of(setup, setup.start())
    process = run(f"""
        class Mapped(redis.Sentinel):
            def discover_master(self, name):
                return super().discover_master(name)[0], {setup.server.port}
        hold = redislock.Locks(Mapped([("{HOST}", {sentinel.port})]).master_for("main"), ttl={LONG}).acquire("k")
        print("held"); input()
        """)
    process.read("held")
    assert setup.server.call("EXISTS", "k")
    process.send("")
    assert process.wait() == 0
    assert not setup.server.call("EXISTS", "k")


class AsksOtherwise(redis.Sentinel):
    def discover_master(self, service_name: str) -> Address:
        state: Any = self.sentinels[0].execute_command("SENTINEL MASTER", service_name)
        return state["ip"], state["port"]


class AsksOtherwiseAndMaps(AsksOtherwise):
    def discover_master(self, service_name: str) -> Address:
        return ALIAS, super().discover_master(service_name)[1]


def await_lookup(locks: Locks, address: Address) -> None:
    def has_moved() -> bool:
        topology.refresh()
        return topology.searched_at > before and address_of(locks) == address

    # It takes no lock meanwhile. One of the old master would rightly be lost.
    topology: Any = locks._runtime().router.topology
    before = topology.searched_at
    eventually("a new lookup has the address", has_moved)


@pytest.mark.parametrize("setup", ["sentinel"], indirect=True)
def test_maps_in_a_failover(setup: Sentinel) -> None:
    """The locks reach the new master by its mapped address, while the sentinel still lists the old one, and later."""

    def use(locks: Locks, address: Address, mark: str) -> None:
        await_lookup(locks, address)
        with locks.lock("k") as hold:
            hold.commit(("INCR", mark))

    old, (new, stubborn) = setup.server, setup.replicas
    proxies = {server.port: Proxy(server.port) for server in (old, new)}
    for proxy in proxies.values():
        setup.cleanup.callback(proxy.kill)
    maps: list[Callable[[Address], Address]] = [
        lambda it: it,
        lambda it: (ALIAS, it[1]),
        lambda it: (it[0], proxies[it[1]].port),
        lambda it: (ALIAS, proxies[it[1]].port),
        lambda it: it if it[1] == old.port else (it[0], proxies[it[1]].port),
    ]
    sentinels = [(HOST, setup.sentinel.port)]
    clients = [(mapped(library, setup.sentinel, it), it((HOST, new.port))) for library in LIBRARIES for it in maps]
    for library in LIBRARIES[:2]:
        clients.append((library.Sentinel(sentinels, force_master_ip=ALIAS).master_for("main"), (ALIAS, new.port)))
    clients.append((AsksOtherwise(sentinels).master_for("main"), (HOST, new.port)))
    clients.append((AsksOtherwiseAndMaps(sentinels).master_for("main"), (ALIAS, new.port)))
    users = [(setup.cleanup.enter_context(closing(Locks(it, ttl=LONG, wait=PATIENCE_S))), to) for it, to in clients]
    for locks, _ in users:
        with locks.lock("k"):
            assert old.call("EXISTS", "k")

    # The old master stays a master, and grants at once. So only the lookup can lead the locks away from it.
    setup.begin_promotion()
    for server in old, new:
        server.call("CONFIG", "SET", "redislock.confirm-grants", "no", "redislock.allow-second-holder", "yes")
    for user in users:
        use(*user, "during")
    with closing(Locks(mapped(redis, setup.sentinel, lambda _: (ALIAS, old.port)))) as locks:
        await_lookup(locks, (ALIAS, old.port))  # A forwarded port can have the number of the old master's.
    assert int(setup.sentinel.call("SENTINEL", "MASTER", "main")["port"]) == old.port

    stubborn.call("ACL", "SETUSER", "default", "+slaveof", "+replicaof")
    stubborn.call("REPLICAOF", HOST, new.port)
    eventually("it ends", lambda: int(setup.sentinel.call("SENTINEL", "MASTER", "main")["port"]) == new.port)
    for user in users:
        use(*user, "after")
    assert new.call("MGET", "during", "after") == [str(len(users))] * 2


@pytest.mark.parametrize("setup", ["cluster"], indirect=True)
async def test_a_cluster_that_maps_addresses(setup: Single, monkeypatch: pytest.MonkeyPatch) -> None:
    def remap(address: Address) -> Address:
        return (HOST, setup.server.port) if address[1] == announced.port else address

    announced = setup.reroute()
    decoy = setup.start()
    announced.target = decoy.port
    for library in LIBRARIES:
        cluster = kind(library, "Cluster")
        await follow(cluster(host=HOST, port=setup.ports[0], address_remap=remap), setup.server)
        monkeypatch.setattr(library.cluster.NodesManager, "remap_host_port", lambda _, *address: remap(address))
        await follow(cluster(host=HOST, port=setup.ports[0]), setup.server)
    assert not calls(decoy, "lock.acquire")


@pytest.mark.parametrize("library", LIBRARIES)
def test_the_locks_keep_the_place_of_the_first_one(library: Any, setup: Single) -> None:
    client = kind(library)(host=HOST, port=setup.server.port, db=999)
    settings = client.connection_pool.connection_kwargs
    with closing(Locks(client, wait=PATIENCE_S)) as locks:
        with pytest.raises(library.ResponseError, match="out of range"):
            locks.acquire("failed")
        time.sleep(2 * OUTAGE_PAUSE)  # Until then, the next call gets the same error.
        settings["db"] = 0
        locks.acquire("first").release()
        settings.update(port=setup.start().port, db=3)
        setup.server.call("CLIENT", "KILL", "TYPE", "normal")
        with locks.lock("k"):
            assert setup.server.call("EXISTS", "k")


def test_a_lock_needs_no_context_of_a_lazy_proxy(server: Server) -> None:
    class Lazy:
        def __getattribute__(self, name: str) -> Any:
            if not context:
                raise RuntimeError("Working outside of application context.")
            return getattr(context[0], name)

    context = [server.client]
    client: Any = Lazy()
    with closing(Locks(client)) as locks:
        context.clear()
        with locks.lock("k"):
            assert server.call("EXISTS", "k")


def test_a_lock_needs_no_pool_of_the_client(server: Server) -> None:
    class ByRequest(redis.Redis):
        connection_pool = property(lambda _: pools[0], lambda *_: None)

        def __del__(self) -> None:
            pass

    pools = [redis.ConnectionPool(host=HOST, port=server.port)]
    plain: Any = redis.Redis(connection_pool=pools[0])
    with closing(Locks(ByRequest(connection_pool=pools[0]))) as by_request, closing(Locks(plain)) as locks:
        pools.clear()
        plain.connection_pool = None
        by_request.acquire("k").release()
        locks.acquire("k").release()


@needs_redis_7
def test_a_maintenance_notification(server: Server, monkeypatch: Any) -> None:
    """Only Redis Enterprise sends MOVING, so the test calls the library's handler."""

    class Noted(redis.Connection):
        def connect(self) -> None:
            hosts.append(self.host)
            super().connect()  # type: ignore[no-untyped-call]

    notifications = importlib.import_module("redis.maint_notifications")
    hosts: list[str] = []
    config = notifications.MaintNotificationsConfig()
    pool = redis.ConnectionPool(Noted, host=HOST, port=server.port, protocol=3, maint_notifications_config=config)
    handler = notifications.MaintNotificationsPoolHandler(pool, config)
    monkeypatch.setattr("threading.Timer", MagicMock())  # The library's timer would keep the process alive.
    moving = notifications.NodeMovingNotification(1, ALIAS, server.port, LONG)
    with closing(Locks(redis.Redis(connection_pool=pool), ttl=LONG)) as locks:
        locks.acquire("k").release()
        for step, host in (
            (handler.handle_node_moving_notification, ALIAS),
            (handler.handle_node_moved_notification, HOST),
        ):
            step(moving)
            hosts.clear()
            server.call("CLIENT", "KILL", "TYPE", "normal")
            locks.acquire("k").release()
            assert host in hosts


@needs_redis_7
@pytest.mark.parametrize("library", ["redis", "redis.asyncio"])
def test_a_client_of_several_databases_is_refused(library: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pybreaker", MagicMock(CircuitBreakerListener=object))  # an optional dependency
    client = object.__new__(importlib.import_module(f"{library}.multidb.client").MultiDBClient)
    for make in Locks, AsyncLocks, lambda it: Lock(it, "k"):
        with pytest.raises(TypeError, match="two holders: pass a client of one server"):
            make(client)
