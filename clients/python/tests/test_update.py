"""What `update` adds in Python. clients/conformance has its outcomes and its round trips."""

import asyncio
import logging
import socket
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager, closing, suppress
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import redis.asyncio
import valkey.asyncio
from conftest import LONG, Run
from proxy import Refusals
from replies import SENTENCES
from servers import Server, eventually
from setups import HOST, Single

from redislock import (
    AsyncLocks,
    AsyncMemoryLocks,
    Halted,
    LockLost,
    Locks,
    LockTaken,
    MemoryLocks,
    NestedLock,
    Unconfirmed,
)

READS = [("GET", "n")]
KINDS: dict[str, tuple[Any, Any]] = {
    "threads": (Locks, redis.Redis),
    "asyncio": (AsyncLocks, redis.asyncio.Redis),
    "threads with an async client": (Locks, valkey.asyncio.Valkey),
}
each_kind = pytest.mark.parametrize("kind", KINDS)
both_kinds = pytest.mark.parametrize("kind", ["threads", "asyncio"])


def increment(replies: list[Any]) -> list[tuple[str, str, int]]:
    return [("SET", "n", int(replies[0] or 0) + 1)]


class Log(list[str]):
    """A rewrite that records the module's commands. A guard counts as OWNER or as GUARD."""

    def __call__(self, words: list[bytes]) -> list[bytes]:
        if words[0].startswith(b"LOCK.") and words[0] != b"LOCK.EXTEND":
            self.append("OWNER" if words[2] == b"OWNER" else "BLOCK" if b"BLOCK" in words else words[0][5:].decode())
        return words


@asynccontextmanager
async def updater(kind: str, port: int, **settings: Any) -> AsyncGenerator[Any]:
    """Yields an awaitable `update` for the key k. At the end, no request may be left."""
    locks_class, client_class = KINDS[kind]
    locks = locks_class(client_class(host=HOST, port=port, **settings), ttl=LONG)

    async def settle(method: Any, *arguments: Any, **options: Any) -> Any:
        if locks_class is Locks:
            return await asyncio.to_thread(method, *arguments, **options)
        return await method(*arguments, **options)

    try:
        yield lambda *arguments, **options: settle(locks.update, "k", *arguments, **options)
        await until("all requests end", lambda: not locks._runtime().requests)
    finally:
        await settle(locks.close)


async def until(what: str, condition: Callable[[], object]) -> None:
    await asyncio.to_thread(eventually, what, condition)


@each_kind
async def test_a_job_needs_no_guard_and_no_release(setup: Single, kind: str) -> None:
    proxy = setup.proxy()
    proxy.rewrite = log = Log()
    setup.server.call("HSET", "h", "f", "STALE")
    function = Mock(return_value=[("INCR", "n"), ("GET", "n")])
    async with updater(kind, proxy.port, decode_responses=True) as update:
        assert await update([("GET", "n"), ["hgetall", "h"]], function, replicas=0) == [1, "1"]
    function.assert_called_once_with([None, ["f", "STALE"]])
    assert log == ["ACQUIRE", "OWNER", "OWNER", "COMMIT"]
    assert not setup.server.call("EXISTS", "k")


@each_kind
async def test_a_blocked_waiter_gets_the_data_with_the_grant(setup: Single, kind: str) -> None:
    server, proxy = setup.server, setup.proxy()
    proxy.rewrite = log = Log()
    server.call("LOCK.ACQUIRE", "k", "first", 600_000)
    server.call("LOCK.ACQUIRE", "k", "second", 600_000, "QUEUE", 60_000)
    async with updater(kind, proxy.port) as update:
        with pytest.raises(LockTaken):
            await update(READS, increment, wait=0)
        job = asyncio.ensure_future(update(READS, increment))
        await until("it listens", lambda: server.call("PUBSUB", "CHANNELS") and log.count("ACQUIRE") > 2)
        server.call("LOCK.RELEASE", "k", "first")
        await until("it blocks", lambda: "BLOCK" in log)
        server.call("SET", "n", 41)
        server.call("LOCK.RELEASE", "k", "second")
        assert await job == [b"OK"]
    assert server.call("GET", "n") == "42"
    assert log[log.index("BLOCK") + 1] == "OWNER"
    assert "GUARD" not in log


@each_kind
async def test_callers_of_a_busy_key_count_exactly(server: Server, kind: str) -> None:
    async with updater(kind, server.port) as update:
        await asyncio.gather(*(update(READS, increment) for _ in range(100)))
    assert server.call("GET", "n") == "100"


