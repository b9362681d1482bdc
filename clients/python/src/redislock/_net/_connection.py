"""A connection, and what its age means for a call."""

from typing import Any, Literal

from .._system._clock import now
from ._call import Call

IDLE_AFTER = 3.0  # A proxy may have forgotten a connection after this many seconds of silence.
MAX_IDLE_SILENCE = 1.0  # for the next reply on such a connection
MAX_ASIDE = 32  # silent connections of one pool

# Each purpose has its own threads and connections, so that nothing else delays an extension.
Purpose = Literal["request", "extension", "block"]


class Connection:
    """A connection of the client's library, and its age."""

    def __init__(self, raw: Any, purpose: Purpose = "request") -> None:
        self.raw = raw
        self.purpose = purpose
        self.opened_at = now()
        self.used_at: float | None = None  # None until the connection has worked
        self.aside_at = 0.0  # when it was last set aside, to await replies that nobody needs
        self.owed = 0  # the number of those replies, or of those that a call still awaits

    @property
    def heard_at(self) -> float:
        return self.used_at or self.opened_at

    @property
    def is_idle(self) -> bool:
        return now() >= self.heard_at + IDLE_AFTER

    @property
    def is_proven(self) -> bool:
        """Whether the connection has replied a moment ago."""
        return self.used_at is not None and not self.is_idle

    def suits(self, call: Call) -> bool:
        """Tells whether the call can take the risk that a proxy has forgotten the connection."""
        return call.repeatable or not self.is_idle

    def patience(self, call: Call, timeout: float) -> float:
        """Returns how long the reply to a call that has begun may take."""
        if self.is_on_trial(call):
            return min(timeout, MAX_IDLE_SILENCE)
        return timeout + call.replica_wait

    def is_on_trial(self, call: Call) -> bool:
        """Tells whether the call is the first after a long idle time, and can be repeated on another connection."""
        return call.repeatable and call.sent_at >= self.heard_at + IDLE_AFTER
