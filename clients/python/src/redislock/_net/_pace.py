"""How many waiting calls travel together on one connection, as a *batch*."""

import math

MAX_BATCH = 8
# A reply that waits for a replica holds up the next. A lease counts from its request, so a batch must be quick.
BATCH_TIME = 0.05
MIN_BATCH_LEASE = 2.0  # The commands of a shorter lease travel alone, because a batch would use up too much of it.
DECAY = 0.9  # for each exchange. Quick replies between slow ones must not make the server look quick.


class Pace:
    """The time that one command has taken lately. Threads share it without a mutex, because it is an estimate."""

    def __init__(self) -> None:
        self._seconds = BATCH_TIME

    def record(self, seconds: float) -> None:
        self._seconds = max(seconds, DECAY * self._seconds)

    def record_trouble(self) -> None:
        """Leaves the next calls to travel alone."""
        self.record(BATCH_TIME)

    def batch_size(self, waiting: int, senders: int) -> int:
        """Leaves each of the other senders its share of the waiting calls."""
        share = math.ceil(waiting / senders)
        in_time = int(BATCH_TIME / max(self._seconds, BATCH_TIME / MAX_BATCH))
        return min(share, in_time)
