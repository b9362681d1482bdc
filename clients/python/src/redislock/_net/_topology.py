"""Knows which server is the master of a key."""

import random
import threading
from binascii import crc_hqx
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from .._errors import is_timeout
from .._system._attempt import Attempt, StillOpening
from .._system._background import Wakeup
from .._system._clock import LONG_AGO, now
from ._client import MAX_SILENCE, Address, Connector
from ._health import BACK_OFF

SLOTS = 16384
MAX_TAG = 200  # A longer hash tag is replaced, so that the name of a channel stays short.
MAX_LOOKUP_AGE = 1.0  # of the reply of a sentinel or a node
MAX_LOOKUP_SILENCE = 1.0  # before the next node is asked too


class Topology:
    """A single server. The subclasses have several.

    It caches the masters. Callers read the cache without a mutex. Only the package's threads search, one at a time.
    """

    def __init__(self, connector: Connector, depose: Callable[[Address], None]) -> None:
        self._connector = connector
        self._depose = depose
        self.searched_at = LONG_AGO  # the end of the last search, also of a failed one
        self._masters: set[Address] = set()
        self._invalid: set[Address] = set()  # masters that may have been replaced since the last search
        self._mutex = threading.Lock()  # Only the package's threads take it, and they wait for no release.
        self._next_search = 0.0  # while the trouble lasts
        self._failure: Exception | None = None  # of the last search
        self._replied = Wakeup()

    @property
    def is_stale(self) -> bool:
        """Whether a request should wait for a newer reply of the sentinels."""
        return False

    @property
    def has_seen_outage(self) -> bool:
        """Whether a sentinel has said that the master is down. The client's settings are then right."""
        return False

    def last(self, key: bytes) -> Address | None:
        """Returns the last known master, without a request."""
        return ()

    def known(self, key: bytes) -> Address | None:
        """Returns the last known master, unless it is invalid."""
        address = self.last(key)
        return None if address in self._invalid else address

    def find(self, key: bytes) -> Address:
        """Returns the master, and asks for it if necessary."""
        address = self.known(key)
        if address is not None:
            return address
        with self._mutex:
            address = self.known(key)  # Another thread may have searched meanwhile.
            if address is not None:
                return address
            if now() >= self._next_search:
                self._update()
                self._next_search = now() + BACK_OFF
            if self._failure:
                raise self._failure.with_traceback(None)  # Otherwise the traceback would grow with each raise.
            address = self.last(key)
            if address:
                return address
        raise self._connector.library.exceptions.ClusterDownError("no master serves the slot of the key")

    def invalidate(self, address: Address) -> None:
        """Makes `find` ask again for the keys of this server."""
        if address:  # No other server can replace a single one.
            self._invalid.add(address)

    def revalidate(self, address: Address) -> None:
        """Takes `invalidate` back."""
        self._invalid.discard(address)

    def _update(self) -> None:
        before = self._masters
        try:
            self._masters = self._search()
            self._failure = None
            self._invalid = set()
        except Exception as error:
            self._failure = error
        self.searched_at = now()
        for address in before - self._masters:
            self._depose(address)

    def _search(self) -> set[Address]:
        """Asks the servers, and returns all masters."""
        raise NotImplementedError


class Cluster(Topology):
    """The masters of a cluster."""

    def __init__(self, connector: Connector, depose: Callable[[Address], None]) -> None:
        super().__init__(connector, depose)
        self._given = connector.client.nodes_manager
        self._slots: list[Address | None] = [None] * SLOTS
        self._nodes: list[Address] = []
        self._slot = connector.client.keyslot
        self._queries: dict[Address, Attempt[Any]] = {}  # for each node, the one whose outcome no search has used

    def last(self, key: bytes) -> Address | None:
        return self._slots[self._slot(key)]  # type: ignore[no-any-return]

    def tag(self, key: bytes) -> bytes:
        """Returns a short hash tag of the key's slot."""
        after_brace = key.partition(b"{")[2]
        inner, closing_brace, _ = after_brace.partition(b"}")
        tag = inner if inner and closing_brace else key  # the part that the server hashes
        fits_in_braces = 0 < len(tag) <= MAX_TAG and b"}" not in tag
        if not fits_in_braces:
            tag = _number_in(self._slot(key))
        return b"{%b}" % tag

    def parse(self, host: str, port: int, sender: Address) -> Address:
        """Returns the address at which this client reaches a server that another one has named."""
        if not host and sender:  # An empty host means that of the sender.
            host = sender[0]
        return tuple(self._given.remap_host_port(host, port))

    def _search(self) -> set[Address]:
        seeds = [(node.host, node.port) for node in list(self._given.startup_nodes.values())]
        known = list(dict.fromkeys(self._nodes + seeds))
        known.sort(key=lambda node: node in self._invalid)  # Nodes that have just failed are asked last.
        node, ranges = self._ask_in_turn(known)
        slots: list[Address | None] = [None] * SLOTS
        nodes: list[Address] = []
        for first, last, *servers in ranges:
            addresses = [self.parse((host or b"").decode(), port, node) for host, port, *_ in servers]
            slots[first : last + 1] = addresses[:1] * (last + 1 - first)  # The first server is the master.
            nodes += addresses
        random.SystemRandom().shuffle(nodes)  # A node can be cut off, so the next search begins anywhere.
        self._slots = slots  # Callers read it meanwhile, so it is replaced as a whole.
        self._nodes = nodes
        masters = [slots[first] for first, *_ in ranges]
        return {master for master in masters if master}

    def _ask_in_turn(self, servers: list[Address]) -> tuple[Address, Any]:
        """Returns the first reply. A slow server's reply still counts, also in the next search."""
        asked: dict[Address, Attempt[Any]] = {}
        for server in servers:
            asked[server] = self._query(server)
            is_last = len(asked) == len(servers)
            end = now() + (MAX_SILENCE if len(servers) == 1 else MAX_LOOKUP_SILENCE)
            while True:
                ended = {other: query for other, query in asked.items() if query.ended_at}
                for other, query in ended.items():
                    self._queries.pop(other, None)
                    if not query.error:
                        return other, query.result
                # Each query that has ended has failed. After the last server, the slow ones still get their time.
                have_all_failed = len(ended) == len(asked)
                is_next_due = server in ended and not is_last
                if now() >= end or have_all_failed or is_next_due:
                    break
                self._replied.wait(end - now())
        errors = [query.error for query in asked.values() if query.error]
        if len(errors) < len(asked):
            raise StillOpening
        raise next(filter(is_timeout, errors), errors[-1])  # A slow server shows that the addresses may be right.

    def _query(self, server: Address) -> Attempt[Any]:
        """Asks a server, unless the last query is still open, or has just got its reply."""
        query = self._queries.get(server)
        if query:
            ended_at = query.ended_at
            if not ended_at or now() < ended_at + MAX_LOOKUP_AGE:
                return query
        query = Attempt(partial(self._ask, server), self._replied.set)
        self._queries[server] = query
        query.start()
        return query

    def _ask(self, node: Address) -> Any:
        connection = self._connector.connect(node, decode_responses=False)
        try:
            connection.send_command("CLUSTER", "SLOTS")
            if not connection.can_read(self._connector.timeout):
                raise self._connector.silence()
            return connection.read_response()
        finally:
            connection.disconnect()


@cache
def _number_in(slot: int) -> bytes:
    """Returns the smallest number that, as a key, is in the slot."""
    number = 0
    while crc_hqx(b"%d" % number, 0) % SLOTS != slot:
        number += 1
    return b"%d" % number
