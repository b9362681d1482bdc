"""The state that all locks of a client share within one process."""

import os
import threading
import time
from contextlib import suppress
from functools import partial
from typing import NamedTuple, Protocol

from .._native import NoThread
from .._net._client import Address
from .._net._connection import Purpose
from .._net._router import Router
from .._net._sentinels import Sentinels
from .._net._topology import MAX_LOOKUP_AGE
from .._system._background import IDLE_TIME, ThreadPool, Threads
from .._system._clock import now
from ._listeners import Listeners
from ._owner import Listener


class Member(Listener, Protocol):
    """What a runtime needs of a request."""

    is_next: bool

    def announce(self) -> None: ...


class LocalQueue[M: Member](list[M]):
    """A local queue, in the order of arrival. The first callers ask the server."""

    has_given_up = False  # the latest of those to leave has got no lock


class _Halt(NamedTuple):
    """One value, so that no other thread sees the time of one halt with the thread of another."""

    until: float
    exempt_thread: int | None


class Runtime[M: Member]:
    """The requests, connections and threads of a client."""

    def __init__(self, router: Router) -> None:
        self.router = router
        self.listeners = Listeners(router)
        self.timer = router.timer
        router.on_new_master = partial(self.listeners.wake, even_refused=True)
        router.blockers.on_opening_ended = self._announce_to_next
        self.requests: set[M] = set()  # those that the server may know; any thread changes it, so loops use a copy
        self.local_queues: dict[object, LocalQueue[M]] = {}
        self.probe_queue: list[M] = []  # the holders that await the verdict of the probe
        # Both only become true, in this order. With one state, a second `close` could take the first one back.
        self.closing = False  # waits and holds end, but releases are still sent
        self.closed = False  # nothing is sent
        self._halt: _Halt | None = None
        self._pid = os.getpid()
        self._pools: dict[tuple[Address | None, Purpose], ThreadPool] = {}
        self._requested_at = 0.0  # the last `add`, only with Sentinel
        self._sentinel_watch = Threads(1, self._watch_sentinels, self._is_in_use)

    @property
    def inherited(self) -> bool:
        """Whether the runtime belongs to the process from which this one was forked."""
        return self._pid != os.getpid()

    def halt(self, seconds: float, *, but_thread: int | None = None) -> None:
        """Holds requests back while the process ends, because nobody would free their locks."""
        self._halt = _Halt(now() + seconds, but_thread)

    @property
    def halted(self) -> bool:
        """Whether the requests of the calling thread must wait."""
        halt = self._halt
        if halt is None:
            return False
        return now() < halt.until and threading.get_ident() != halt.exempt_thread

    def add(self, request: M) -> None:
        self.requests.add(request)
        self.listeners.join(request)
        if self.router.connector.has_sentinels:
            self._requested_at = now()
            with suppress(NoThread):  # At the system's limit of threads, the next request tries again.
                self._sentinel_watch.start()

    def remove(self, request: M) -> None:
        self.listeners.leave(request)
        self.requests.discard(request)

    def pool(self, key: bytes, purpose: Purpose) -> ThreadPool:
        """Pools are separate, so that neither requests nor a silent master delay the extension of other leases."""
        name = (self.router.topology.last(key), purpose)
        # `setdefault` gives all threads the same pool. `get` avoids creating an unused pool in each call.
        return self._pools.get(name) or self._pools.setdefault(name, ThreadPool())

    def close(self) -> None:
        """Ends the threads and connections."""
        self.closed = True
        self.requests.clear()
        self.listeners.closed = True
        self.timer.close()
        for pool in self._pools.copy().values():
            pool.close()
        self.router.close()

    def _announce_to_next(self) -> None:
        for request in self.requests.copy():
            if request.is_next:
                request.announce()

    def _is_in_use(self) -> bool:
        if self.closed:
            return False
        return bool(self.requests) or now() < self._requested_at + IDLE_TIME

    def _watch_sentinels(self) -> None:
        """A deposed master can go on extending leases, so only the sentinels can reveal a failover."""
        sentinels = self.router.topology
        assert isinstance(sentinels, Sentinels)
        with sentinels.stay_connected():
            while self._is_in_use():
                before = sentinels.searched_at
                sentinels.refresh()
                if now() >= before + MAX_LOOKUP_AGE:  # Requests may wait for this reply.
                    for request in self.requests.copy():
                        request.announce()
                time.sleep(MAX_LOOKUP_AGE / 2)
