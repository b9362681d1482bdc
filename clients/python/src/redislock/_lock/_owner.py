"""The name that a lock and its nested locks share."""

import os
import socket
from collections.abc import Sequence
from functools import cache
from typing import Protocol

from .._net._call import Call
from .._net._client import Address

# A message names only the owner, so all its requests ask the server again. The limit keeps that cost linear.
MAX_LOCKS_OF_OWNER = 32


def unique_name(name: str) -> bytes:
    """Returns a name that tells an operator who holds a lock."""
    unique = os.urandom(8).hex()
    return f"{_process_name(os.getpid())}:{name:.100}:{unique}".encode(errors="replace")


@cache
def _process_name(pid: int) -> str:
    """Asking for the host lets another thread run, which is costly in a crowd."""
    return f"{socket.gethostname():.64}:{pid}"


class Listener(Protocol):
    """A request that waits or holds."""

    owner: Owner
    address: Address | None  # the master that has replied last
    channel: bytes  # the channel that this master knows
    is_refused: bool  # it pauses after an error reply

    def wake(self) -> None: ...
    def become_next(self) -> None: ...


class Owner:
    """A name, and the keys that it cannot request now.

    Two requests of one owner for one key would share a hold, and CANCEL bars an owner from a key.
    """

    is_unsettled = False  # a write is unconfirmed or halted, and no guard or commit has worked since

    def __init__(self, name: bytes, keys: Sequence[bytes]) -> None:
        self.name = name
        self.listeners: set[Listener] = set()
        self.writes: dict[Call, Listener] = {}  # those that are under way, with their requests
        # Maps each reserved key to the `keys` object of the request that has reserved it. Two requests can have equal
        # keys, so `reserve` and `free` compare these objects with `is`.
        self._keys = dict.fromkeys(keys, keys)

    def reserve(self, keys: Sequence[bytes]) -> bool:
        """Reserves all of the keys or none."""
        if len(self.listeners) >= MAX_LOCKS_OF_OWNER:
            return False
        for key in keys:
            reserved_by = self._keys.setdefault(key, keys)  # It is atomic, so only one request gets the key.
            if reserved_by is not keys:
                self.free(keys)
                return False
        return True

    def free(self, keys: Sequence[bytes]) -> None:
        """Makes reserved keys available again. The server must know nothing of this owner for them."""
        for key in keys:
            if self._keys.get(key) is keys:
                self._keys.pop(key, None)
