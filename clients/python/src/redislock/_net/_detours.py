"""Warns if the user's client goes where the package cannot follow.

Most overrides only trace or count, so an override alone causes no warning.
"""

import logging
from contextlib import suppress
from functools import cache
from typing import Any

OWN_LOOKUP = "ignore your get_master_address, so they can go to another server: override Sentinel.discover_master"
OWN_CONNECTIONS = "ignore how your pool makes connections, so they go to localhost: give the pool a host or a path"
MOVED = "can stay at the client's old address or database: make a new client and new locks for the new one"

# The settings that choose the server and the database, with their defaults.
_PLACE = {"host": "localhost", "port": 6379, "path": "", "db": 0}


class Detours:
    """Watches the pool of a client. The package takes only its class and its settings for connections."""

    def __init__(self, client: Any, pool: Any) -> None:
        self._client = client
        self._pool = pool
        self._first_place: list[str] | None = None  # at the first lock, before which a program may change it
        settings = pool.connection_kwargs
        # With Sentinel, a connection asks this object for its address.
        if _is_replaced(settings.get("connection_pool"), "get_master_address"):
            _warn_once(OWN_LOOKUP)
        has_address = any(settings.get(name) for name in ("host", "port", "path", "connection_pool"))
        makes_connections = _is_replaced(pool, "make_connection") or _is_replaced(pool, "get_connection")
        if makes_connections and not has_address and not _is_replaced(pool, "connection_class"):
            _warn_once(OWN_CONNECTIONS)

    def warn_of_move(self) -> None:
        """A program can replace the pool, or change its settings. The package's open connections do not follow."""
        self._first_place = self._first_place or _place_of(self._pool)
        with suppress(AttributeError, LookupError, RuntimeError):  # A lazy proxy can lack its client in this context.
            place = _place_of(self._client.connection_pool)
            if place and self._first_place and place != self._first_place:
                _warn_once(MOVED)


def _place_of(pool: Any) -> list[str] | None:
    """Returns None while a maintenance notification leads to the same database by another host."""
    settings = dict(pool.connection_kwargs)  # Another thread can change them.
    if settings.get("maintenance_notification_hash"):
        return None
    return [getattr(pool, "service_name", ""), *(str(settings.get(name) or it) for name, it in _PLACE.items())]


def _is_replaced(owner: object, name: str) -> bool:
    module = getattr(getattr(owner, name, None), "__module__", None)
    return isinstance(module, str) and module.partition(".")[0] not in ("redis", "valkey")


@cache
def _warn_once(text: str) -> None:
    logging.getLogger("redislock").warning("the locks %s", text)
