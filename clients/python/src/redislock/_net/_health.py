"""The rule for when a connection is outdated."""

from .._system._clock import LONG_AGO, now
from ._call import Call
from ._connection import Connection

BACK_OFF = 0.25  # between two searches for a master, and two replacements of a connection


class Health:
    """Judges the connections to one master by its latest failures.

    Trouble on one connection often affects the others. But only the thread or loop that owns a connection can close it.
    So this object records when each kind of trouble last occurred. A pool compares these times with those of a
    connection when it takes it, puts it back or sweeps.

    An unused connection is in the first of these states that applies:
    - Outdated (`outdates`): it was open at `deposed_at` or `refused_at`, or `closed` is set. A refusal counts only once
      the connection is BACK_OFF old. The pool closes it.
    - Presumed dead (not `allows`): its `heard_at` is no later than `failed_at`. The pool closes it.
    - Suspect (`suspects`): its `heard_at` is no later than `silent_at`. Instead of using it, the pool sends PING and
      sets it aside. It stays open, because a slow server may have no room for a new connection.
    - Idle (`Connection.is_idle`): a proxy may have forgotten it. It suits only a repeatable call, whose reply gets at
      most MAX_IDLE_SILENCE.
    - Trusted (`trusts`): it suits any call.

    `record_failure` moves `failed_at` and `silent_at`. The router sets `closed`, `deposed_at` and, outside a cluster,
    `refused_at`. Time alone makes a trusted connection idle. A reply moves `heard_at`, and so makes its connection
    trusted again, unless that is outdated.

    Invariants:
    - No success resets the four times. A reply restores trust only in the connection that has carried it.
    - An outdated connection stays outdated, because its `opened_at` is fixed.
    - Of the four times, only `deposed_at` voids a reply, and only that to a repeatable call. The caller of any other
      command needs to know what the replaced master has done.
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
