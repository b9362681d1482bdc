"""Finds the master of a key."""

import copy
import itertools
import random
import threading
from binascii import crc_hqx
from contextlib import closing
from functools import cache
from typing import Any

from ._client import Address, Connector, PrivateLoop, own_settings
from ._clock import now

SLOTS = 16384
FRESH = 0.02  # how long the outcome of a search serves all who ask


class Masters:
    """A single server. The subclasses have several."""

    def __init__(self, connector: Connector) -> None:
        self._connector = connector
        self._doubted: set[Address] = set()
        self._mutex = threading.Lock()
        self._searched_at = -FRESH
        self._failure: Exception | None = None

    def last(self, key: bytes) -> Address | None:
        """Returns the last known master, without a request."""
        return ()

    def known(self, key: bytes) -> Address | None:
        """Returns the last known master, unless it is in doubt."""
        address = self.last(key)
        return None if address in self._doubted else address

    def find(self, key: bytes) -> Address:
        """Returns the master, and asks for it if necessary."""
        if (address := self.known(key)) is not None:
            return address
        with self._mutex:
            if now() > self._searched_at + FRESH:
                try:
                    self._search()
                    self._failure, self._doubted = None, set()
                except Exception as error:
                    self._failure = error
                self._searched_at = now()
            if self._failure:
                raise self._failure.with_traceback(None)
            if address := self.last(key):
                return address
        raise self._connector.library.exceptions.ClusterDownError("no master serves the slot of the key")

    def doubt(self, address: Address) -> None:
        """Makes `find` ask again for the keys of this server."""
        if address:  # No other server can replace a single one.
            self._doubted.add(address)

    def trust(self, address: Address) -> None:
        """Takes `doubt` back."""
        self._doubted.discard(address)

    def _search(self) -> None:
        raise NotImplementedError


class Sentinels(Masters):
    """The master that Sentinel names."""

    def __init__(self, connector: Connector) -> None:
        super().__init__(connector)
        self._master: Address | None = None
        self._pool = connector.client.connection_pool
        self._manager = copy.copy(self._pool.sentinel_manager)
        self._manager.sentinels = [self._twin(sentinel) for sentinel in self._manager.sentinels]

    def last(self, key: bytes) -> Address | None:
        return self._master

    def _search(self) -> None:
        with closing(PrivateLoop()) as loop:
            try:
                self._master = tuple(loop.finish(self._manager.discover_master(self._pool.service_name)))
            finally:
                for sentinel in self._manager.sentinels:
                    loop.finish(sentinel.connection_pool.disconnect())

    @staticmethod
    def _twin(client: Any) -> Any:
        pool = client.connection_pool
        return type(client)(connection_pool=type(pool)(connection_class=pool.connection_class, **own_settings(pool)))


class Cluster(Masters):
    """The masters of a cluster."""

    def __init__(self, connector: Connector) -> None:
        super().__init__(connector)
        self._given = connector.client.nodes_manager
        self._slots: list[Address | None] = [None] * SLOTS
        self._nodes: list[Address] = []
        self._slot = connector.client.keyslot

    def last(self, key: bytes) -> Address | None:
        return self._slots[self._slot(key)]  # type: ignore[no-any-return]

    def tag(self, key: bytes) -> bytes:
        """Returns a short hash tag of the key's slot."""
        inner, brace, _ = key.partition(b"{")[2].partition(b"}")
        tag = inner if inner and brace else key
        return b"{%b}" % (tag if 0 < len(tag) <= 200 and b"}" not in tag else _number_in(self._slot(key)))

    def parse(self, host: str, port: int, sender: Address) -> Address:
        """Returns the address at which this client reaches a server that another one has named."""
        address = (host or (sender[0] if sender else ""), port)
        return tuple(self._given.address_remap(address)) if self._given.address_remap else address

    def _search(self) -> None:
        seeds = [(node.host, node.port) for node in list(self._given.startup_nodes.values())]
        *others, last = sorted(dict.fromkeys(self._nodes + seeds), key=self._doubted.__contains__)
        for node in others:
            try:
                return self._ask(node)
            except Exception:
                self.doubt(node)
        return self._ask(last)

    def _ask(self, node: Address) -> None:
        connection = self._connector.connect(node, decode_responses=False)
        try:
            connection.send_command("CLUSTER", "SLOTS")
            if not connection.can_read(self._connector.timeout):
                raise self._connector.silence()
            ranges = connection.read_response()
        finally:
            connection.disconnect()
        slots: list[Address | None] = [None] * SLOTS
        nodes: list[Address] = []
        for first, last, *servers in ranges:
            addresses = [self.parse((host or b"").decode(), port, node) for host, port, *_ in servers]
            slots[first : last + 1] = addresses[:1] * (last + 1 - first)
            nodes += addresses
        random.SystemRandom().shuffle(nodes)  # A node can be cut off, so the next search begins anywhere.
        self._slots, self._nodes = slots, nodes


@cache
def _number_in(slot: int) -> bytes:
    return next(tag for number in itertools.count() if crc_hqx(tag := b"%d" % number, 0) % SLOTS == slot)


def masters_of(connector: Connector) -> Masters:
    return (Cluster if connector.is_cluster else Sentinels if connector.has_sentinels else Masters)(connector)
