"""Sends the calls of one event loop to one master, alone or in batches."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from .._errors import is_timeout, keeps_connection
from .._system._clock import now
from ._call import Call, first_reply
from ._client import SHORT_TIMEOUT, Address, Connector, Reading
from ._connection import Connection
from ._health import Health
from ._loop_pool import LoopPool, await_outcome
from ._loop_turns import TURN, Alarm, Turns, Waiter


class LoopExchange:
    """Does for the tasks of one loop what SyncExchange does for threads. Only that loop may call the methods.

    A cancellation can arrive at each `await`. The connection must then still be put back, set aside or closed.
    """

    def __init__(self, connector: Connector, address: Address, health: Health, pool: LoopPool) -> None:
        self.pool = pool
        self._connector = connector
        self._address = address
        self._health = health
        # Urgent calls have their own turns, so that they never queue behind the others.
        self._turns = {urgent: Turns() for urgent in (False, True)}

    async def send(self, call: Call) -> Any:
        turns = self._turns[call.urgent]
        if not turns.take_free():
            outcome = await turns.wait(call)
            if outcome is not TURN:
                return outcome
        try:
            if call.time_left() <= 0:
                raise self._connector.silence()
            connection = await self.pool.take(call)
            if not connection:
                connection = await self.pool.open(call)
            reply = await self._exchange(connection, call)
        except BaseException:
            turns.pass_on()
            raise
        turns.pace.record(now() - call.sent_at)
        self._continue_turn(turns)
        return reply

    async def lend(self, call: Call) -> Any:
        """Sends the call of a thread, for which the server has refused a connection."""
        connection = await self.pool.take()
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
            self.pool.record_reply(connection, call)
            return reply
        except (TimeoutError, asyncio.CancelledError) as error:
            self._stop_waiting(connection, call, is_silent=isinstance(error, TimeoutError), owed=connection.owed)
            raise
        except self._connector.errors as error:
            if keeps_connection(error):
                reusable = True
                self.pool.record_reply(connection, call)
            elif connection.used_at is None and call.repeatable and not is_timeout(error):
                call.retries = True  # Without a handshake, a full server refuses the first command.
                call.repeated = True
            elif not reusable:
                self._health.record_failure(connection, call, is_silent=False)
            raise
        finally:
            if reusable:
                await self.pool.put_back(connection)
            elif connection not in self.pool.aside:
                await self.pool.close(connection)

    async def _ask(self, connection: Connection, call: Call, words: Sequence[object]) -> Any:
        patience = connection.patience(call, self._connector.timeout)
        reading = Reading(connection.raw)
        reads = () if call.repeated else call.reads
        outcomes = call.outcomes
        connection.owed = 1 + len(reads)
        async with asyncio.timeout(None) as limit:
            alarm = _expire(limit, lambda: min(call.time_left(), reading.heard_at + patience - now()))
            try:
                await self._connector.send_async(connection.raw, words, *reads)
                if reads:
                    while connection.owed:
                        outcomes.append(await await_outcome(reading))
                        connection.owed -= 1
                        connection.used_at = now()
                    return first_reply(outcomes)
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
        task = self.pool.start(self._send_batch(turns))
        self.pool.batches.add(task)
        task.add_done_callback(partial(self._end_batch, turns))

    def _end_batch(self, turns: Turns, task: asyncio.Task[None]) -> None:
        self.pool.batches.discard(task)
        if task.cancelled():  # The loop is shutting down.
            turns.pass_on()
        else:
            self._continue_turn(turns)

    async def _send_batch(self, turns: Turns) -> None:
        """Uses only a connection that has just worked. All other cases are left to single calls."""
        connection = await self.pool.take()
        if not connection or not connection.is_proven:
            turns.pace.record_trouble()
            if connection:
                await self.pool.put_back(connection)
            return
        batch: deque[Waiter] = deque()
        for waiter in turns.take_batch():
            if waiter.call.time_left() > 0:
                batch.append(waiter)
            else:
                waiter.fail(self._connector.silence())
        if not batch:
            await self.pool.put_back(connection)
            return
        count, begun_at = len(batch), now()
        failure: Exception = TimeoutError()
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
            async with asyncio.timeout(self._connector.timeout):
                await self._connector.send_async(connection.raw, *commands)
            await self._read_replies(connection, batch)
        except (TimeoutError, asyncio.CancelledError) as error:
            is_silent = isinstance(error, TimeoutError)
            self._stop_waiting(connection, batch[-1].call, is_silent=is_silent, owed=len(batch))
            raise
        except self._connector.errors:
            self._health.record_failure(connection, batch[0].call, is_silent=False)
            raise
        finally:
            if not batch:
                await self.pool.put_back(connection)
            elif connection not in self.pool.aside:
                await self.pool.close(connection)

    async def _read_replies(self, connection: Connection, batch: deque[Waiter]) -> None:
        """Each reply renews the patience."""
        begun_at = now()
        async with asyncio.timeout(None) as limit:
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
        self.pool.record_reply(connection, waiter.call)

    def _stop_waiting(self, connection: Connection, call: Call, *, is_silent: bool, owed: int) -> None:
        if is_silent:
            self._health.record_failure(connection, call, is_silent=True)
        if connection.raw.is_connected:  # The library closes it if the command was not sent completely.
            self.pool.set_aside(connection, ping=False, owed=owed)
            connection.aside_at = max(now(), call.sent_at + SHORT_TIMEOUT)  # An earlier reply is not late.


def _expire(limit: asyncio.Timeout, time_left: Callable[[], float]) -> Alarm:
    """Ends the block of an `asyncio.timeout` when no time is left. Cancel the alarm before the block ends."""
    return Alarm(time_left, lambda: limit.reschedule(asyncio.get_running_loop().time()))
