"""The connections to one master."""

import asyncio
import concurrent.futures
import threading
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from .._errors import is_timeout, keeps_connection
from .._native import unpatched
from .._system._attempt import Attempt, StillOpening
from .._system._background import THREADS, Wakeup
from .._system._clock import now
from ._call import Call
from ._client import REPLY_TIMEOUT, SHORT_TIMEOUT, Address, Connector, last_arrival
from ._connection import MOST_ASIDE, Connection, Purpose
from ._health import TROUBLE_PAUSE, Health
from ._loop_exchange import LoopExchange
from ._loop_pool import LoopPool
from ._pace import Pace

JUST_USED = 0.005  # A connection that has just worked needs no check, which would cost three system calls.
BORROW_PAUSE = 0.002  # between two looks for a connection that another thread has freed
OUTAGE_PAUSE = 0.05  # how long a failed opening counts for all calls
OPENING_PAUSE = 0.02  # how soon a call that waits for a new connection notices an old one that is free
LOOK_PAUSE = 0.005  # adds to that time for each silent connection


class Master:
    """Has the connections for threads, and a pool for each event loop.

    A connection is unused, aside, or taken by one thread. Whoever removes it from its list owns it, so no mutex is
    needed. The owner must put it back, set it aside or close it.
    """

    def __init__(self, connector: Connector, address: Address, invalidate: Callable[[], None]) -> None:
        self.address = address
        self.health = Health()
        self.pace = Pace()
        self._connector = connector
        self._invalidate = invalidate
        self._unused: dict[Purpose, list[Connection]] = {"request": [], "extension": []}
        self._aside: list[Connection] = []  # Each of these owes replies, which nobody awaits.
        self._next_look = 0.0  # for their replies
        self._awaited: dict[int, Connection] = {}  # for each thread that waits for a reply
        self._openings: dict[Purpose, list[Attempt[None]]] = {"request": [], "extension": []}
        self._working: weakref.WeakSet[Connection] = weakref.WeakSet()  # those that have had a reply
        self._loops: dict[asyncio.AbstractEventLoop, LoopExchange] = {}

    @property
    def is_connected(self) -> bool:
        return bool(self._working) or any(exchange.pool.connections for exchange in self._running_loops().values())

    def take(self, purpose: Purpose, call: Call | None = None) -> Connection | None:
        """Returns an unused connection that suits the call, and that the server has not closed."""
        while True:
            try:
                connection = self._unused[purpose].pop()
            except IndexError:
                return None
            if call and not connection.suits(call):
                self._unused[purpose].append(connection)
                return None
            if not self.health.allows(connection):
                self._close(connection)
            elif self.health.suspects(connection):
                self._check(connection)
            elif self._is_sound(connection):
                return connection
            else:
                self._invalidate()
                self._close(connection)

    def take_proven(self) -> Connection | None:
        """Returns an unused connection for requests that has replied a moment ago."""
        connection = self.take("request")
        if connection and not connection.is_proven:
            self._put_back(connection)
            return None
        return connection

    def take_soon(self, patience: float) -> Connection | None:
        """Returns an unused connection. While all are busy, it waits up to `patience` seconds for one."""
        end = now() + patience
        while True:
            is_busy = bool(self._awaited or self._aside)
            self._read_late_replies()
            connection = self.take("request") or self.take("extension")
            if connection or not is_busy or now() >= end:
                return connection
            real_sleep = unpatched("time", "sleep")  # After a signal, this is a real thread, even with gevent.
            real_sleep(BORROW_PAUSE)

    def give_up_reply(self) -> None:
        """Frees the connection on which this thread waits. For a signal handler that never returns."""
        connection = self._awaited.pop(threading.get_ident(), None)
        if connection:
            self._set_aside(connection)

    def exchange(self, connection: Connection, call: Call, *, asking: bool = False) -> Any:
        """Sends the call on a taken connection, and returns its reply. With `asking`, ASKING goes first."""
        # A signal handler can raise anywhere. So `dispose` always names what is safe for the connection just now.
        dispose = self._close
        parts = ("ASKING", "command") if asking else ("command",)
        try:
            for part in parts:
                is_command = part == "command"
                words = call.begin(self.address)
                if call.time_left() <= 0:
                    has_asked = asking and is_command  # ASKING would apply to the command of another call.
                    dispose = self._close if has_asked else self._put_back
                    break
                if not is_command:
                    words = ["ASKING"]
                connection.raw.send_command(*words)
                if call.repeatable:  # If a signal handler raises now, the release needs this connection.
                    dispose = self._set_aside
                if not self._await_reply(connection, call):
                    self.health.record_failure(connection, call, is_silent=True)
                    dispose = self._set_aside
                    break
                dispose = self._close  # Half a reply would confuse the next reader.
                reply = connection.raw.read_response()
                if is_command:
                    self._record_reply(connection, call)
                    self.pace.record(connection.heard_at - call.sent_at)
                    dispose = self._put_back
                    return reply
        except self._connector.errors as error:
            if keeps_connection(error):
                self._record_reply(connection, call)
                dispose = self._put_back
            else:
                self.health.record_failure(connection, call, is_silent=False)
                dispose = self._close
            raise
        finally:
            dispose(connection)
        raise self._connector.silence()

    def exchange_batch(self, connection: Connection, calls: list[Call]) -> list[tuple[Call, object]]:
        """Sends the calls in one write on a taken connection. Returns the reply or the error of each that was sent."""
        sent = {call: call.begin(self.address) for call in calls if call.time_left() > 0}
        sent = {call: words for call, words in sent.items() if call.time_left() > 0}  # as `begin` demands
        if not sent:
            self._put_back(connection)
            return []
        whole = Call(b"", [], lambda: max(call.time_left() for call in sent))
        whole.begin(self.address)
        outcomes: list[object] = []
        failure = self._connector.silence()
        try:
            connection.raw.send_packed_command(connection.raw.pack_commands(list(sent.values())))
            while len(outcomes) < len(sent) and self._await_reply(connection, whole):
                outcomes.append(_read_outcome(connection))
                self._mark_used(connection)
        except Exception as error:
            outcomes.append(error)
            failure = self._connector.of_later_calls(error)
            self.health.record_failure(connection, whole, is_silent=False)
            self.pace.record_trouble()
            self._close(connection)
        else:
            self._end_batch(connection, whole, len(sent), owed=len(sent) - len(outcomes))
        outcomes += [failure] * (len(sent) - len(outcomes))
        return list(zip(sent, outcomes, strict=True))

    def _end_batch(self, connection: Connection, whole: Call, size: int, *, owed: int) -> None:
        if owed:
            self.health.record_failure(connection, whole, is_silent=True)
            self.pace.record_trouble()
            self._set_aside(connection, owed)
        else:
            self._record_reply(connection, whole)
            self.pace.record((now() - whole.sent_at) / size)
            self._put_back(connection)

    def connect_and_exchange(self, purpose: Purpose, call: Call, *, asking: bool) -> Any:
        """Uses the first connection that opens, becomes free or replies after all."""
        ended = Wakeup()
        # An extension soon needs a connection again, so it gets its own even if it can borrow one now.
        opening = self._open(purpose, ended.set) if purpose == "extension" else None
        end = now() + REPLY_TIMEOUT
        while True:
            # The refusal is read first, so that the search for a connection has the last word.
            refusal = _refusal(opening, call)
            connection = self._find(purpose, call)
            if connection:
                break
            if refusal:
                return self._borrow(call, refusal, asking=asking)
            if call.time_left() <= 0 or self.health.closed:
                raise self._connector.silence()
            leads_to_old_master = opening and opening.begun_at <= self.health.deposed_at
            if now() >= end or leads_to_old_master:
                raise StillOpening
            went_to_another_call = opening and opening.ended_at and not opening.error
            hangs = opening and not opening.ended_at and now() >= opening.begun_at + REPLY_TIMEOUT
            if not opening or went_to_another_call or hangs:
                opening = self._open(purpose, ended.set)
            if not call.opening or call.opening.ended_at:
                call.opening = opening
            ended.wait(OPENING_PAUSE)
        try:
            return self.exchange(connection, call, asking=asking)
        except Exception as error:
            if connection.used_at is not None or not call.repeatable:
                raise
            call.repeated = True  # Without a handshake, a full server refuses the first command.
            return self._borrow(call, error, asking=asking)

    async def send_async(self, call: Call) -> Any:
        loop = asyncio.get_running_loop()
        exchange = self._loops.get(loop)
        if not exchange:
            self._forget_closed_loops()
            pool = LoopPool(self._connector, self.address, self.health, self._invalidate)
            exchange = LoopExchange(self._connector, self.address, self.health, pool)
            self._loops[loop] = exchange
            await anext(pool.lifetime)  # The loop closes only generators that have begun.
        return await exchange.send(call)

    def _forget_closed_loops(self) -> None:
        for loop in self._loops.copy():
            if loop.is_closed():
                self._loops.pop(loop, None)

    def sweep(self) -> None:
        """Closes the unused connections that are outdated. Those in use close after their command."""
        self._close_unused(self._aside, self.health.outdates)
        for unused in self._unused.values():
            self._close_unused(unused, lambda connection: not self.health.allows(connection))
        for loop, exchange in self._loops.copy().items():
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(exchange.pool.sweep)

    def _open(self, purpose: Purpose, on_end: Callable[[], None]) -> Attempt[None]:
        """Begins an opening, or returns the latest one. While openings hang, a new one begins only now and then."""
        # The next connection would be refused too. A server that is down, not full, is needed as soon as it is back.
        pause = TROUBLE_PAUSE if self.is_connected else OUTAGE_PAUSE
        for opening in self._openings[purpose]:
            if opening.error and now() < opening.begun_at + pause:
                return opening
        openings = [opening for opening in self._openings[purpose] if not opening.ended_at]
        if openings:
            is_crowded = len(openings) >= THREADS or now() >= openings[0].begun_at + REPLY_TIMEOUT
            latest = openings[-1]
            is_promising = latest.begun_at > max(now() - REPLY_TIMEOUT, self.health.deposed_at)
            if is_crowded and is_promising:
                return latest
        opening = Attempt(partial(self._connect, purpose), on_end)
        self._openings[purpose] = [*openings, opening]  # The list is new, because other threads may loop over the old.
        opening.start()
        return opening

    def _connect(self, purpose: Purpose) -> None:
        begun_at = now()
        connection = Connection(self._connector.connect(self.address), purpose)
        self._close_unused(self._unused[purpose], lambda other: other.is_idle)  # Else they would pile up.
        if begun_at <= self.health.deposed_at:
            self._close(connection)
        elif now() >= begun_at + REPLY_TIMEOUT:
            self._adopt(connection)
        else:
            self._put_back(connection)

    def _adopt(self, connection: Connection) -> None:
        """Keeps a late connection only if no other is ready. Otherwise each pause of the server would add some."""
        if any(map(self.health.trusts, self._unused[connection.purpose].copy())):
            self._close(connection)
        else:
            self._put_back(connection)

    def _find(self, purpose: Purpose, call: Call) -> Connection | None:
        # In an outage, many threads search. If each looked at all silent connections, they would stall the program.
        if self._aside and now() >= self._next_look:
            self._next_look = now() + OPENING_PAUSE + LOOK_PAUSE * len(self._aside)
            self._read_late_replies()
        connection = self.take(purpose, call)
        if not connection and call.borrows:
            other: Purpose = "request" if purpose == "extension" else "extension"
            connection = self.take(other, call)
        return connection

    def _borrow(self, call: Call, refusal: Exception, *, asking: bool) -> Any:
        """Falls back to any connection if the server refuses a new one, as at maxclients."""
        if is_timeout(refusal):  # The server is silent, not full.
            raise refusal
        end = now() + SHORT_TIMEOUT
        while self.is_connected and now() < end and call.time_left() > 0:
            self._read_late_replies()
            connection = self.take("request") or self.take("extension")
            if connection:
                return self.exchange(connection, call, asking=asking)
            for loop, exchange in self._running_loops().items():
                if exchange.pool.unused and not asking:
                    return self._send_in(loop, exchange, call)
            time.sleep(BORROW_PAUSE)
        raise refusal

    def _send_in(self, loop: asyncio.AbstractEventLoop, exchange: LoopExchange, call: Call) -> Any:
        sending = asyncio.run_coroutine_threadsafe(exchange.lend(call), loop)
        try:
            patience = min(call.time_left(), self._connector.timeout)
            return sending.result(max(0, patience))
        except (concurrent.futures.TimeoutError, concurrent.futures.CancelledError):
            sending.cancel()
            raise self._connector.silence() from None

    def _running_loops(self) -> dict[asyncio.AbstractEventLoop, LoopExchange]:
        return {loop: exchange for loop, exchange in self._loops.copy().items() if loop.is_running()}

    def _await_reply(self, connection: Connection, call: Call) -> bool:
        """Tells whether a reply has come that counts."""
        begun_at = now()
        patience = connection.patience(call, self._connector.timeout)
        thread = threading.get_ident()
        try:
            self._awaited[thread] = connection
            while not connection.raw.can_read(call.glance()):
                if self.health.closed or self.health.voids(connection, call):
                    return False
                heard_at = max(begun_at, last_arrival(connection.raw))
                is_late = call.time_left() <= 0 or now() >= heard_at + patience
                # The reply may have come while this thread was waiting for the interpreter.
                if is_late:
                    return connection.raw.can_read(0) and not self.health.voids(connection, call)
        finally:
            self._awaited.pop(thread, None)
        return not self.health.voids(connection, call)

    def _record_reply(self, connection: Connection, call: Call) -> None:
        self._mark_used(connection)
        if self._aside:  # The server replies, so a connection that is still silent is dead.
            self._read_late_replies()
            self._close_unused(self._aside, lambda other: other.aside_at < call.sent_at)

    def _mark_used(self, connection: Connection) -> None:
        if connection.used_at is None:
            self._working.add(connection)
        connection.used_at = now()

    def _put_back(self, connection: Connection) -> None:
        if self.health.allows(connection):
            self._unused[connection.purpose].append(connection)
        else:
            self._close(connection)

    def _check(self, connection: Connection) -> None:
        """Sends a PING, but does not wait. If the reply comes, `_read_late_replies` brings the connection back."""
        try:
            connection.raw.send_command("PING")
        except self._connector.errors:
            self._close(connection)
        else:
            self._set_aside(connection)

    def _set_aside(self, connection: Connection, owed: int = 1) -> None:
        """Keeps a silent connection open. The server may only be slow, and may have no room for another."""
        if self.health.outdates(connection) or len(self._aside) >= MOST_ASIDE:
            self._close(connection)
        else:
            connection.aside_at = now()
            connection.owed = owed
            self._aside.append(connection)

    def _read_late_replies(self) -> None:
        for connection in self._aside.copy():
            try:
                self._aside.remove(connection)
            except ValueError:  # Another thread has taken it.
                continue
            try:
                while connection.owed and connection.raw.can_read(0):
                    _read_outcome(connection)
                    connection.owed -= 1
            except self._connector.errors:
                self._close(connection)
                continue
            if connection.owed:
                self._aside.append(connection)
            else:
                self._mark_used(connection)
                self._adopt(connection)

    def _close_unused(self, unused: list[Connection], should_close: Callable[[Connection], bool]) -> None:
        for connection in filter(should_close, unused.copy()):
            with suppress(ValueError):  # Another thread has taken it.
                unused.remove(connection)
                self._close(connection)

    def _close(self, connection: Connection) -> None:
        self._working.discard(connection)
        connection.raw.disconnect()

    def _is_sound(self, connection: Connection) -> bool:
        """An unused connection has nothing to read, unless the server has closed it."""
        try:
            return now() < connection.heard_at + JUST_USED or not connection.raw.can_read(0)
        except self._connector.errors:
            return False


def _read_outcome(connection: Connection) -> object:
    """Returns the next reply, also if it is an error. Raises only if the connection has failed."""
    try:
        return connection.raw.read_response()
    except Exception as error:
        if keeps_connection(error):
            return error
        raise


def _refusal(opening: Attempt[None] | None, call: Call) -> Exception | None:
    """Returns the error of the latest opening, or of the first one that the call has waited for."""
    if not opening:
        return None
    if opening.error:
        return opening.error
    return call.opening.error if call.opening else None
