"""Warns if the user's client goes where the package cannot follow.

Most overrides only trace or count. So only those that are likely to choose the address cause a warning.
"""

import logging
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
        # A lazy proxy can build a new client for each use, so the package does not look at it again.
        self._client = client if any(map(_is_of_library, type(client).__mro__)) else None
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
        # A property can fail outside a request, and a stand-in for a pool may have no settings.
        pool = getattr(self._client, "__dict__", {}).get("connection_pool")
        if not isinstance(getattr(pool, "connection_kwargs", None), dict):
            return
        self._first_place = self._first_place or _place_of(self._pool)
        place = _place_of(pool)
        if place and self._first_place and place != self._first_place:
            _warn_once(MOVED)


def _place_of(pool: Any) -> list[str] | None:
    """Returns None while a maintenance notification leads to the same database by another host."""
    settings = dict(pool.connection_kwargs)  # Another thread can change them.
    if settings.get("maintenance_notification_hash"):
        return None
    return [getattr(pool, "service_name", ""), *(str(settings.get(name) or it) for name, it in _PLACE.items())]


def _is_replaced(owner: object, name: str) -> bool:
    part = getattr(owner, name, None)
    return hasattr(part, "__module__") and not _is_of_library(part)


def _is_of_library(part: object) -> bool:
    return str(part.__module__).partition(".")[0] in ("redis", "valkey")


@cache
def _warn_once(text: str) -> None:
    logging.getLogger("redislock").warning("the locks %s", text)
