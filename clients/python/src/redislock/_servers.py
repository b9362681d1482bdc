"""Sends commands to the masters, each exactly once."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress
from typing import Any, Literal

from ._client import Address, Connector, time_limit
from ._clock import now
from ._errors import code, doubts_master
from ._masters import Cluster, masters_of

CALLER_CONNECTIONS = 8  # for threads that send their own commands
LOOP_CONNECTIONS = 8  # for the tasks of an event loop, to each master, and as many for urgent calls
REDIRECTS = 5
JUST_USED = 0.005  # A connection that has just worked needs no check, which would cost three system calls.
GLANCE = 0.1  # how soon a thread that waits for a socket notices that it should stop

Purpose = Literal["request", "extension"]


class Call:
    """A command and its outcome. It is worth sending or awaiting for `time_left()` more seconds."""

    reply: Any = None
    error: Exception | None = None
    done = False
    urgent = True  # others may wait for it, so it goes before requests that only enter or stay in a queue
    address: Address = ()
    sent_at = 0.0

    def __init__(self, key: bytes, words: Sequence[object], time_left: Callable[[], float]) -> None:
        self.key, self.words, self.time_left = key, words, time_left

    def result(self) -> Any:
        if self.error:
            raise self.error
        return self.reply


class Servers:
    """The connections of a client. A caller uses them itself if it can, which saves two changes of the thread."""

    def __init__(self, connector: Connector) -> None:
        self.connector, self.masters = connector, masters_of(connector)
        self.reached = False  # a server has answered at least once
        self._closed = False
        self._idle: dict[tuple[Address | None, Purpose], list[tuple[Any, float]]] = defaultdict(list)
        self._callers: set[Call] = set()
        self._loops: dict[asyncio.AbstractEventLoop, _LoopPool] = {}

    def try_send(self, call: Call) -> None:
        """Completes the call if a connection is ready. Opening one could take longer than the caller may wait."""
        address = self.masters.known(call.key)
        if address is None or self.connector.is_async or len(self._callers) >= CALLER_CONNECTIONS:
            return
        try:
            self._callers.add(call)
            if connection := self._take(address, "request"):
                call.reply, call.done = self._exchange(connection, address, "request", call), True
        except Exception as error:
            self._record(call, address, error)
        finally:
            self._callers.discard(call)

    async def try_send_async(self, call: Call) -> None:
        """Completes the call in the running loop, if the client is made for that and the master is known."""
        address = self.masters.known(call.key)
        if address is None or not self.connector.is_async or self._closed:
            return
        loop = asyncio.get_running_loop()
        if not (pool := self._loops.get(loop)):
            for other in [other for other in list(self._loops) if other.is_closed()]:
                self._loops.pop(other, None)
            pool = self._loops[loop] = _LoopPool(self.connector, self.masters.doubt)
            await anext(pool.lifetime)
        try:
            call.reply, call.done = await pool.exchange(address, call), True
            self.reached = True
        except Exception as error:
            self._record(call, address, self.connector.silence() if isinstance(error, asyncio.TimeoutError) else error)

    def send(self, call: Call, purpose: Purpose) -> None:
        """Completes the call in a thread of the package. It connects, and follows the redirections of a cluster."""
        for _ in range(REDIRECTS):
            address, asking = None, bool(call.error and code(call.error) == "ASK")
            try:
                address = self._target(call, purpose)
                if not (connection := self._take(address, purpose)):
                    address = self._target(call, purpose)  # A closed connection casts doubt on the master.
                    connection = self.connector.connect(address)
                call.reply, call.error = self._exchange(connection, address, purpose, call, asking), None
                break
            except Exception as error:
                self._record(call, address, error)
                if call.done:
                    break
        call.done = True

    def close(self) -> None:
        """Closes the idle connections. Those in use close after their command."""
        self._closed = True
        for address, _ in list(self._idle):
            self._drop(address)
        for loop, pool in list(self._loops.items()):
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(pool.close_soon)

    def _target(self, call: Call, purpose: Purpose) -> Address:
        if self._closed or call.time_left() <= 0:
            raise self.connector.silence()
        if call.error and isinstance(self.masters, Cluster):
            host, _, port = str(call.error).rpartition(" ")[2].rpartition(":")
            return self.masters.parse(host, int(port), call.address)
        try:
            return self.masters.find(call.key)
        except Exception:
            # As with the client, an open connection serves on while no sentinel answers.
            if (last := self.masters.last(call.key)) and self._idle[last, purpose]:
                self.masters.trust(last)
                return last
            raise

    def _take(self, address: Address, purpose: Purpose) -> Any:
        """Returns an idle connection that the server has not closed, or None."""
        try:
            connection, since = self._idle[address, purpose].pop()
        except IndexError:
            return None
        with suppress(Exception):
            if now() < since + JUST_USED or not connection.can_read(0):
                return connection
        connection.disconnect()
        self.masters.doubt(address)
        return self._take(address, purpose)

    def _exchange(self, connection: Any, address: Address, purpose: Purpose, call: Call, asking: bool = False) -> Any:
        reusable = False
        try:
            if asking:
                connection.send_command("ASKING")
                self._read(connection, call)
            if call.time_left() <= 0:
                reusable = not asking
                raise self.connector.silence()
            call.address, call.sent_at = address, now()
            connection.send_command(*call.words)
            reply = self._read(connection, call)
            self.reached = reusable = True
            return reply
        except Exception as error:
            reusable = reusable or _leaves_connection(error)
            if not reusable and (call.time_left() > 0 or purpose == "extension"):
                self._drop(address)  # The idle connections are probably dead too, and each would cost a timeout.
            raise
        finally:
            if reusable and not self._closed:
                self._idle[address, purpose].append((connection, now()))
            else:
                connection.disconnect()

    def _read(self, connection: Any, call: Call) -> Any:
        end = now() + self.connector.timeout
        while not connection.can_read(max(0.001, min(GLANCE, call.time_left()))):
            if call.time_left() <= 0 or now() >= end or self._closed:
                raise self.connector.silence()
        return connection.read_response()

    def _record(self, call: Call, address: Address | None, error: Exception) -> None:
        self.reached |= bool(code(error))
        call.error, call.done = error, not (self.connector.is_cluster and code(error) in ("MOVED", "ASK"))
        if address is not None and doubts_master(error):
            self.masters.doubt(address)

    def _drop(self, address: Address | None) -> None:
        for idle in self._idle[address, "request"], self._idle[address, "extension"]:
            with suppress(IndexError):
                while True:
                    idle.pop()[0].disconnect()


def _leaves_connection(error: Exception) -> bool:
    """After READONLY, the name of a single server may stand for another host."""
    return code(error) not in ("", "LOADING", "READONLY", "UNBLOCKED")


class _LoopPool:
    """The connections of one event loop."""

    def __init__(self, connector: Connector, doubt: Callable[[Address], None]) -> None:
        self._connector, self._doubt = connector, doubt
        self._idle: dict[Address, list[Any]] = defaultdict(list)
        self._turns: dict[object, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(LOOP_CONNECTIONS))
        self._open: set[Any] = set()
        self._closing: asyncio.Future[None] | None = None
        self.lifetime = self._live()

    async def _live(self) -> AsyncGenerator[None]:
        """A loop closes its generators when it shuts down, and has no other way to tell of that."""
        try:
            yield
        finally:
            await self._close(*self._open)

    def close_soon(self) -> None:
        self._closing = asyncio.ensure_future(self._close(*self._open))

    async def exchange(self, address: Address, call: Call) -> Any:
        turns = self._turns[address, call.urgent]
        if turns.locked():
            async with time_limit(min(call.time_left(), 1e6)):
                await turns.acquire()
        else:
            await turns.acquire()
        connection, reusable = None, False
        try:
            async with time_limit(min(call.time_left(), self._connector.timeout)):
                if call.time_left() <= 0:
                    raise self._connector.silence()
                connection = await self._take(address)
                call.address, call.sent_at = address, now()
                await connection.send_command(*call.words)
                reply = await connection.read_response()
            reusable = True
            return reply
        except Exception as error:
            reusable = _leaves_connection(error)
            if not reusable and call.time_left() > 0:
                await self._close(*self._idle.pop(address, ()))
            raise
        finally:
            turns.release()
            if connection and reusable:
                self._idle[address].append(connection)
            elif connection:
                await self._close(connection)

    async def _take(self, address: Address) -> Any:
        while self._idle[address]:
            connection = self._idle[address].pop()
            with suppress(Exception):
                if not await (getattr(connection, "can_read", None) or connection.can_read_destructive)():
                    return connection
            self._doubt(address)
            await self._close(connection)
        self._open.add(connection := await self._connector.connect_async(address))
        return connection

    async def _close(self, *connections: Any) -> None:
        for connection in connections:
            self._open.discard(connection)
            await connection.disconnect(nowait=True)
