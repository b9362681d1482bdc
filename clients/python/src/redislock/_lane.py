"""The threads of the package. They end when they are idle, and never keep the program alive."""

import heapq
import itertools
import math
import threading
from collections import deque
from collections.abc import Callable

from ._clock import LONGEST_SLEEP, now
from ._native import start_thread

THREADS = 8
IDLE_TIME = 3.0

Job = Callable[[], None]


class Lane:
    """Runs jobs in order, with more threads when they queue up.

    ThreadPoolExecutor would keep the program alive while a server does not answer.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._urgent: deque[Job] = deque()
        self._jobs: deque[Job] = deque()
        self._threads = self._busy = 0
        self._closed = False

    def submit(self, job: Job, *, urgent: bool = True) -> None:
        """Runs the job, which must not raise."""
        with self._changed:
            if self._threads <= min(self._busy + len(self._urgent) + len(self._jobs), THREADS - 1):
                try:
                    start_thread(self._work)
                    self._threads += 1
                except RuntimeError:  # At the system's limit of threads, the running ones do the job.
                    if not self._threads:
                        raise
            (self._urgent if urgent else self._jobs).append(job)
            self._changed.notify()

    def close(self) -> None:
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    def _work(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._urgent or self._jobs or self._closed, IDLE_TIME)
                if not (jobs := self._urgent or self._jobs):
                    self._threads -= 1
                    return
                job = jobs.popleft()
                self._busy += 1
            job()
            del job  # It would keep its lock in memory.
            with self._changed:
                self._busy -= 1


class Timer:
    """Runs short jobs at given times. Most jobs are cancelled, which costs no change of the thread."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._times: list[tuple[float, int]] = []
        self._jobs: dict[int, Job] = {}
        self._numbers = itertools.count(1)
        self._alarm = math.inf  # when the thread looks next, if there is one
        self._closed = False

    def plan(self, time: float, job: Job) -> int:
        """Returns a number for `cancel`."""
        with self._changed:
            if len(self._times) > 2 * len(self._jobs) + 64:
                self._times = sorted(entry for entry in self._times if entry[1] in self._jobs)
            if self._alarm == math.inf:
                start_thread(self._work)
            if time < self._alarm:
                self._alarm = time
                self._changed.notify()
            self._jobs[number := next(self._numbers)] = job
            heapq.heappush(self._times, (time, number))
            return number

    def cancel(self, number: int) -> None:
        self._jobs.pop(number, None)

    def close(self) -> None:
        with self._changed:
            self._closed = True
            self._changed.notify()

    def _work(self) -> None:
        while job := self._next():
            try:
                job()
            except RuntimeError:  # No thread can start now.
                self.plan(now() + 0.05, job)
            del job

    def _next(self) -> Job | None:
        with self._changed:
            end = now() + IDLE_TIME
            while not self._closed and (self._jobs or now() < end):
                if self._times and self._times[0][0] <= now():
                    if job := self._jobs.pop(heapq.heappop(self._times)[1], None):
                        return job
                    end = now() + IDLE_TIME
                    continue
                self._alarm = min(self._times[0][0] if self._times else math.inf, now() + LONGEST_SLEEP)
                self._changed.wait(self._alarm - now())
            self._alarm = math.inf
            return None
