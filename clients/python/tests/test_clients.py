"""If the client works, the package works."""

import asyncio
import socket
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from contextvars import ContextVar, copy_context
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis.asyncio
import valkey.asyncio
from conftest import LONG, Run
from proxy import Proxy
from servers import PATIENCE_S, Server, eventually, free_port
from setups import HOST, Single

from redislock import AsyncLocks, Lock, Locks

LIBRARIES = pytest.mark.parametrize("library", [redis, redis.asyncio, valkey, valkey.asyncio])


def kind(library: Any) -> Any:
    return getattr(library, library.__name__.partition(".")[0].title())


def exercise(client: Any, server: Server) -> None:
    """Uses the connections for requests, the subscription and extensions, with threads and with asyncio."""

    async def work(locks: AsyncLocks) -> None:
        async with locks.lock("k") as hold:
            assert await hold.guard("DEL", "{k}data") == 0
        await locks.close()

    asyncio.run(work(AsyncLocks(client)))
    hold = (locks := Locks(client)).acquire("k", ttl=LONG)
    server.call("FLUSHALL")
    assert hold.wait_lost(30)
    locks.close()
    eventually("the threads end", lambda: all(thread.name != "redislock" for thread in threading.enumerate()))


@pytest.mark.parametrize("setup", ["sentinel", "cluster"], indirect=True)
def test_valkey_with_several_servers(setup: Single) -> None:
    for library in valkey, valkey.asyncio:
        if setup.name == "sentinel":
            client = library.Sentinel([(HOST, setup.ports[0])]).master_for("main")
        else:
            client = library.ValkeyCluster(host=HOST, port=setup.ports[0])
        exercise(client, setup.server)


@pytest.mark.parametrize("setup", ["cluster"], indirect=True)
def test_odd_keys_in_a_cluster(setup: Single) -> None:
    client = redis.RedisCluster(HOST, setup.ports[0])
    locks = Locks(client, wait=60)
    for key in "", "{}a}", "{a", "a}{b}{c}", "long" * 999:
        master = next(each for each in setup.masters if each.port == client.get_node_from_key(key).port)
        with ThreadPoolExecutor() as threads, locks.lock(key):
            waiter = threads.submit(locks.acquire, key)  # The server refuses a channel in another slot.
            eventually("it waits", partial(master.waiters, key))
        waiter.result().release()
    with client.lock("a", lock_class=Lock):
        pass


@LIBRARIES
def test_tls_and_unix_socket(library: Any, setup: Single, tmp_path: Path) -> None:
    make = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out crt -subj /CN=other"
    subprocess.run(make.split(), cwd=tmp_path, check=True, capture_output=True)
    files = f"tls-cert-file {tmp_path}/crt", f"tls-key-file {tmp_path}/key", "tls-auth-clients no"
    with tempfile.TemporaryDirectory() as folder:  # The path of a socket must be short.
        server = setup.start(f"tls-port {(port := free_port())}", *files, f"unixsocket {folder}/s")
        exercise(library.from_url(f"unix://{folder}/s?db=3&protocol=3", decode_responses=True), server)
    exercise(library.from_url(f"rediss://{HOST}:{port}", ssl_cert_reqs=None), server)
    with pytest.raises(library.ConnectionError, match="CERTIFICATE"):
        Locks(library.from_url(f"rediss://{HOST}:{port}")).acquire("k")


@LIBRARIES
def test_own_class_and_credentials(library: Any, server: Server) -> None:
    class Forwarded(library.Connection):  # type: ignore[misc]
        def __init__(self, forward: int, **settings: Any) -> None:
            super().__init__(**{**settings, "host": HOST, "port": forward})

    class Provider(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str, str]:
            assert library is not redis.asyncio
            return "app", "secret"

        async def get_credentials_async(self) -> tuple[str, str]:
            return "app", "secret"

    rules = "~*", "&*:grants:*", "+lock.acquire", "+lock.extend", "+lock.release", "+lock.guard", "+del", "+subscribe"
    server.call("ACL", "SETUSER", "app", "on", ">secret", *rules)
    pool = library.ConnectionPool(connection_class=Forwarded, forward=server.port, credential_provider=Provider())
    exercise(kind(library)(connection_pool=pool), server)
    with pytest.raises(library.AuthenticationError):
        Locks(kind(library)(host=HOST, port=server.port, username="app", password="wrong")).acquire("k")


