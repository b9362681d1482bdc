"""The connections of all threads to one master."""

import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from .._errors import keeps_connection
from .._native import unpatched
from .._system._attempt import Attempt
from .._system._background import MAX_THREADS
from .._system._clock import now
from ._call import Call
from ._client import MAX_SILENCE, Address, Connector
from ._connection import MAX_ASIDE, Connection, Purpose
from ._health import Health

JUST_USED = 0.005  # A connection that has just worked needs no check, which would cost three system calls.
BORROW_PAUSE = 0.002  # between two looks for a connection that another thread has freed
OPENING_PAUSE = 0.02  # how soon a call that waits for a new connection notices an old one that is free
LOOK_PAUSE = 0.005  # adds to that time for each silent connection


class SyncPool:
    """Opens, keeps and closes the connections for threads.

    A connection is unused, aside, or taken by one thread. Whoever removes it from its list owns it, so no mutex is
    needed. The owner must put it back, set it aside or close it.
    """

    def __init__(self, connector: Connector, address: Address, health: Health, invalidate: Callable[[], None]) -> None:
        self._connector = connector
        self._address = address
        self._health = health
        self._invalidate = invalidate
        self._unused: dict[Purpose, list[Connection]] = {"request": [], "extension": []}
        self._aside: list[Connection] = []  # Each of these owes replies, which nobody awaits.
        self._next_look = 0.0  # for their replies
        self.awaited: dict[int, Connection] = {}  # for each thread that waits for a reply
        self._openings: dict[Purpose, list[Attempt[None]]] = {"request": [], "extension": []}
        self._working: weakref.WeakSet[Connection] = weakref.WeakSet()  # those that have had a reply

    @property
    def is_connected(self) -> bool:
        return bool(self._working)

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
            if not self._health.allows(connection):
                self.close(connection)
            elif self._health.suspects(connection):
                self._check(connection)
            elif self._is_sound(connection):
                return connection
            else:
                self._invalidate()
                self.close(connection)

    def take_proven(self) -> Connection | None:
        """Returns an unused connection for requests that has replied a moment ago."""
        connection = self.take("request")
        if connection and not connection.is_proven:
            self.put_back(connection)
            return None
        return connection

    def take_soon(self, patience: float) -> Connection | None:
        """Returns an unused connection. While all are busy, it waits up to `patience` seconds for one."""
        end = now() + patience
        while True:
            is_busy = bool(self.awaited or self._aside)
            self.read_late_replies()
            connection = self.take("request") or self.take("extension")
            if connection or not is_busy or now() >= end:
                return connection
            real_sleep = unpatched("time", "sleep")  # After a signal, this is a real thread, even with gevent.
            real_sleep(BORROW_PAUSE)

    def find(self, purpose: Purpose, call: Call) -> Connection | None:
        # In an outage, many threads search. If each looked at all silent connections, they would stall the program.
        if self._aside and now() >= self._next_look:
            self._next_look = now() + OPENING_PAUSE + LOOK_PAUSE * len(self._aside)
            self.read_late_replies()
        connection = self.take(purpose, call)
        if not connection and call.borrows:
            other: Purpose = "request" if purpose == "extension" else "extension"
            connection = self.take(other, call)
            if connection and any(not opening.ended_at for opening in self._openings["request"]):
                call.passes_requests = True
        return connection

    def give_up_reply(self) -> None:
        """Frees the connection on which this thread waits. For a signal handler that never returns."""
        connection = self.awaited.pop(threading.get_ident(), None)
        if connection:
            self.set_aside(connection)

    def sweep(self) -> None:
        """Closes the unused connections that are outdated. Those in use close after their command."""
        self._close_unused(self._aside, self._health.outdates)
        for unused in self._unused.values():
            self._close_unused(unused, lambda connection: not self._health.allows(connection))

    def open(self, purpose: Purpose, on_end: Callable[[], None], pause: float) -> Attempt[None]:
        """Begins an opening, or returns the latest one. While openings hang, a new one begins only now and then.

        A failed opening counts for all calls, until `pause` seconds after it began.
        """
        for opening in self._openings[purpose]:
            if opening.error and now() < opening.begun_at + pause:
                return opening
        openings = [opening for opening in self._openings[purpose] if not opening.ended_at]
        if openings:
            is_crowded = len(openings) >= MAX_THREADS or now() >= openings[0].begun_at + MAX_SILENCE
            latest = openings[-1]
            is_promising = latest.begun_at > max(now() - MAX_SILENCE, self._health.deposed_at)
            if is_crowded and is_promising:
                return latest
        opening = Attempt(partial(self._connect, purpose), on_end)
        self._openings[purpose] = [*openings, opening]  # The list is new, because other threads may loop over the old.
        opening.start()
        return opening

    def _connect(self, purpose: Purpose) -> None:
        begun_at = now()
        connection = Connection(self._connector.connect(self._address), purpose)
        self._close_unused(self._unused[purpose], lambda other: other.is_idle)  # Else they would pile up.
        if begun_at <= self._health.deposed_at:
            self.close(connection)
        elif now() >= begun_at + MAX_SILENCE:
            self._adopt(connection)
        else:
            self.put_back(connection)

    def _adopt(self, connection: Connection) -> None:
        """Keeps a late connection only if no other is ready. Otherwise each pause of the server would add some."""
        if any(map(self._health.trusts, self._unused[connection.purpose].copy())):
            self.close(connection)
        else:
            self.put_back(connection)

    def record_reply(self, connection: Connection, call: Call) -> None:
        self.mark_used(connection)
        if self._aside:  # The server replies, so a connection that is still silent is dead.
            self.read_late_replies()
            self._close_unused(self._aside, lambda other: other.aside_at < call.sent_at)

    def mark_used(self, connection: Connection) -> None:
        if connection.used_at is None:
            self._working.add(connection)
        connection.used_at = now()

    def put_back(self, connection: Connection) -> None:
        if self._health.allows(connection):
            self._unused[connection.purpose].append(connection)
        else:
            self.close(connection)

    def _check(self, connection: Connection) -> None:
        """Sends a PING, but does not wait. If the reply comes, `read_late_replies` brings the connection back."""
        try:
            connection.raw.send_command("PING")
        except self._connector.errors:
            self.close(connection)
        else:
            connection.owed = 1
            self.set_aside(connection)

    def set_aside(self, connection: Connection) -> None:
        """Keeps a silent connection open. The server may only be slow, and may have no room for another.

        Its `owed` must be right, or a later call would get the reply to an earlier one.
        """
        if self._health.outdates(connection) or len(self._aside) >= MAX_ASIDE:
            self.close(connection)
        else:
            connection.aside_at = now()
            self._aside.append(connection)

    def read_late_replies(self) -> None:
        for connection in self._aside.copy():
            try:
                self._aside.remove(connection)
            except ValueError:  # Another thread has taken it.
                continue
            try:
                while connection.owed and connection.raw.can_read(0):
                    read_outcome(connection)
                    connection.owed -= 1
            except self._connector.errors:
                self.close(connection)
                continue
            if connection.owed:
                self._aside.append(connection)
            else:
                self.mark_used(connection)
                self._adopt(connection)

    def _close_unused(self, unused: list[Connection], should_close: Callable[[Connection], bool]) -> None:
        for connection in filter(should_close, unused.copy()):
            with suppress(ValueError):  # Another thread has taken it.
                unused.remove(connection)
                self.close(connection)

    def close(self, connection: Connection) -> None:
        self._working.discard(connection)
        connection.raw.disconnect()

    def _is_sound(self, connection: Connection) -> bool:
        """An unused connection has nothing to read, unless the server has closed it."""
        try:
            return now() < connection.heard_at + JUST_USED or not connection.raw.can_read(0)
        except self._connector.errors:
            return False


def read_outcome(connection: Connection) -> object:
    """Returns the next reply, also if it is an error. Raises only if the connection has failed."""
    try:
        return connection.raw.read_response()
    except Exception as error:
        if keeps_connection(error):
            return error
        raise
