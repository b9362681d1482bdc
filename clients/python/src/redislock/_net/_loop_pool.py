"""The connections of one event loop to one master."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from .._errors import is_timeout, keeps_connection
from .._system._clock import LONG_AGO, now
from ._call import GLANCE, Call, nap
from ._client import HAS_ASYNCIO_TIMEOUT, REPLY_TIMEOUT, SHORT_TIMEOUT, Address, Connector, Reading, time_limit
from ._connection import MOST_ASIDE, Connection
from ._health import TROUBLE_PAUSE, Health
from ._loop_turns import TURN, TURNS, Alarm, NoConnection, Turns, Waiter

LOOP_CONNECTIONS = 2 * TURNS


class LoopPool:
    """Does for the tasks of one loop what Master does for threads. Only that loop may call the methods.

    A connection is unused, aside, or taken by one task. A cancellation can arrive at each `await`.
    """

    def __init__(self, connector: Connector, address: Address, health: Health, invalidate: Callable[[], None]) -> None:
        self._connector = connector
        self._address = address
        self._health = health
        self._invalidate = invalidate
        self.unused: list[Connection] = []
        self.connections: set[Connection] = set()  # all that are open
        # Urgent calls have their own turns, so that they never queue behind the others.
        self._turns = {urgent: Turns() for urgent in (False, True)}
        self._aside: dict[Connection, asyncio.Task[None]] = {}  # The task reads the replies that the connection owes.
        self._openings: set[asyncio.Task[None]] = set()
        self._batches: set[asyncio.Task[None]] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._refused_at = LONG_AGO  # when an opening has failed
        self._changed = asyncio.Event()  # a connection is free, or an opening has failed
        self.lifetime = self._live()

    async def _live(self) -> AsyncGenerator[None]:
        """Detects the shutdown of the loop. The only sign of a shutdown is that the loop closes its generators."""
        try:
            yield
        finally:
            for task in self._batches:  # These come first, because they set their connections aside.
                task.cancel()
            await asyncio.gather(*self._batches, return_exceptions=True)
            for task in [*self._openings, *self._aside.values()]:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await self._close(*self.connections)

    def sweep(self) -> None:
        """Closes the connections that are outdated."""
        outdated = {connection for connection in self.unused if not self._health.allows(connection)}
        outdated |= set(filter(self._health.outdates, self._aside))
        if self._health.closed:
            outdated |= self.connections
            for opening in self._openings:
                opening.cancel()
        if outdated:
            self.unused = [connection for connection in self.unused if connection not in outdated]
            self._start(self._close(*outdated))

    async def send(self, call: Call) -> Any:
        turns = self._turns[call.urgent]
        if not turns.take_free():
            outcome = await turns.wait(call)
            if outcome is not TURN:
                return outcome
        try:
            if call.time_left() <= 0:
                raise self._connector.silence()
            connection = await self._take(call)
            if not connection:
                connection = await self._open(call)
            reply = await self._exchange(connection, call)
        except BaseException:
            turns.pass_on()
            raise
        turns.pace.record(now() - call.sent_at)
        self._continue_turn(turns)
        return reply

    async def lend(self, call: Call) -> Any:
        """Sends the call of a thread, for which the server has refused a connection."""
        connection = await self._take()
        if not connection:
            call.retries = True
            raise self._connector.silence()
        return await self._exchange(connection, call)

    async def _exchange(self, connection: Connection, call: Call) -> Any:
        """Sends the call on a taken connection, and returns its reply."""
        reusable = False  # True only while the connection is known to work, and owes no reply.
        try:
            words = call.begin(self._address)
            if call.time_left() <= 0:
                reusable = True
                raise self._connector.silence()
            reply = await self._ask(connection, call, words)
            reusable = True
            if self._health.voids(connection, call):
                raise self._connector.silence()
            self._record_reply(connection, call)
            return reply
        except (asyncio.TimeoutError, asyncio.CancelledError) as error:
            self._stop_waiting(connection, call, is_silent=isinstance(error, asyncio.TimeoutError))
            raise
        except self._connector.errors as error:
            if keeps_connection(error):
                reusable = True
                self._record_reply(connection, call)
            elif connection.used_at is None and call.repeatable and not is_timeout(error):
                call.retries = True  # Without a handshake, a full server refuses the first command.
                call.repeated = True
            elif not reusable:
                self._health.record_failure(connection, call, is_silent=False)
            raise
        finally:
            if reusable:
                await self._put_back(connection)
            elif connection not in self._aside:
                await self._close(connection)

    async def _ask(self, connection: Connection, call: Call, words: Sequence[object]) -> Any:
        patience = connection.patience(call, self._connector.timeout)
        reading = Reading(connection.raw)
        async with time_limit(None) as limit:
            alarm = _expire(limit, lambda: min(call.time_left(), reading.heard_at + patience - now()))
            try:
                await self._connector.send_async(connection.raw, words)
                if call.repeatable:  # Only a guarded command can have a long reply.
                    return await connection.raw.read_response(disconnect_on_error=False)
                return await reading
            finally:
                alarm.cancel()

    def _continue_turn(self, turns: Turns) -> None:
        """Uses the turn for a batch, or passes it on. A batch has its own task, because any caller can be cancelled."""
        if not turns.has_batch():
            turns.pass_on()
            return
        task = self._start(self._send_batch(turns))
        self._batches.add(task)
        task.add_done_callback(partial(self._end_batch, turns))

    def _end_batch(self, turns: Turns, task: asyncio.Task[None]) -> None:
        self._batches.discard(task)
        if task.cancelled():  # The loop is shutting down.
            turns.pass_on()
        else:
            self._continue_turn(turns)

    async def _send_batch(self, turns: Turns) -> None:
        """Uses only a connection that has just worked. All other cases are left to single calls."""
        connection = await self._take()
        if not connection or not connection.is_proven:
            turns.pace.record_trouble()
            if connection:
                await self._put_back(connection)
            return
        batch: deque[Waiter] = deque()
        for waiter in turns.take_batch():
            if waiter.call.time_left() > 0:
                batch.append(waiter)
            else:
                waiter.fail(self._connector.silence())
        if not batch:
            await self._put_back(connection)
            return
        count, begun_at = len(batch), now()
        failure: Exception = asyncio.TimeoutError()
        try:
            await self._exchange_batch(connection, batch)
            turns.pace.record((now() - begun_at) / count)
        except Exception as error:
            turns.pace.record_trouble()
            if batch:
                batch[0].fail(error)
            if isinstance(error, self._connector.errors):  # Anything else may come from a signal handler.
                failure = self._connector.of_later_calls(error)
        finally:
            for waiter in batch:
                waiter.fail(failure)

    async def _exchange_batch(self, connection: Connection, batch: deque[Waiter]) -> None:
        """Sends the calls in one write. Each call leaves the batch with its reply."""
        try:
            commands = [waiter.call.begin(self._address) for waiter in batch]
            async with time_limit(self._connector.timeout):
                await self._connector.send_async(connection.raw, *commands)
            await self._read_replies(connection, batch)
        except (asyncio.TimeoutError, asyncio.CancelledError) as error:
            is_silent = isinstance(error, asyncio.TimeoutError)
            self._stop_waiting(connection, batch[-1].call, is_silent=is_silent, owed=len(batch))
            raise
        except self._connector.errors:
            self._health.record_failure(connection, batch[0].call, is_silent=False)
            raise
        finally:
            if not batch:
                await self._put_back(connection)
            elif connection not in self._aside:
                await self._close(connection)

    async def _read_replies(self, connection: Connection, batch: deque[Waiter]) -> None:
        """Each reply renews the patience."""
        begun_at = now()
        async with time_limit(None) as limit:
            alarm = _expire(limit, lambda: max(begun_at, connection.heard_at) + self._connector.timeout - now())
            try:
                while batch:
                    await self._read_reply(connection, batch[0])
                    batch.popleft()
            finally:
                alarm.cancel()

    async def _read_reply(self, connection: Connection, waiter: Waiter) -> None:
        """Passes the next reply on, also if it is an error. Raises only if the connection is broken."""
        try:
            reply = await connection.raw.read_response(disconnect_on_error=False)
        except self._connector.errors as error:
            if not keeps_connection(error):
                raise
            waiter.fail(error)
        else:
            if self._health.voids(connection, waiter.call):
                waiter.fail(self._connector.silence())
            else:
                waiter.call.was_in_batch = True
                waiter.succeed(reply)
        self._record_reply(connection, waiter.call)

    def _stop_waiting(self, connection: Connection, call: Call, *, is_silent: bool, owed: int = 1) -> None:
        if is_silent:
            self._health.record_failure(connection, call, is_silent=True)
        if connection.raw.is_connected:  # The library closes it if the command was not sent completely.
            self._set_aside(connection, ping=False, owed=owed)
            connection.aside_at = max(now(), call.sent_at + SHORT_TIMEOUT)  # An earlier reply is not late.

    def _record_reply(self, connection: Connection, call: Call) -> None:
        connection.used_at = now()
        # The server replies, so a connection that is still silent is dead.
        for other, reading in self._aside.items():
            if other.aside_at < call.sent_at:
                reading.cancel()

    async def _take(self, call: Call | None = None) -> Connection | None:
        while self.unused:
            if call and not self.unused[-1].suits(call):
                return None
            connection = self.unused.pop()
            if not self._health.allows(connection):
                await self._close(connection)
            elif self._health.suspects(connection):
                self._set_aside(connection, ping=True)
            elif await self._is_sound(connection):
                return connection
            else:
                self._invalidate()
                await self._close(connection)
        return None

    async def _is_sound(self, connection: Connection) -> bool:
        """An unused connection has nothing to read, unless the server has closed it."""
        try:
            # Older versions of the libraries have only the second name.
            can_read = getattr(connection.raw, "can_read", None) or connection.raw.can_read_destructive
            return not await can_read()
        except asyncio.CancelledError:
            self.unused.append(connection)
            raise
        except self._connector.errors:
            return False

    def _set_aside(self, connection: Connection, *, ping: bool, owed: int = 1) -> None:
        """Keeps a silent connection open. The server may only be slow, and may have no room for another."""
        if len(self._aside) >= MOST_ASIDE:
            oldest_reading = next(iter(self._aside.values()))
            oldest_reading.cancel()
        connection.aside_at = now()
        self._aside[connection] = self._start(self._read_late_replies(connection, owed, ping=ping))

    async def _read_late_replies(self, connection: Connection, owed: int, *, ping: bool) -> None:
        try:
            with suppress(Exception):  # The connection has failed.
                if ping:
                    await connection.raw.send_command("PING")
                while owed:
                    await _skip_reply(connection)
                    owed -= 1
        finally:
            del self._aside[connection]
            connection.used_at = now()
            if not owed:
                await self._adopt(connection)
            else:
                await self._close(connection)

    async def _open(self, call: Call) -> Connection:
        """Waits briefly for a new or free connection. Then the threads get the call: they may have an open one."""
        begun_at = now()
        count = len(self.connections) - len(self._aside) + len(self._openings)
        if count < LOOP_CONNECTIONS and begun_at >= self._refused_at + TROUBLE_PAUSE:
            opening = self._start(self._connect())
            self._openings.add(opening)
            opening.add_done_callback(self._openings.discard)
        while True:
            is_busy = len(self.connections) > len(self.unused) + len(self._aside)  # One is about to become free.
            patience = SHORT_TIMEOUT if is_busy else GLANCE
            left = min(begun_at + patience - now(), nap(call.time_left()))
            if left <= 0 or not (is_busy or self._openings):
                raise NoConnection
            self._changed.clear()
            with suppress(asyncio.TimeoutError):
                async with time_limit(left):
                    await self._changed.wait()
            connection = await self._take(call)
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
            await self._close(self.unused.pop(0))
        if begun_at <= self._health.deposed_at:
            await self._close(connection)
        elif now() >= begun_at + REPLY_TIMEOUT:
            await self._adopt(connection)
        else:
            await self._put_back(connection)

    async def _adopt(self, connection: Connection) -> None:
        """Keeps a late connection only if no other is ready. Otherwise each pause of the server would add some."""
        is_spare = now() >= connection.aside_at or len(self.connections) > LOOP_CONNECTIONS
        if is_spare and any(map(self._health.trusts, self.unused)):
            await self._close(connection)
        else:
            await self._put_back(connection)

    def _start(self, job: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(job)
        self._tasks.add(task)  # The loop has only a weak reference.
        task.add_done_callback(self._tasks.discard)
        return task

    async def _put_back(self, connection: Connection) -> None:
        if self._health.allows(connection):
            self.unused.append(connection)
            self._changed.set()
        else:
            await self._close(connection)

    async def _close(self, *connections: Connection) -> None:
        for connection in connections:
            self.connections.discard(connection)
            await connection.raw.disconnect(nowait=True)


def _expire(limit: Any, time_left: Callable[[], float]) -> Alarm:
    """Ends the block of a `time_limit` when no time is left. Cancel the alarm before the block ends."""
    reschedule = limit.reschedule if HAS_ASYNCIO_TIMEOUT else limit.update
    return Alarm(time_left, lambda: reschedule(asyncio.get_running_loop().time()))


async def _skip_reply(connection: Connection) -> None:
    try:
        await connection.raw.read_response()
    except Exception as error:
        if not keeps_connection(error):
            raise