@pytest.mark.parametrize("library", [redis, redis.asyncio])
async def test_closed_connections_and_event_loops(library: Any, server: Server) -> None:
    locks = AsyncLocks(library.Redis(host=HOST, port=server.port, decode_responses=True), wait=0)

    async def work(key: str) -> None:
        async with locks.lock(key) as hold:
            server.call("CLIENT", "KILL", "TYPE", "normal")
            await asyncio.sleep(0.05)
            assert await hold.guard("SET", "data", 1) == "OK"

    await work("a")
    await asyncio.to_thread(asyncio.run, work("b"))
    await locks.close()
    eventually("the connections end", lambda: server.client.info()["connected_clients"] == 1)


@pytest.mark.parametrize("library", [redis, redis.asyncio])
async def test_guard_avoids_a_forgotten_connection(library: Any, setup: Single, monkeypatch: Any) -> None:
    proxy = setup.proxy()
    locks = AsyncLocks(library.Redis(host=HOST, port=proxy.port), ttl=LONG)
    async with locks.lock("k") as hold:
        proxy.cut(b"ACQUIRE")
        monkeypatch.setattr("redislock._net._connection.IDLE_AFTER", 1)
        await asyncio.sleep(1)
        assert await hold.guard("INCR", "count") == 1
    await locks.close()


@pytest.mark.parametrize("setup", ["sentinel", "cluster"], indirect=True)
def test_slow_sentinels_and_nodes(setup: Single, monkeypatch: pytest.MonkeyPatch) -> None:
    client: Any
    if setup.name == "sentinel":
        client = redis.Sentinel([(HOST, setup.ports[0])] * 2, socket_timeout=60).master_for("main")
    else:
        client = redis.RedisCluster(HOST, setup.ports[0], socket_timeout=60)
    connect = socket.socket.connect

    def connect_slowly(connection: socket.socket, address: Any) -> None:
        time.sleep(min(4, connection.gettimeout() or 4))
        if (connection.gettimeout() or 4) < 4:
            raise TimeoutError
        connect(connection, address)

    monkeypatch.setattr(socket.socket, "connect", connect_slowly)
    with closing(Locks(client, ttl=LONG, wait=0)) as locks, locks.lock("k") as hold:
        assert hold.guard("INCR", "{k}count") == 1


@pytest.mark.parametrize("setup", ["sentinel"], indirect=True)
def test_a_sentinel_changes_its_masters_during_a_query(setup: Single, monkeypatch: pytest.MonkeyPatch) -> None:
    def execute(client: Any, *words: Any, **options: Any) -> Any:
        return reply if command in words else original(client, *words, **options)

    original: Any = redis.Redis.execute_command
    monkeypatch.setattr(redis.Redis, "execute_command", execute)
    replies: dict[str, Any] = {"SENTINEL MASTERS": {}, "GET-MASTER-ADDR-BY-NAME": None}
    for command in replies:
        reply = replies[command]
        locks = Locks(redis.Sentinel([(HOST, setup.ports[0])]).master_for("main"))
        with closing(locks), pytest.raises(redis.ConnectionError):
            locks.acquire("k")


