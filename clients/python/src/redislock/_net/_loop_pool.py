"""The connections of one event loop to one master."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextlib import suppress

from .._errors import keeps_connection
from .._system._clock import LONG_AGO, now
from ._call import GLANCE, Call, nap
from ._client import MAX_SILENCE, SHORT_TIMEOUT, Address, Connector
from ._connection import MAX_ASIDE, Connection
from ._health import BACK_OFF, Health
from ._loop_turns import MAX_TURNS, NoConnection

MAX_LOOP_CONNECTIONS = 2 * MAX_TURNS


class LoopPool:
    """Does for the tasks of one loop what SyncPool does for threads. Only that loop may call the methods.

    A connection is unused, aside, or taken by one task. A cancellation can arrive at each `await`.
    """

    def __init__(self, connector: Connector, address: Address, health: Health, invalidate: Callable[[], None]) -> None:
        self._connector = connector
        self._address = address
        self._health = health
        self._invalidate = invalidate
        self.unused: list[Connection] = []
        self.connections: set[Connection] = set()  # all that are open
        self.aside: dict[Connection, asyncio.Task[None]] = {}  # The task reads the replies that the connection owes.
        self._openings: set[asyncio.Task[None]] = set()
        self.batches: set[asyncio.Task[None]] = set()  # the tasks that send them
        self._tasks: set[asyncio.Task[None]] = set()
        self._refused_at = LONG_AGO  # when an opening has failed
        self._changed = asyncio.Event()  # a connection is free, or an opening has failed
        self.lifetime = self._live()

    async def _live(self) -> AsyncGenerator[None]:
        """Detects the shutdown of the loop. The only sign of a shutdown is that the loop closes its generators."""
        try:
            yield
        finally:
            for task in self.batches:  # These come first, because they set their connections aside.
                task.cancel()
            await asyncio.gather(*self.batches, return_exceptions=True)
            for task in [*self._openings, *self.aside.values()]:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await self.close(*self.connections)

    def sweep(self) -> None:
        """Closes the connections that are outdated."""
        outdated = {connection for connection in self.unused if not self._health.allows(connection)}
        outdated |= set(filter(self._health.outdates, self.aside))
        if self._health.closed:
            outdated |= self.connections
            for opening in self._openings:
                opening.cancel()
        if outdated:
            self.unused = [connection for connection in self.unused if connection not in outdated]
            self.start(self.close(*outdated))

    def record_reply(self, connection: Connection, call: Call) -> None:
        connection.used_at = now()
        # The server replies, so a connection that is still silent is dead.
        for other, reading in self.aside.items():
            if other.aside_at < call.sent_at:
                reading.cancel()

    async def take(self, call: Call | None = None) -> Connection | None:
        while self.unused:
            if call and not self.unused[-1].suits(call):
                return None
            connection = self.unused.pop()
            if not self._health.allows(connection):
                await self.close(connection)
            elif self._health.suspects(connection):
                self.set_aside(connection, ping=True)
            elif await self._is_sound(connection):
                return connection
            else:
                self._invalidate()
                await self.close(connection)
        return None

    async def _is_sound(self, connection: Connection) -> bool:
        """An unused connection has nothing to read, unless the server has closed it."""
        try:
            # redis-py 6 and valkey-py 6 have only the second name.
            can_read = getattr(connection.raw, "can_read", None) or connection.raw.can_read_destructive
            return not await can_read()
        except asyncio.CancelledError:
            self.unused.append(connection)
            raise
        except self._connector.errors:
            return False

    def set_aside(self, connection: Connection, *, ping: bool, owed: int = 1) -> None:
        """Keeps a silent connection open. The server may only be slow, and may have no room for another."""
        if len(self.aside) >= MAX_ASIDE:
            oldest_reading = next(iter(self.aside.values()))
            oldest_reading.cancel()
        connection.aside_at = now()
        self.aside[connection] = self.start(self._read_late_replies(connection, owed, ping=ping))

    async def _read_late_replies(self, connection: Connection, owed: int, *, ping: bool) -> None:
        try:
            with suppress(Exception):  # The connection has failed.
                if ping:
                    await connection.raw.send_command("PING")
                while owed:
                    await await_outcome(connection.raw.read_response())
                    owed -= 1
        finally:
            del self.aside[connection]
            connection.used_at = now()
            if not owed:
                await self._adopt(connection)
            else:
                await self.close(connection)

    async def open(self, call: Call) -> Connection:
        """Waits briefly for a new or free connection. Then the threads get the call: they may have an open one."""
        begun_at = now()
        count = len(self.connections) - len(self.aside) + len(self._openings)
        if count < MAX_LOOP_CONNECTIONS and begun_at >= self._refused_at + BACK_OFF:
            opening = self.start(self._connect())
            self._openings.add(opening)
            opening.add_done_callback(self._openings.discard)
        while True:
            is_busy = len(self.connections) > len(self.unused) + len(self.aside)  # One is about to become free.
            patience = SHORT_TIMEOUT if is_busy else GLANCE
            left = min(begun_at + patience - now(), nap(call.time_left()))
            if left <= 0 or not (is_busy or self._openings):
                raise NoConnection
            self._changed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(left):
                    await self._changed.wait()
            connection = await self.take(call)
            if connection:
                return connection

    async def _connect(self) -> None:
        begun_at = now()
        try:
            connection = Connection(await self._connector.connect_async(self._address))
        except Exception:  # The threads meet the same error, and report it.
            self._refused_at = now()
            self._changed.set()
            return
        self.connections.add(connection)
        if self.unused and self.unused[0].is_idle:  # Else they would pile up.
            await self.close(self.unused.pop(0))
        if begun_at <= self._health.deposed_at:
            await self.close(connection)
        elif now() >= begun_at + MAX_SILENCE:
            await self._adopt(connection)
        else:
            await self.put_back(connection)

    async def _adopt(self, connection: Connection) -> None:
        """Keeps a late connection only if no other is ready. Otherwise each pause of the server would add some."""
        is_spare = now() >= connection.aside_at or len(self.connections) > MAX_LOOP_CONNECTIONS
        if is_spare and any(map(self._health.trusts, self.unused)):
            await self.close(connection)
        else:
            await self.put_back(connection)

    def start(self, job: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(job)
        self._tasks.add(task)  # The loop has only a weak reference.
        task.add_done_callback(self._tasks.discard)
        return task

    async def put_back(self, connection: Connection) -> None:
        if self._health.allows(connection):
            self.unused.append(connection)
            self._changed.set()
        else:
            await self.close(connection)

    async def close(self, *connections: Connection) -> None:
        for connection in connections:
            self.connections.discard(connection)
            await connection.raw.disconnect(nowait=True)


async def await_outcome(reading: Awaitable[object]) -> object:
    """Returns the reply, also if it is an error. Raises only if the connection has failed."""
    try:
        return await reading
    except Exception as error:
        if keeps_connection(error):
            return error
        raise
