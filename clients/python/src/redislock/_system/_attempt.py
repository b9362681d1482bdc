"""Work that can take longer than anybody waits for it."""

from collections.abc import Callable

from .._native import NoThread, start_thread
from ._clock import now


class StillOpening(Exception):
    """No connection has opened so far, but the attempts go on. The command has not been sent."""


class Attempt[T]:
    """Runs a job in a thread of its own, so that other connections or servers can be tried meanwhile.

    Nothing can abort an attempt to connect, not even `close`. Its thread stays until the timeout.
    """

    # `ended_at` is set last. So a thread that sees it also finds the result or the error.
    result: T
    error: Exception | None = None
    ended_at: float | None = None

    def __init__(self, job: Callable[[], T], on_end: Callable[[], None]) -> None:
        self.begun_at = now()
        self._job = job
        self._on_end = on_end

    def start(self) -> None:
        try:
            start_thread(self._run)
        except NoThread:  # The system is at its limit of threads.
            self._run()

    def _run(self) -> None:
        try:
            self.result = self._job()
        except Exception as error:
            self.error = error
        self.ended_at = now()
        self._on_end()