def test_background_work_has_no_context(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    class TracedThread(threading.Thread):
        """Passes the context on, as the instrumentation of OpenTelemetry does."""

        def __init__(self, **options: Any) -> None:
            super().__init__(**{**options, "target": partial(copy_context().run, options["target"])})

    class TracedConnection(redis.Connection):
        def send_command(self, *words: Any, **options: Any) -> None:
            traces[words[0]] = trace.get()
            super().send_command(*words, **options)  # type: ignore[no-untyped-call]

    trace = ContextVar("trace", default="none")
    traces: dict[object, str] = {}
    trace.set("request")
    monkeypatch.setattr(threading, "Thread", TracedThread)
    pool = redis.ConnectionPool(TracedConnection, host=HOST, port=server.port)
    with closing(Locks(redis.Redis(connection_pool=pool))) as locks, locks.lock("k"):
        eventually("the lease is extended", lambda: "LOCK.EXTEND" in traces)
    assert (traces["LOCK.EXTEND"], traces[b"subscribe"]) == ("none", "none")


def test_unused_client_leaves_nothing(run: Run, server: Server) -> None:
    run("""
        locks.acquire("k").release()
        del locks, client
        while threading.active_count() > 1:
            time.sleep(0.05)
        import gc; gc.collect(); print("idle"); input()
        """).read("idle")
    eventually("its connections close", lambda: server.client.info()["connected_clients"] == 1)


@pytest.mark.parametrize("library", [redis, redis.asyncio])
async def test_an_outage_leaves_no_backlog(library: Any, server: Server) -> None:
    class Counted(library.Connection):  # type: ignore[misc]
        def connect(self) -> Any:
            openings.append(time.monotonic())
            return super().connect()

    openings: list[float] = []
    pool = library.ConnectionPool(connection_class=Counted, host=HOST, port=server.port)
    locks = AsyncLocks(library.Redis(connection_pool=pool), ttl=LONG, wait=0)
    await (await locks.acquire("k")).release()
    server.kill()
    for number in range(200):
        with pytest.raises((redis.ConnectionError, redis.TimeoutError)):
            await locks.acquire(f"order:{number}")
    assert len(locks._runtime().requests) < 10, "requests that were never sent are being released"
    assert len(openings) < 20 + 40 * (openings[-1] - openings[0])
    await locks.close()


async def test_waiting_threads_share_their_looks_at_silent_connections(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    locks = AsyncLocks(redis.Redis(HOST, server.port), ttl=LONG, wait=4)
    await (await locks.acquire("k")).release()
    looks: list[float] = []
    monkeypatch.setattr(
        "redislock._net._sync_pool.SyncPool.read_late_replies", lambda _: looks.append(time.monotonic())
    )
    server.freeze()
    await asyncio.gather(*(locks.acquire(f"order:{number}") for number in range(16)), return_exceptions=True)
    assert len(looks) < 20 + 60 * (looks[-1] - looks[0])
    await locks.close()


async def test_the_local_queue_gives_no_short_wait_the_connect_timeout(server: Server) -> None:
    server.freeze()
    locks = AsyncLocks(redis.asyncio.Redis(host=HOST, port=server.port, socket_timeout=600), wait=0.2)
    callers = asyncio.gather(*(locks.acquire("k") for _ in range(100)), return_exceptions=True)
    assert all(isinstance(it, redis.TimeoutError) for it in await asyncio.wait_for(callers, PATIENCE_S))
    await locks.close()


def test_a_try_outlasts_an_opening_that_hangs(server: Server) -> None:
    proxy = Proxy(server.port)
    with closing(Locks(redis.Redis(HOST, proxy.port, socket_timeout=600), ttl=LONG, wait=0)) as locks:
        locks.acquire("k").release()
        proxy.opening_s = 600
        proxy.close_all()
        time.sleep(0.1)  # No request is sent, so no release opens further connections.
        with pytest.raises(redis.TimeoutError):
            locks.acquire("k", wait=4)  # Its last opening is young, so the next request awaits that one.
        proxy.opening_s = 0
        locks.acquire("k").release()
    proxy.kill()


def test_an_unset_timeout_is_that_of_the_library() -> None:
    assert Locks(redis.from_url("redis://"))._connector.opening_time == Locks(redis.Redis())._connector.opening_time


def test_unusable_clients(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    server.kill()
    with pytest.raises(redis.ConnectionError):
        Locks(server.client).acquire("k")
    monkeypatch.setattr(valkey, "__version__", "5.1.0")
    clients: Any = {"of redis-py": "a URL", "master_for": redis.Sentinel([]).slave_for("m"), "5.1.0": valkey.Valkey()}
    for text, client in clients.items():
        with pytest.raises((TypeError, ValueError), match=text):
            Locks(client)


@pytest.mark.parametrize("error", [RuntimeError, TypeError, AttributeError])
async def test_a_write_to_a_closed_transport_is_repeated(
    server: Server, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    """After a reset, a transport can raise these errors, and valkey-py passes them on."""
    failures = {"LOCK.ACQUIRE": 2, "BLOCK": 1, "LOCK.RELEASE": 3}
    send = valkey.asyncio.Connection.send_command

    async def send_or_fail(connection: Any, *words: Any, **options: Any) -> None:
        for word in words:
            if failures.get(word):
                failures[word] -= 1
                raise error
        await send(connection, *words, **options)

    async def work() -> None:
        while failures["BLOCK"]:
            async with locks.lock("k"):
                await asyncio.sleep(0.05)

    locks = AsyncLocks(valkey.asyncio.Valkey(host=HOST, port=server.port), ttl=LONG, wait=30)
    async with locks.lock("first"):  # Before the first reply, two failures in a row count as a wrong address.
        pass
    monkeypatch.setattr(valkey.asyncio.Connection, "send_command", send_or_fail)
    await asyncio.gather(work(), work(), work())
    await locks.close()
