"""The rule for when a connection is outdated."""

from .._system._clock import LONG_AGO, now
from ._call import Call
from ._connection import Connection

BACK_OFF = 0.25  # between two searches for a master, and two replacements of a connection


class Health:
    """The latest failures of a master.

    Only the thread or loop that owns a connection can close it, so each of them checks this object.
    """

    def __init__(self) -> None:
        self.failed_at = LONG_AGO  # a connection has failed, so the unused ones are probably dead too
        self.silent_at = LONG_AGO  # a connection was silent, so the unused ones must reply to a PING
        self.refused_at = LONG_AGO  # a reply has said that the server may not be the master
        self.deposed_at = LONG_AGO  # the sentinels or the cluster have named another master
        self.closed = False

    def outdates(self, connection: Connection) -> bool:
        """Tells whether the connection may lead to the wrong server, or is no longer needed."""
        if self.closed or connection.opened_at <= self.deposed_at:
            return True
        predates_refusal = connection.opened_at <= self.refused_at
        # Without the pause, a server that refuses each command would get a new connection for each.
        return predates_refusal and now() >= connection.opened_at + BACK_OFF

    def voids(self, connection: Connection, call: Call) -> bool:
        """Tells whether the reply comes from a replaced master, so that the call must go to the new one."""
        return call.repeatable and connection.opened_at <= self.deposed_at

    def allows(self, connection: Connection) -> bool:
        """Tells whether an unused connection may get another command."""
        return connection.heard_at > self.failed_at and not self.outdates(connection)

    def suspects(self, connection: Connection) -> bool:
        """A proxy that has forgotten one connection has probably forgotten the others too."""
        return connection.heard_at <= self.silent_at

    def trusts(self, connection: Connection) -> bool:
        """Tells whether an unused connection has worked a moment ago."""
        return self.allows(connection) and not self.suspects(connection) and not connection.is_idle

    def record_failure(self, connection: Connection, call: Call, *, is_silent: bool) -> None:
        """Decides what follows when a connection has failed, or has not replied in time."""
        if connection.is_on_trial(call):
            call.retries = True
            call.repeated = True
        if is_silent:
            # If only the caller's time has run out, the silence says little about a connection that has just worked.
            was_patient = call.time_left() > 0
            if was_patient or connection.is_idle or connection.purpose == "extension":
                self.silent_at = now()
        elif connection.used_at is not None:  # Otherwise, the server may only be full.
            self.failed_at = now()
