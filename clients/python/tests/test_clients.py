"""The kinds of clients and servers."""

import asyncio
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from servers import ROOT, Server, eventually
from support import HOST, LONG, Flavour, Run, Start, free_port, holder, token_of, until, work_until_lost

from redislock import Lock, LockLost, Locks

RELEASED = ROOT / "target/released/5f66fe7/libredis_lock.so"


def start_with_port(start: Start, name: str, *settings: str) -> tuple[Server, int]:
    for _ in range(3):  # Another program can take the port first.
        with suppress(AssertionError):
            return start(f"{name} {(port := free_port())}", *settings), port
    raise AssertionError("the server does not start")


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("decode", [False, True])
async def test_replies(flavour: Flavour, server: Server, protocol: int, decode: bool) -> None:
    locks = flavour.connect(server.port, protocol=protocol, decode_responses=decode, db=3)
    async with locks.lock("é") as hold:
        assert await hold.guard("SET", "data", 1) == ("OK" if decode else b"OK")
        assert server.client.info("keyspace")["db3"]["keys"] == 2
    with pytest.raises(LockLost):
        await work_until_lost(locks, lambda: server.call("FLUSHALL"), ttl=LONG, name="é")


def test_exhausted_pool(server: Server) -> None:
    pool = redis.BlockingConnectionPool(1, host=HOST, port=server.port)
    pool.get_connection()
    with Locks(redis.Redis(connection_pool=pool)).lock("k") as hold:
        assert hold.guard("INCR", "count") == 1


@pytest.mark.parametrize("subscribe", ["+subscribe", "-subscribe"])
async def test_least_permissions(flavour: Flavour, server: Server, subscribe: str) -> None:
    rules = ["on", ">secret", "~k", "&*:grants:*", "+lock.acquire", "+lock.extend", "+lock.release", subscribe]
    server.call("ACL", "SETUSER", "app", *rules)
    locks = flavour.connect(server.port, username="app", password="secret")
    await asyncio.gather(*(token_of(locks, "k") for _ in range(3)))
    if subscribe == "+subscribe":
        with pytest.raises(LockLost):
            await work_until_lost(locks, lambda: server.call("DEL", "k"), ttl=LONG)
    with pytest.raises(redis.AuthenticationError):
        await token_of(flavour.connect(server.port, username="app", password="wrong"), "k")


async def test_wrong_address(locks: Any, server: Server) -> None:
    server.kill()
    with pytest.raises(redis.ConnectionError):
        await token_of(locks, "k")


def test_unusable_clients() -> None:
    class Custom(redis.Connection):
        pass

    clients: dict[str, Any] = {
        "a client of redis-py": "a URL",
        "Custom": redis.Redis(connection_pool=redis.ConnectionPool(Custom)),
        "master_for": redis.Sentinel([]).slave_for("main"),
    }
    for text, client in clients.items():
        with pytest.raises((TypeError, ValueError), match=text):
            Locks(client)


async def test_unix_socket(flavour: Flavour, start: Start) -> None:
    with tempfile.TemporaryDirectory() as folder:  # The path of a socket must be short.
        server = start(f"unixsocket {folder}/s")
        locks = flavour.locks(flavour.redis.Redis(unix_socket_path=f"{folder}/s"))
        with pytest.raises(LockLost):
            await work_until_lost(locks, lambda: server.call("DEL", "k"), ttl=LONG)


async def test_tls(flavour: Flavour, start: Start, run: Run, tmp_path: Path) -> None:
    make = f"openssl req -x509 -newkey ed25519 -nodes -keyout key -out crt -subj /CN=t -addext subjectAltName=IP:{HOST}"
    subprocess.run(make.split(), cwd=tmp_path, check=True, capture_output=True)
    files = f"tls-cert-file {tmp_path}/crt", f"tls-key-file {tmp_path}/key", "tls-auth-clients no"
    server, port = start_with_port(start, "tls-port", *files)
    with pytest.raises(redis.ConnectionError, match="CERTIFICATE"):
        await token_of(flavour.connect(port, ssl=True), "k")
    locks = flavour.connect(port, ssl=True, ssl_ca_certs=f"{tmp_path}/crt")
    with pytest.raises(LockLost):
        await work_until_lost(locks, lambda: server.call("DEL", "k"), ttl=LONG)
    client = f"{flavour.redis.__name__}.from_url('rediss://{HOST}:{port}?ssl_ca_certs={tmp_path}/crt')"
    assert run(f"redislock.Locks({client}).acquire('k', ttl=600); signal.raise_signal(15)").wait() == -15
    await until("the signal frees the lock", lambda: server.call("DBSIZE") == 0)


