"""The errors of the package, and what the errors of the server mean."""

from redis import exceptions


class LockError(Exception):
    """The base of the errors of this package."""


class LockLost(LockError):
    """The lock was lost. Stop writing, because somebody else may hold it now."""


class LockTaken(LockError):
    """Others still held the lock when the wait ended."""


class Quarantine(LockError):
    """The server grants no locks for a while, because it may not know all locks after a restart or failover."""


class Deadlock(LockError):
    """The request would wait for somebody who waits for an enclosing lock."""


class NestedLock(LockError):
    """The work of a lock has requested the key of that lock again."""


def code(error: Exception) -> str:
    """Returns the first word of an error reply. redis-py removes ERR and the words for which it has a class."""
    return str(error).partition(" ")[0] if isinstance(error, exceptions.ResponseError) else ""


def lacks_module(error: Exception) -> bool:
    """Recognizes the replies of Redis and Valkey to an unknown command."""
    return bool(code(error)) and str(error).startswith("unknown command")


def refuses_notify(error: Exception) -> bool:
    """Recognizes an ACL without the channel, and a module that knows NOTIFY only with QUEUE."""
    return "the channel of NOTIFY" in str(error) or (code(error) == "syntax" and "NOTIFY" in str(error))


def explain(error: Exception, label: str) -> Exception:
    """Translates an error of LOCK.ACQUIRE for the keys in `label`."""
    if lacks_module(error):
        return LockError("this server has not loaded redis-lock")
    text = str(error).partition(" ")[2]
    match code(error):
        case "WRONGTYPE":
            return LockTaken(f"{label} is held by a client of another kind: try again")
        case "QUARANTINE":
            return Quarantine(f"no locks are granted during the quarantine, because {text}")
        case "DEADLOCK":
            return Deadlock(text)
        case "ttl-ms" | "keep-ms":
            return ValueError(f"ttl or at_least is too long for this server: {error}")
    return error


def is_temporary(error: Exception, *, reached: bool) -> bool:
    """Tells whether a later request can succeed. If the server was never `reached`, its address is probably wrong."""
    match error:
        case exceptions.AuthenticationError():
            return False
        case exceptions.BusyLoadingError() | exceptions.ReadOnlyError():
            return True
        case exceptions.ClusterError() | exceptions.TryAgainError():
            return True
        case exceptions.ConnectionError() | exceptions.TimeoutError() | exceptions.RedisClusterException():
            return reached
    return code(error) in {"BUSY", "NOREPLICAS", "QUARANTINE", "UNBLOCKED", "WRONGTYPE"}
