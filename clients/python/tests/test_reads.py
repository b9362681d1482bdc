"""The replies of guarded reads arrive whole."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest
import redis.asyncio
import valkey.asyncio
from conftest import LONG
from servers import Server
from setups import HOST, Single

from redislock import AsyncLocks, LockLost, Locks

Guard = Callable[..., Awaitable[Any]]

BINARY = b"\xff\x00\r\n\xc3"
LARGE = b"0123456789\r\n" * 100_000
DECOYS = [b"message", b"-STALE the token is not live", b"MOVED 1 127.0.0.1:1"]
WRITES: list[tuple[Any, ...]] = [
    ("MSET", "{k}empty", "", "{k}binary", BINARY, "{k}large", LARGE, "{k}stale", "STALE 1"),
    ("HSET", "{k}hash", BINARY, ""),
    ("SADD", "{k}set", BINARY),
    ("ZADD", "{k}scores", 1.5, "a"),
    ("RPUSH", "{k}decoys", *DECOYS),
    ("XADD", "{k}stream", "1-1", "field", BINARY),
    ("BITFIELD", "{k}bits", "SET", "i64", 0, 2**63 - 1),
]
REPLIES = {
    "GET {k}missing": None,
    "EXISTS {k}missing": 0,
    "HGETALL {k}missing": [],
    "GET {k}empty": b"",
    "GET {k}binary": BINARY,
    "GET {k}large": LARGE,
    "GET {k}stale": b"STALE 1",
    "LRANGE {k}decoys 0 -1": DECOYS,
    "MGET {k}missing {k}binary": [None, BINARY],
    "HGETALL {k}hash": [BINARY, b""],
    "SMEMBERS {k}set": [BINARY],
    "ZSCORE {k}scores a": b"1.5",
    "XRANGE {k}stream - +": [[b"1-1", [b"field", BINARY]]],
    "BITFIELD_RO {k}bits GET i64 0": [2**63 - 1],
}


def as_text(reply: object) -> object:
    if isinstance(reply, list):
        return [as_text(item) for item in reply]
    return reply.decode(errors="surrogateescape") if isinstance(reply, bytes) else reply


async def with_both_kinds(client: Any, test: Callable[[Guard], Awaitable[None]]) -> None:
    locks = Locks(client, ttl=LONG, wait=60)
    with locks.lock("k") as hold:
        await test(lambda *words: asyncio.to_thread(hold.guard, *words))
    locks.close()
    async_locks = AsyncLocks(client, ttl=LONG, wait=60)
    async with async_locks.lock("k") as async_hold:
        await test(async_hold.guard)
    await async_locks.close()


@pytest.mark.parametrize("setup", ["single", "cluster"], indirect=True)
async def test_replies_arrive_whole(setup: Single) -> None:
    async def read(convert: Callable[[object], object], guard: Guard) -> None:
        for command, reply in REPLIES.items():
            assert await guard(*command.split()) == convert(reply), command
        info = await guard("XINFO", "STREAM", "{k}stream", "FULL")
        assert info[info.index(convert(b"entries")) + 1] == convert(REPLIES["XRANGE {k}stream - +"])

    for write in WRITES:
        setup.server.call(*write)
    classes: list[Any] = [redis.Redis, redis.asyncio.Redis, valkey.Valkey, valkey.asyncio.Valkey]
    if setup.name == "cluster":
        classes = [redis.RedisCluster, redis.asyncio.RedisCluster]
    for client_class in classes:
        for protocol in 2, 3:
            make_client = partial(client_class, host=HOST, port=setup.ports[0], protocol=protocol)
            await with_both_kinds(make_client(), partial(read, lambda reply: reply))
            decoding = make_client(decode_responses=True, encoding_errors="surrogateescape")
            await with_both_kinds(decoding, partial(read, as_text))


@pytest.mark.parametrize("library", [redis, redis.asyncio])
async def test_a_failed_read_spoils_neither_the_lock_nor_the_next_reply(library: Any, server: Server) -> None:
    async def read(guard: Guard) -> None:
        with pytest.raises(UnicodeDecodeError):
            await guard("MGET", "binary", "text")
        with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
            await guard("HGETALL", "text")
        assert await guard("STRLEN", "text") == 5

    server.call("MSET", "binary", BINARY, "text", "alice")
    await with_both_kinds(library.Redis(host=HOST, port=server.port, decode_responses=True), read)


async def test_a_read_finds_an_unheard_loss(server: Server) -> None:
    server.call("ACL", "SETUSER", "deaf", "on", "nopass", "~*", "+@all", "-subscribe", "-ssubscribe")
    client = redis.asyncio.Redis(host=HOST, port=server.port, username="deaf", password="any")
    locks = AsyncLocks(client, ttl=LONG)
    hold = await locks.acquire("k")
    server.call("DEL", "k")
    with pytest.raises(LockLost):
        await hold.guard("GET", "missing")
    assert server.call("INFO", "errorstats")["errorstat_STALE"] == {"count": 1}
    await locks.close()
