"""A request, a release or a guarded command that a thread of the package sends for its caller."""

from collections.abc import Callable

from .._system._background import ThreadPool
from ._call import Call
from ._connection import Purpose
from ._router import Router


class Errand:
    """A job for a pool. In a crowd, it takes the next errands of that pool along, as a batch.

    Both functions run in the pool's thread. `make` returns None if there is nothing to send any more.
    """

    _pool: ThreadPool

    def __init__(
        self,
        router: Router,
        make: Callable[[], Call | None],
        conclude: Callable[[Call], None],
        *,
        travels_alone: bool,
        purpose: Purpose = "request",
    ) -> None:
        self._router = router
        self._make = make
        self._conclude = conclude
        self._purpose = purpose
        self._travels_alone = travels_alone

    def submit(self, pool: ThreadPool, *, urgent: bool = True) -> None:
        self._pool = pool
        pool.submit(self, urgent=urgent)

    def __call__(self) -> None:
        first = self._make()
        if not first:
            return
        errands = {first: self}

        def gather(size: int) -> list[Call]:
            while len(errands) < size and (errand := self._take_companion()):
                if call := errand._make():
                    errands[call] = errand
            return list(errands)

        if not self._travels_alone:
            self._router.try_send_batch(first.key, self._pool.backlog + 1, gather)
        # The calls that need another try come last, so that they delay no others.
        for call in sorted(errands, key=lambda call: not call.done):
            if not call.done:
                self._router.send(call, self._purpose)
            errands[call]._conclude(call)

    def _take_companion(self) -> Errand | None:
        job = self._pool.take_next()
        if isinstance(job, Errand) and not job._travels_alone:
            return job
        if job:
            self._pool.put_back(job)
        return None
