"""A command, its outcome, and the time that is left for it."""

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from .._system._attempt import Attempt
from .._system._clock import MAX_SLEEP, now
from ._client import MAX_SILENCE, Address

GLANCE = 0.1  # how soon a thread that waits for a socket notices that it should stop
MIN_GLANCE = 0.001
MIN_NAP = 0.25
LARGE = 16384  # Sending more bytes can block.
NUMBER_SIZE = 8  # the bytes that a number in a command is taken to have


class Call:
    """A command and its outcome. It is worth sending or awaiting for `time_left()` more seconds."""

    # The outcome. `done` is set last, because the caller reads the other two from another thread as soon as it is.
    reply: Any = None
    error: Exception | None = None
    done = False

    # What the maker of the call asks for.
    reads: Sequence[Sequence[object]] = ()  # follow it in the same write, unless it is `repeated`; it must travel alone
    urgent = True  # others may wait for it, so it goes before requests that only enter or stay in a queue
    repeatable = True  # it does no harm if it runs twice
    travels_alone = True  # it joins no batch
    borrows = True  # it may use a connection of the other purpose, even if the server accepts new ones
    replica_wait = 0.0  # how long the server may withhold its reply, beyond the usual silence
    awaits_opening_from = math.inf  # nobody repeats it after this time, so it waits until a connection opens
    shows_progress = True  # it shares its connections with the requests, so its reply shows that their queue moves

    # What has happened on its way.
    repeated = False  # an earlier copy may have run, or may still be under way
    is_delivered = False  # a server may have the last copy, and has not redirected it
    retries = False  # the last error is a fault of one connection, so another one gets the call
    passes_requests = False  # it has borrowed a connection, while the requests may stand still behind an opening
    was_in_batch = False  # a batch has got its reply
    opening: Attempt[None] | None = None  # the first opening that it has waited for at the current master
    address: Address = ()  # where the last copy was sent
    sent_at = 0.0  # and when; 0 if no socket has carried it
    outcomes: list[Any]  # if reads have followed that copy: its own reply or error and then theirs, as they arrive

    def __init__(self, key: bytes, words: Sequence[object], time_left: Callable[[], float]) -> None:
        self.key = key
        self.words = words
        self.time_left = time_left
        self.outcomes = []

    @property
    def lacks_reads(self) -> bool:
        """Whether the command has got its reply, but a read behind it has not. `error` is then that of the read."""
        return 0 < len(self.outcomes) <= len(self.reads)

    def begin(self, address: Address) -> Sequence[object]:
        """Returns the words, in the moment before they are sent. Check `time_left` afterwards."""
        self.sent_at = now()
        self.is_delivered = True
        self.address = address
        self.outcomes = []
        return self.words

    def abandon(self) -> None:
        """Tells the thread or task that has the call to give up. If `sent_at` is 0 afterwards, it is never sent."""
        self.time_left = lambda: 0

    def glance(self) -> float:
        """Returns how long a thread may wait for the socket before it checks whether the reply is still needed."""
        return max(MIN_GLANCE, min(GLANCE, self.time_left()))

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
        if time < looked_at + MIN_GLANCE:  # The request for a free lock looks several times in a row.
            return left - (time - looked_at)
        if not self.sent_at and (served_at := self._served_at(self.key)) > looked_at:
            left, looked_at = MAX_SILENCE, served_at
        left -= min(time - looked_at, nap(left))
        left = max(min(left, MAX_SILENCE), self._end() - time)
        self._last_look = left, time
        return left


def first_reply(outcomes: Sequence[object]) -> Any:
    """Returns the reply to a command that reads have followed, or raises its error. Theirs do not count."""
    if isinstance(outcomes[0], Exception):
        raise outcomes[0]
    return outcomes[0]


def is_large(words: Iterable[object]) -> bool:
    size = 0
    for word in words:
        size += len(word) if isinstance(word, (str, bytes, memoryview)) else NUMBER_SIZE
    return size >= LARGE


def nap(left: float) -> float:
    """Returns how long to sleep with this much time left. A delay can hide in a nap, so naps shorten near the end."""
    if left <= MIN_NAP:
        return left
    return max(left - MAX_SILENCE, min(left / 2, MAX_SLEEP), MIN_NAP)
