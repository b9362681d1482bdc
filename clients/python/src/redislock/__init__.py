"""Distributed locks for Redis and Valkey servers that have loaded the module redis-lock."""

from ._asyncio import AsyncHold, AsyncLocks
from ._dropin import Lock
from ._errors import Deadlock, LockError, LockLost, LockTaken, NestedLock, Quarantine
from ._options import Options
from ._threads import Hold, Locks

__all__ = [
    "AsyncHold",
    "AsyncLocks",
    "Deadlock",
    "Hold",
    "Lock",
    "LockError",
    "LockLost",
    "LockTaken",
    "Locks",
    "NestedLock",
    "Options",
    "Quarantine",
]
