"""What all locks of a client share within one process."""

import os
import threading
from typing import Any

from ._client import Address
from ._clock import now
from ._lane import Lane, Timer
from ._notices import Notices
from ._servers import Purpose, Servers


class Link:
    """The connections and threads of a client."""

    def __init__(self, servers: Servers) -> None:
        self.servers, self.notices, self.timer = servers, Notices(servers), Timer()
        self.claims: set[Any] = set()  # those that the server may know
        self.closing = self.closed = False
        self._halt: tuple[float, int | None] | None = None
        self._pid = os.getpid()
        self._lanes: dict[tuple[Address | None, Purpose], Lane] = {}

    @property
    def inherited(self) -> bool:
        """Whether the link belongs to the process from which this one was forked."""
        return self._pid != os.getpid()

    def halt(self, seconds: float, *, but_thread: int | None = None) -> None:
        """Holds requests back while the process ends, because nobody would free their locks."""
        self._halt = now() + seconds, but_thread

    @property
    def halted(self) -> bool:
        return (halt := self._halt) is not None and now() < halt[0] and threading.get_ident() != halt[1]

    def lane(self, key: bytes, purpose: Purpose) -> Lane:
        """Lanes are separate, so that neither requests nor a silent master delay the extension of other leases."""
        name = self.servers.masters.last(key), purpose
        return self._lanes.get(name) or self._lanes.setdefault(name, Lane())

    def close(self) -> None:
        """Ends the threads and connections."""
        self.closed = True
        self.claims.clear()
        self.notices.closed.set()
        self.timer.close()
        for lane in list(self._lanes.values()):
            lane.close()
        self.servers.close()
