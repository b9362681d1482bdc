"""Lets one test run with Locks and with AsyncLocks, and breaks networks."""

import asyncio
import random
import socket
import threading
from collections.abc import AsyncGenerator, Callable
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import pytest
import redis
import redis.asyncio
from processes import Process
from servers import PATIENCE_S, Server, eventually

from redislock import AsyncLocks, Hold, Locks

Start = Callable[..., Server]
Run = Callable[[str], Process]
HOST = "127.0.0.1"
LONG = 600  # a lease that is never extended during a test


async def in_thread(job: Callable[..., Any], *arguments: Any) -> Any:
    """Unlike asyncio.to_thread, it has no limit of threads, and a failed test does not wait for them."""
    result: Future[Any] = Future()
    result.set_running_or_notify_cancel()

    def work() -> None:
        try:
            result.set_result(job(*arguments))
        except BaseException as error:
            result.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    return await asyncio.wrap_future(result)


async def until(what: str, condition: Callable[[], object]) -> None:
    await in_thread(eventually, what, condition)


async def token_of(locks: Any, *keys: str, **options: Any) -> int:
    async with locks.lock(*keys, **options) as hold:
        return int(hold.token)


async def work_until_lost(locks: Any, fault: Callable[[], object], key: str = "k", **options: Any) -> None:
    async with locks.lock(key, **options) as hold:
        await asyncio.sleep(0.1)  # A new subscription checks all locks, which would hide a missing message.
        fault()
        if not await hold.wait_lost(PATIENCE_S):
            pytest.fail("the work was not stopped")  # LockLost would replace an AssertionError.


def holder(server: Server, key: str = "k") -> Any:
    return server.call("LOCK.INFO", key)["held-by"][0]


def free_port() -> int:
    for port in random.sample(range(2000, 4000), 100):
        with suppress(OSError), socket.create_server((HOST, port)):
            return port
    raise AssertionError("no free port")


class ThreadHold:
    def __init__(self, hold: Hold) -> None:
        self.token, self.check = hold.token, hold.check
        self.guard = partial(in_thread, hold.guard)
        self.wait_lost = partial(in_thread, hold.wait_lost)
        self.release = partial(in_thread, hold.release)


class ThreadLocks:
    """Gives Locks the methods of AsyncLocks."""

    def __init__(self, locks: Locks) -> None:
        self.locks = locks

    async def acquire(self, *keys: str, **options: Any) -> ThreadHold:
        return ThreadHold(await in_thread(partial(self.locks.acquire, *keys, **options)))

    @asynccontextmanager
    async def lock(self, *keys: str, **options: Any) -> AsyncGenerator[ThreadHold]:
        block = self.locks.lock(*keys, **options)
        hold = await in_thread(block.__enter__)
        try:
            yield ThreadHold(hold)
        except BaseException as error:
            await in_thread(block.__exit__, type(error), error, error.__traceback__)
            raise
        await in_thread(block.__exit__, None, None, None)


class Flavour:
    def __init__(self, name: str) -> None:
        self.redis: Any = redis.asyncio if name == "asyncio" else redis

    def locks(self, client: Any) -> Any:
        return ThreadLocks(Locks(client)) if self.redis is redis else AsyncLocks(client)

    def connect(self, port: int, **settings: Any) -> Any:
        return self.locks(self.redis.Redis(host=HOST, port=port, **settings))


class Proxy:
    """Forwards to a server. If `dead`, it drops everything. It loses the reply to the next `lose_reply_to`."""

    def __init__(self, target: int) -> None:
        self.target, self.dead, self.lose_reply_to = target, False, b""
        self.sockets = [socket.create_server((HOST, 0))]
        self.port = self.sockets[0].getsockname()[1]
        self.doomed: set[socket.socket] = set()
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                pair = [self.sockets[0].accept()[0], socket.create_connection((HOST, self.target))]
                self.sockets += pair
                for ends in pair, pair[::-1]:
                    threading.Thread(target=self._forward, args=ends, daemon=True).start()

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while (data := source.recv(65536)) and source not in self.doomed:
                if self.lose_reply_to and self.lose_reply_to in data:
                    self.lose_reply_to = b""
                    self.doomed.add(sink)
                if not self.dead:
                    sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        for end in self.sockets:
            with suppress(OSError), end:
                end.shutdown(socket.SHUT_RDWR)
