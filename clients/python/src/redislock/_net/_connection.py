"""A command, a connection, and the rule for when a connection is outdated."""

import math
from collections.abc import Callable, Sequence
from typing import Any, Literal

from .._system._attempt import Attempt
from .._system._clock import LONG_AGO, LONGEST_SLEEP, now
from ._client import REPLY_TIMEOUT, SHORT_TIMEOUT, Address

IDLE_AFTER = 3.0  # A proxy may have forgotten a connection after this many seconds of silence.
TROUBLE_PAUSE = 0.25  # between two searches for a master, and two replacements of a connection
GLANCE = 0.1  # how soon a thread that waits for a socket notices that it should stop
SHORTEST_GLANCE = 0.001
SHORTEST_NAP = 0.25
MOST_ASIDE = 32  # silent connections of one pool

# Each purpose has its own threads and connections, so that nothing else delays an extension.
Purpose = Literal["request", "extension", "block"]


class Call:
    """A command and its outcome. It is worth sending or awaiting for `time_left()` more seconds."""

    # The outcome. `done` is set last, because the caller reads the other two from another thread as soon as it is.
    reply: Any = None
    error: Exception | None = None
    done = False

    # What the maker of the call asks for.
    urgent = True  # others may wait for it, so it goes before requests that only enter or stay in a queue
    repeatable = True  # it does no harm if it runs twice
    travels_alone = True  # it joins no batch
    borrows = True  # it may use a connection of the other purpose, even if the server accepts new ones
    awaits_opening_from = math.inf  # nobody repeats it after this time, so it waits until a connection opens
    shows_progress = True  # it shares its connections with the requests, so its reply shows that their queue moves

    # What has happened on its way.
    repeated = False  # an earlier copy may have run, or may still be under way
    retries = False  # the last error is a fault of one connection, so another one gets the call
    was_in_batch = False  # a batch has got its reply
    opening: Attempt[None] | None = None  # the first opening that it has waited for at the current master
    address: Address = ()  # where the last copy was sent
    sent_at = 0.0  # and when; 0 if no socket has carried it

    def __init__(self, key: bytes, words: Sequence[object], time_left: Callable[[], float]) -> None:
        self.key = key
        self.words = words
        self.time_left = time_left

    def begin(self, address: Address) -> Sequence[object]:
        """Returns the words, in the moment before they are sent. Check `time_left` afterwards."""
        self.sent_at = now()
        self.address = address
        return self.words

    def abandon(self) -> None:
        """Tells the thread or task that has the call to give up. If `sent_at` is 0 afterwards, it is never sent."""
        self.time_left = lambda: 0

    def glance(self) -> float:
        """Returns how long a thread may wait for the socket before it checks whether the reply is still needed."""
        return max(SHORTEST_GLANCE, min(GLANCE, self.time_left()))

    def result(self) -> Any:
        if self.error:
            raise self.error
        return self.reply


class PatientCall(Call):
    """A call that outlasts its `end` if only its own process has delayed it.

    Until it is sent, each good reply of its master renews its time. Whoever awaits it must look at the time after each
    `nap`. A later look means that the process or its event loop was held up, and that delay does not count.
    """

    def __init__(
        self,
        key: bytes,
        words: Sequence[object],
        end: Callable[[], float],
        served_at: Callable[[bytes], float],
        *,
        least_time: float = 0.0,
    ) -> None:
        super().__init__(key, words, self._look)  # `abandon` ends this cycle.
        self._end = end
        self._served_at = served_at
        time = now()
        self._last_look = max(end() - time, least_time), time  # It is one value, because several threads look.

    def _look(self) -> float:
        left, looked_at = self._last_look
        time = now()
        if time < looked_at + SHORTEST_GLANCE:  # The request for a free lock looks several times in a row.
            return left - (time - looked_at)
        if not self.sent_at and (served_at := self._served_at(self.key)) > looked_at:
            left, looked_at = REPLY_TIMEOUT, served_at
        left -= min(time - looked_at, nap(left))
        left = max(min(left, REPLY_TIMEOUT), self._end() - time)
        self._last_look = left, time
        return left


def nap(left: float) -> float:
    """Returns how long to sleep with this much time left. A delay can hide in a nap, so naps shorten near the end."""
    if left <= SHORTEST_NAP:
        return left
    return max(left - REPLY_TIMEOUT, min(left / 2, LONGEST_SLEEP), SHORTEST_NAP)


class Connection:
    """A connection of the client's library, and its age."""

    def __init__(self, raw: Any, purpose: Purpose = "request") -> None:
        self.raw = raw
        self.purpose = purpose
        self.opened_at = now()
        self.used_at: float | None = None  # None until the connection has worked
        self.aside_at = 0.0  # when it was last set aside, to await replies that nobody needs
        self.owed = 0  # the number of those replies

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
            return min(timeout, SHORT_TIMEOUT)
        return timeout

    def is_on_trial(self, call: Call) -> bool:
        """Tells whether the call is the first after a long idle time, and can be repeated on another connection."""
        return call.repeatable and call.sent_at >= self.heard_at + IDLE_AFTER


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
        return predates_refusal and now() >= connection.opened_at + TROUBLE_PAUSE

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
