"""Sends the calls of threads to one master, alone or in batches."""

import threading
from typing import Any

from .._errors import keeps_connection
from .._system._clock import now
from ._call import Call, first_reply
from ._client import Address, Connector, last_arrival
from ._connection import Connection
from ._health import Health
from ._pace import Pace
from ._sync_pool import SyncPool, read_outcome


class SyncExchange:
    """Writes to a connection that a thread has taken, and awaits the replies.

    Afterwards, it puts the connection back, sets it aside or closes it.
    """

    def __init__(self, connector: Connector, address: Address, health: Health, pool: SyncPool) -> None:
        self.pace = Pace()
        self._connector = connector
        self._address = address
        self._health = health
        self._pool = pool

    def send(self, connection: Connection, call: Call, *, asking: bool = False) -> Any:
        """Sends the call on a taken connection, and returns its reply. With `asking`, ASKING goes first."""
        if call.reads and not (asking or call.repeated):  # ASKING would not apply to the reads.
            return self._send_with_reads(connection, call)
        # A signal handler can raise anywhere. So `dispose` always names what is safe for the connection just now.
        dispose = self._pool.close
        parts = ("ASKING", "command") if asking else ("command",)
        try:
            for part in parts:
                is_command = part == "command"
                words = call.begin(self._address)
                if call.time_left() <= 0:
                    has_asked = asking and is_command  # ASKING would apply to the command of another call.
                    dispose = self._pool.close if has_asked else self._pool.put_back
                    break
                if not is_command:
                    words = ["ASKING"]
                connection.raw.send_command(*words)
                connection.owed = 1
                if call.repeatable:  # If a signal handler raises now, the release needs this connection.
                    dispose = self._pool.set_aside
                if not self._await_reply(connection, call):
                    self._health.record_failure(connection, call, is_silent=True)
                    dispose = self._pool.set_aside
                    break
                dispose = self._pool.close  # Half a reply would confuse the next reader.
                reply = connection.raw.read_response()
                if is_command:
                    self._pool.record_reply(connection, call)
                    self.pace.record(connection.heard_at - call.sent_at)
                    dispose = self._pool.put_back
                    return reply
        except self._connector.errors as error:
            if keeps_connection(error):
                self._pool.record_reply(connection, call)
                dispose = self._pool.put_back
            else:
                self._health.record_failure(connection, call, is_silent=False)
                dispose = self._pool.close
            raise
        finally:
            dispose(connection)
        raise self._connector.silence()

    def _send_with_reads(self, connection: Connection, call: Call) -> Any:
        """Works like `send`, and raises unless each read has got a reply too.

        The exception of a signal handler closes the connection. It can drop bytes that have just arrived, and the rest
        of a long reply would then pass for the replies to later calls.
        """
        dispose = self._pool.close
        try:
            words = call.begin(self._address)
            outcomes = call.outcomes
            if call.time_left() <= 0:
                dispose = self._pool.put_back
            else:
                self._connector.send(connection.raw, words, *call.reads)
                connection.owed = 1 + len(call.reads)
                while connection.owed:
                    if not self._await_reply(connection, call):
                        self._health.record_failure(connection, call, is_silent=True)
                        dispose = self._pool.set_aside
                        break
                    outcomes.append(read_outcome(connection))
                    connection.owed -= 1
                    self._pool.record_reply(connection, call)
                else:
                    dispose = self._pool.put_back
        except self._connector.errors:
            self._health.record_failure(connection, call, is_silent=False)
            dispose = self._pool.close
            raise
        finally:
            dispose(connection)
        if len(outcomes) <= len(call.reads):
            raise self._connector.silence()
        return first_reply(outcomes)

    def send_batch(self, connection: Connection, calls: list[Call]) -> list[tuple[Call, object]]:
        """Sends the calls in one write on a taken connection. Returns the reply or the error of each that was sent."""
        sent = {call: call.begin(self._address) for call in calls if call.time_left() > 0}
        sent = {call: words for call, words in sent.items() if call.time_left() > 0}  # as `begin` demands
        if not sent:
            self._pool.put_back(connection)
            return []
        whole = Call(b"", [], lambda: max(call.time_left() for call in sent))
        whole.begin(self._address)
        outcomes: list[object] = []
        failure = self._connector.silence()
        try:
            connection.raw.send_packed_command(connection.raw.pack_commands(list(sent.values())))
            while len(outcomes) < len(sent) and self._await_reply(connection, whole):
                outcomes.append(read_outcome(connection))
                self._pool.mark_used(connection)
        except Exception as error:
            outcomes.append(error)
            failure = self._connector.of_later_calls(error)
            self._health.record_failure(connection, whole, is_silent=False)
            self.pace.record_trouble()
            self._pool.close(connection)
        else:
            self._end_batch(connection, whole, len(sent), owed=len(sent) - len(outcomes))
        outcomes += [failure] * (len(sent) - len(outcomes))
        return list(zip(sent, outcomes, strict=True))

    def _end_batch(self, connection: Connection, whole: Call, size: int, *, owed: int) -> None:
        if owed:
            self._health.record_failure(connection, whole, is_silent=True)
            self.pace.record_trouble()
            connection.owed = owed
            self._pool.set_aside(connection)
        else:
            self._pool.record_reply(connection, whole)
            self.pace.record((now() - whole.sent_at) / size)
            self._pool.put_back(connection)

    def _await_reply(self, connection: Connection, call: Call) -> bool:
        """Tells whether a reply has come that counts."""
        begun_at = now()
        patience = connection.patience(call, self._connector.timeout)
        thread = threading.get_ident()
        try:
            self._pool.awaited[thread] = connection
            while not connection.raw.can_read(call.glance()):
                if self._health.closed or self._health.voids(connection, call):
                    return False
                heard_at = max(begun_at, last_arrival(connection.raw))
                is_late = call.time_left() <= 0 or now() >= heard_at + patience
                # The reply may have come while this thread was waiting for the interpreter.
                if is_late:
                    return connection.raw.can_read(0) and not self._health.voids(connection, call)
        finally:
            self._pool.awaited.pop(thread, None)
        return not self._health.voids(connection, call)