@both_kinds
async def test_the_other_endings_leave_no_lock(setup: Single, kind: str) -> None:
    server, proxy = setup.server, setup.proxy()
    proxy.rewrite = log = Log()
    server.call("RPUSH", "list", "item")
    async with updater(kind, proxy.port) as update:
        assert await update([], lambda _: []) == []
        assert log == ["ACQUIRE", "RELEASE"]
        for reads, function, error, last in [
            (READS, Mock(side_effect=KeyError), KeyError, "RELEASE"),
            (READS, lambda _: None, TypeError, "RELEASE"),
            (READS, lambda _: [("SET", "n", None)], redis.DataError, "RELEASE"),
            (READS, lambda _: [("INCR", "list"), ("INCR", "n")], Halted, "COMMIT"),
            ([("GET", "list")], increment, redis.ResponseError, "RELEASE"),
        ]:
            with pytest.raises(error):
                await update(reads, function)
            assert log[-1] == last
            assert not server.call("EXISTS", "k", "n")


@both_kinds
@pytest.mark.parametrize("writes", [[], [("INCR", "n")]])
async def test_a_loss_before_the_commit(server: Server, kind: str, writes: list[Any]) -> None:
    def lose(_: object) -> list[Any]:
        server.call("DEL", "k")
        return writes

    async with updater(kind, server.port) as update:
        with pytest.raises(LockLost):
            await update(READS, lose)
    assert not server.call("EXISTS", "n")


@both_kinds
async def test_only_the_reply_to_the_commit_decides(setup: Single, kind: str, caplog: pytest.LogCaptureFixture) -> None:
    """An extension gets 0 while the reply is late."""
    proxy = setup.proxy()
    proxy.slow_after, proxy.delay_s = rb"LOCK\.COMMIT", 0.8
    with caplog.at_level(logging.WARNING, "redislock"):
        async with updater(kind, proxy.port) as update:
            assert await update(READS, increment, ttl=1) == [b"OK"]
    assert any(link.has_sent(rb"LOCK\.EXTEND") for link in proxy.links)
    assert not caplog.records


@both_kinds
async def test_a_commit_without_a_good_reply_is_followed_by_a_release(setup: Single, kind: str) -> None:
    server, proxy = setup.server, setup.proxy()
    proxy.rewrite = refusals = Refusals(b"LOCK.COMMIT")
    function = Mock(side_effect=increment)
    async with updater(kind, proxy.port) as update:
        refusals.begin(SENTENCES["NOREPLICAS"], 1)
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            await update(READS, function)
        refusals.begin(SENTENCES["UNBLOCKED"], 1)
        with pytest.raises(Unconfirmed):
            await update(READS, function, wait=5)
        refusals.begin(SENTENCES["TRYAGAIN"], 1)
        assert await update(READS, function, wait=5) == [b"OK"]
        proxy.lose_replies(rb"LOCK\.COMMIT", 1)
        with pytest.raises(Unconfirmed):
            await update(READS, function)
    assert function.call_count == 4
    assert server.call("GET", "n") == "2"


async def test_at_least_keeps_the_lock(server: Server) -> None:
    async with updater("threads", server.port) as update:
        assert await update(READS, increment, at_least=60) == [b"OK"]
        with pytest.raises(LockTaken):
            await update(READS, increment, wait=0)


@each_kind
async def test_a_read_that_breaks_its_connection_is_not_carried_again(setup: Single, kind: str) -> None:
    """The library closes a connection whose reply it cannot decode."""
    proxy = setup.proxy()
    proxy.rewrite = log = Log()
    setup.server.call("SETBIT", "binary", 0, 1)
    async with updater(kind, proxy.port, decode_responses=True) as update:
        with pytest.raises(UnicodeDecodeError):
            await update([("GET", "binary"), *READS], Mock(), wait=0)
        assert log == ["ACQUIRE", "OWNER", "OWNER", "ACQUIRE", "GUARD", "RELEASE"]
        assert await update(READS, increment, wait=0) == ["OK"]


@both_kinds
async def test_a_request_without_a_reply_is_barred_by_a_release(setup: Single, kind: str) -> None:
    proxy = setup.proxy()
    proxy.rewrite = log = Log()
    async with updater(kind, proxy.port) as update:
        await update([], lambda _: [])
        log.clear()
        proxy.lose_replies(rb"OWNER", 1)
        assert await update(READS, increment) == [b"OK"]
    assert log[-4:] == ["ACQUIRE", "GUARD", "COMMIT", "RELEASE"]
    assert any(link.has_sent(rb"CANCEL") for link in proxy.links)


@both_kinds
async def test_a_slow_read_does_not_use_up_the_lease(setup: Single, kind: str) -> None:
    proxy = setup.proxy()
    log = Log()

    def delay(words: list[bytes]) -> list[bytes]:
        time.sleep(0.7 if b"OWNER" in words else 0)
        return log(words)

    proxy.rewrite = delay
    async with updater(kind, proxy.port) as update:
        assert await update(READS, increment, ttl=1.5) == [b"OK"]
    assert log == ["ACQUIRE", "OWNER", "ACQUIRE", "GUARD", "COMMIT"]


