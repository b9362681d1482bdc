"""Names units of work."""

import os
import socket
import threading
from collections.abc import Collection


def new_owner(name: str) -> bytes:
    """Returns a unique owner that tells an operator who holds a lock."""
    return f"{socket.gethostname():.64}:{os.getpid()}:{name:.100}:{os.urandom(8).hex()}".encode(errors="replace")


class Unit:
    """A unit of work: the owner that nested locks share, and the keys that this owner cannot request now.

    Two requests of one owner for one key would share a hold, and CANCEL bars an owner from a key.
    """

    def __init__(self, owner: bytes, keys: Collection[bytes]) -> None:
        self.owner = owner
        self._keys = set(keys)
        self._mutex = threading.Lock()

    def reserve(self, keys: Collection[bytes]) -> bool:
        """Reserves all of the keys or none."""
        with self._mutex:
            free = self._keys.isdisjoint(keys)
            if free:
                self._keys.update(keys)
            return free

    def free(self, keys: Collection[bytes]) -> None:
        """Makes keys available for which the server knows nothing of this owner."""
        with self._mutex:
            self._keys.difference_update(keys)