@pytest.mark.skipif(not RELEASED.exists(), reason="scripts/released builds the module")
@pytest.mark.parametrize("wait", [0, None])
async def test_released_module(start: Start, wait: float | None) -> None:
    server = start(f"loadmodule {RELEASED}", module=False)
    with Locks(server.client).lock("k", ttl=3, wait=wait):
        await until("extended", lambda: (hold := holder(server))["held-ms"] + hold["ttl-ms"] > 3500)


async def test_cluster(start: Start, run: Run) -> None:
    settings = "cluster-enabled yes", "cluster-require-full-coverage no"
    members = [start_with_port(start, "cluster-port", *settings) for _ in range(3)]
    low, high, replica = servers = [server for server, _ in members]
    low.call("CLUSTER", "ADDSLOTSRANGE", 0, 8191)  # has the key b
    high.call("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)  # has the key a
    for server, (other, bus) in zip(servers, members[1:] + members[:1], strict=True):
        server.call("CLUSTER", "MEET", HOST, other.port, bus)
    await until("all know the slots", lambda: all(len(server.call("CLUSTER", "SLOTS")) == 2 for server in servers))
    replica.call("CLUSTER", "REPLICATE", high.call("CLUSTER", "MYID"))
    await until("it is up", lambda: all("state:ok" in server.call("CLUSTER", "INFO") for server in servers))

    flavours = Flavour("threads"), Flavour("asyncio")
    both = [flavour.locks(flavour.redis.RedisCluster(host=HOST, port=low.port)) for flavour in flavours]
    for locks in both:
        assert len(set(await asyncio.gather(*(token_of(locks, "b") for _ in range(5))))) == 5
        async with locks.lock("{a}1", "{a}2") as hold:
            assert await hold.guard("DEL", "{a}data") == 0
        with pytest.raises(redis.exceptions.ClusterCrossSlotError):
            await token_of(locks, "a", "b")
        with pytest.raises(LockLost):
            await work_until_lost(locks, lambda: high.call("DEL", "a"), "a", ttl=LONG)
    with redis.RedisCluster(HOST, low.port).lock("a", timeout=LONG, lock_class=Lock) as lock:
        assert lock.extend(1)
    program = f"""
        locks = redislock.Locks(redis.RedisCluster("{HOST}", {low.port}), ttl=600)
        locks.acquire("a"), locks.acquire("b")
        """
    assert run(program).wait() == 0
    await until("the exit frees the locks", lambda: low.call("DBSIZE") == high.call("DBSIZE") == 0)

    hold = await both[0].acquire("a", ttl=LONG)
    waiters = asyncio.gather(*(token_of(locks, "a") for locks in both))
    await until("they wait", lambda: high.waiters("a") == 2)
    offset = high.client.info()["master_repl_offset"]
    await until("the replica is linked", lambda: replica.client.info()["master_link_status"] == "up")
    await until("the replica has the lock", lambda: replica.client.info()["slave_repl_offset"] >= offset)
    high.kill()
    replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
    await until("they wait at the new master", lambda: replica.client.info("redislock")["redislock_queued"] == 2)
    await hold.release()
    assert min(await waiters) > hold.token


def test_unused_client_leaves_nothing(run: Run, server: Server) -> None:
    process = run("""
        import gc
        locks.acquire("k", ttl=3).release()
        del locks
        while threading.active_count() > 1:
            time.sleep(0.01)
        gc.collect()
        print("idle")
        input()
        """)
    process.read("idle")
    eventually("its connections close", lambda: server.client.info()["connected_clients"] == 1)
