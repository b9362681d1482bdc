"""The name that a lock and its nested locks share."""

import os
import socket
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Protocol

from .._net._call import Call
from .._net._client import Address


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
    keys: Sequence[bytes]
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
        # Two requests can have equal keys, so the identity of its `keys` object stands for a request.
        self._keys = dict.fromkeys(keys, keys)  # each reserved key, with its request
        self._requests = {id(keys): keys}  # those that wait or hold, in the order of their arrival

    def admit(self, keys: Sequence[bytes], enclosing: Iterable[Listener]) -> bool:
        """Adds a nested request, and reserves its keys. Returns False if it needs an owner of its own.

        The server assumes that an owner releases nothing while it waits. So parallel requests of one owner would get
        false deadlocks.
        """
        outer = {id(request.keys) for request in enclosing}
        self._requests[id(keys)] = keys  # This comes first, so that the later of two threads sees the earlier one.
        has_sibling = next(request for request in self._requests.copy() if request not in outer) != id(keys)
        if not has_sibling and all(self._keys.setdefault(key, keys) is keys for key in keys):
            return True
        self.free(keys)
        self.dismiss(keys)
        return False

    def dismiss(self, keys: Sequence[bytes]) -> None:
        self._requests.pop(id(keys), None)

    def free(self, keys: Sequence[bytes]) -> None:
        """Makes reserved keys available again. The server must know nothing of this owner for them."""
        for key in keys:
            if self._keys.get(key) is keys:
                self._keys.pop(key, None)