async def test_a_cancelled_request_leaves_no_reply_to_a_later_call(setup: Single) -> None:
    proxy = setup.proxy()
    log = Log()

    def delay(words: list[bytes]) -> list[bytes]:
        time.sleep(0.1 if b"late" in words else 0)
        return log(words)

    proxy.rewrite = delay
    async with updater("asyncio", proxy.port) as update:
        await update(READS, increment)
        with suppress(TimeoutError):
            await asyncio.wait_for(update([("STRLEN", "late")] * 3, increment), 0.05)
        await asyncio.sleep(0.1)
        for _ in range(10):
            await asyncio.gather(*(update(READS, increment) for _ in range(3)))
    assert setup.server.call("GET", "n") == "31"
    assert "GUARD" not in log


def test_an_interrupted_request_leaves_no_reply_to_a_later_call(run: Run) -> None:
    program = run("""
        class Stop(Exception):
            pass
        def stop(*_):
            raise Stop
        signal.signal(signal.SIGUSR1, stop)
        locks.update("k", [], lambda _: [("SET", "n", 1)])
        client.client_pause(400)
        threading.Timer(0.2, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1]).start()
        try:
            locks.update("k", [("STRLEN", "n")] * 3, lambda _: [])
        except Stop:
            print("stopped")
        print("read", locks.update("k", [("GET", "n")], lambda replies: [("APPEND", "n", replies[0])], wait=5))
        """)
    program.read("stopped")
    program.read("read [2]")


def test_an_interruption_that_drops_a_part_of_the_replies(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """A signal handler can raise just after `recv`. The rest of a long reply then looks like many replies."""
    server.call("RPUSH", "list", *["item"] * 1000)
    receive = socket.socket.recv

    def interrupt(self: socket.socket, size: int, flags: int = 0) -> bytes:
        start = receive(self, size, socket.MSG_PEEK).find(b"$4\r\nitem")
        if start < 0:
            return receive(self, size, flags)
        monkeypatch.setattr(socket.socket, "recv", receive)
        receive(self, start)
        raise KeyboardInterrupt

    with closing(Locks(redis.Redis(HOST, server.port), ttl=LONG)) as locks:
        locks.update("k", READS, increment)
        monkeypatch.setattr(socket.socket, "recv", interrupt)
        with pytest.raises(KeyboardInterrupt):
            locks.update("k", [("LRANGE", "list", 0, -1)], increment)
        server.call("LOCK.ACQUIRE", "taken", "other", 600_000)
        with pytest.raises(LockTaken):
            locks.acquire("taken", wait=0)
    assert not server.call("EXISTS", "k")


@pytest.mark.parametrize(
    ("reads", "error"),
    [
        (("GET", "n"), TypeError),
        ([()], TypeError),
        (iter(READS), TypeError),
        ([("INCR", "n")], ValueError),
        ([("GET", None)], redis.DataError),
    ],
)
def test_bad_reads_send_nothing(setup: Single, reads: Any, error: type[Exception]) -> None:
    proxy = setup.proxy()
    with closing(Locks(redis.Redis(HOST, proxy.port))) as locks, pytest.raises(error):
        locks.update("k", reads, increment)
    assert not proxy.accepted


def test_in_memory() -> None:
    locks = MemoryLocks(guard_reply=Mock(side_effect=[b"1", b"OK", redis.ResponseError("WRONGTYPE")]), wait=0)
    assert locks.update("k", READS, increment, replicas=1) == [b"OK"]
    with pytest.raises(Halted):
        locks.update("k", [], lambda _: [("INCR", "list"), ("INCR", "n")])
    with pytest.raises(NestedLock):
        locks.update("k", [], lambda _: locks.update("k", [], lambda _: []))
    with pytest.raises(TypeError, match="AsyncLocks"):
        locks.update("k", [], AsyncMock())
    assert locks.writes == [["GET", "n"], ["SET", "n", "2"], ["INCR", "list"]]
    assert not locks.lose("k")


@pytest.mark.parametrize("at_least", [0, 60])
def test_a_loss_during_the_commit_does_not_hide_its_success(at_least: int) -> None:
    locks: MemoryLocks = MemoryLocks(guard_reply=lambda _: locks.lose("k"))
    assert locks.update("k", [], lambda _: [("INCR", "n")], at_least=at_least) == [True]


async def test_an_async_function() -> None:
    async def write(_: object) -> list[Any]:
        await asyncio.sleep(0)
        return [("INCR", "n")]

    async def lose(_: object) -> list[Any]:
        locks.lose("k")
        await asyncio.sleep(LONG)
        return [("INCR", "lost")]

    locks = AsyncMemoryLocks(wait=0)
    assert await locks.update("k", [], write) == [b"OK"]
    with pytest.raises(LockLost):
        await locks.update("k", [], lose)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(locks.update("k", [], lambda _: asyncio.sleep(LONG, [])), 0.01)
    assert locks.writes == [["INCR", "n"]]
    assert not locks.lose("k")
