"""Runs requests in the background, so that no caller depends on a socket."""

import heapq
import itertools
import threading
from collections.abc import Callable

from ._clock import LONGEST_SLEEP, now

THREADS = 8
IDLE_TIME = 2.0


class Lane:
    """A few threads that run jobs at given times, and end when there are none.

    ThreadPoolExecutor has no timers, and would keep the program alive while a server does not answer.
    """

    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._changed = threading.Condition(self._mutex)
        self._jobs: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._threads = self._busy = 0

    def submit(self, job: Callable[[], None], delay: float = 0) -> None:
        """Runs the job, which must not raise, after the delay."""
        with self._mutex:
            heapq.heappush(self._jobs, (now() + delay, next(self._order), job))
            self._call_thread()

    def _call_thread(self) -> None:
        if self._busy == self._threads < THREADS:
            try:
                threading.Thread(target=self._work, name="redislock", daemon=True).start()
                self._threads += 1
            except RuntimeError:  # At the system's limit of threads, the running ones do the job.
                if not self._threads:
                    raise
        self._changed.notify()

    def _work(self) -> None:
        while job := self._next():
            job()
            with self._mutex:
                self._busy -= 1

    def _next(self) -> Callable[[], None] | None:
        with self._mutex:
            while self._changed.wait_for(lambda: self._jobs, IDLE_TIME):
                if (delay := self._jobs[0][0] - now()) > 0:
                    self._changed.wait(min(delay, LONGEST_SLEEP))
                    continue
                job = heapq.heappop(self._jobs)[2]
                self._busy += 1
                if self._jobs:
                    self._call_thread()
                return job
            self._threads -= 1
            return None
