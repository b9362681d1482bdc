"""Listens for the messages of NOTIFY."""

import threading
from contextlib import suppress
from typing import Any, Protocol

from ._client import Address
from ._clock import now
from ._errors import code, doubts_master, is_temporary
from ._lane import IDLE_TIME
from ._masters import Cluster
from ._native import start_thread
from ._owners import new_owner
from ._servers import GLANCE, Servers

RECONNECT_PAUSE = 0.05
REFUSED_PAUSE = 10.0
SHARD_GLANCE = 0.02  # how soon a subscription gets a new shard channel


class Listener(Protocol):
    """A request or a hold."""

    owner: bytes
    address: Address | None  # the master that has answered last
    channel: bytes  # the channel that this master knows

    def wake(self) -> None: ...


class Notices:
    """Wakes listeners when they should ask again. It has one subscription for each master that is in use."""

    def __init__(self, servers: Servers) -> None:
        self.servers, self.channel = servers, new_owner("grants")
        self.refused = False  # the server does not accept NOTIFY
        self.closed = threading.Event()
        self._mutex = threading.Lock()
        self._owners: dict[bytes, list[Listener]] = {}
        self._subscriptions: dict[Address, _Subscription] = {}

    def join(self, listener: Listener) -> None:
        """Registers a request before it is sent, because a message can overtake the reply."""
        with self._mutex:
            self._owners.setdefault(listener.owner, []).append(listener)

    def leave(self, listener: Listener) -> None:
        with self._mutex:
            if others := [other for other in self._owners.pop(listener.owner, ()) if other is not listener]:
                self._owners[listener.owner] = others

    def queue_channel(self, key: bytes) -> bytes:
        """Returns the channel for a waiter. In a cluster, it must be in the slot of the key."""
        masters = self.servers.masters
        return masters.tag(key) + self.channel if isinstance(masters, Cluster) else self.channel

    def hears(self, address: Address | None, channel: bytes) -> bool:
        subscription = None if address is None else self._subscriptions.get(address)
        return subscription is not None and channel in subscription.channels

    def listen(self, address: Address, channel: bytes) -> None:
        """Subscribes in the background if necessary, and then wakes the listeners of the channel."""
        with self._mutex:
            if not (subscription := self._subscriptions.get(address)):
                subscription = _Subscription(self, address)
                try:
                    start_thread(subscription.run)
                except RuntimeError:  # At the system's limit of threads, waiters poll.
                    return
                self._subscriptions[address] = subscription
            subscription.wanted.add(channel)

    def wake(self, *, owner: bytes | None = None, channel: bytes | None = None) -> None:
        with self._mutex:
            groups = [self._owners.get(owner, [])] if owner else self._owners.values()
            listeners = [each for group in groups for each in group if channel in (None, each.channel)]
        for listener in listeners:
            with suppress(RuntimeError):  # No thread can start now.
                listener.wake()

    def review(self, subscription: "_Subscription") -> set[bytes]:
        """Returns the channels that were in use since the last review. If there are none, the subscription must end."""
        with self._mutex:
            listeners = (each for group in self._owners.values() for each in group)
            current = {each.channel for each in listeners if each.address == subscription.address}
            used, subscription.wanted = subscription.wanted | current, current
            if self.refused or not used:
                del self._subscriptions[subscription.address]
                return set()
            return used


class _Subscription:
    """One connection to a master. Only its own thread uses it."""

    def __init__(self, notices: Notices, address: Address) -> None:
        self.address = address
        self.wanted: set[bytes] = set()
        self.channels: set[bytes] = set()  # those whose messages arrive
        self._notices, self._servers = notices, notices.servers
        self._connection: Any = None

    def run(self) -> None:
        review_at, pause = now() + IDLE_TIME, 0.0
        while not self._notices.closed.wait(pause):
            try:
                if now() >= review_at:
                    if not (used := self._notices.review(self)):
                        break
                    review_at = now() + IDLE_TIME
                    self._keep_only(used)
                self._serve(review_at)
                pause = 0
            except Exception as error:  # A credential provider can raise anything.
                pause = RECONNECT_PAUSE if is_temporary(error, reached=True) else REFUSED_PAUSE
                if self._disconnect():
                    self._servers.masters.doubt(self.address)
                    self._notices.wake()  # Messages may be missing, or the master may be another one.
        self._disconnect()

    def _disconnect(self) -> bool:
        """Tells whether messages have arrived until now."""
        connection, channels, self._connection, self.channels = self._connection, self.channels, None, set()
        if connection:
            connection.disconnect()
        return bool(channels)

    def _serve(self, end: float) -> None:
        plain, connector = self._notices.channel, self._servers.connector
        self._connection = self._connection or connector.connect(self.address, decode_responses=False)
        # A repeated SUBSCRIBE finds a dead connection, and needs no permission for PING.
        self._command(b"subscribe", plain)
        if plain not in self.channels:
            self.channels.add(plain)
            self._notices.wake()
        refused: set[bytes] = set()
        while now() < end and not self._notices.closed.is_set():
            for channel in self.wanted.copy() - self.channels - refused:
                if not self._add_shard(channel):
                    refused.add(channel)
            if self._connection.can_read(SHARD_GLANCE if connector.is_cluster else GLANCE):
                self._receive()

    def _add_shard(self, channel: bytes) -> bool:
        """A waiter is told on a shard channel, and the holder that it becomes on a plain one of the same name."""
        if not (self._try(b"ssubscribe", channel) and self._try(b"subscribe", channel)):
            return False
        self.channels.add(channel)
        self._notices.wake(channel=channel)
        return True

    def _keep_only(self, used: set[bytes]) -> None:
        for channel in self.channels - used - {self._notices.channel}:
            self.channels.discard(channel)
            self._try(b"sunsubscribe", channel)
            self._try(b"unsubscribe", channel)

    def _try(self, verb: bytes, channel: bytes) -> bool:
        """Tells whether the server accepts a command. It refuses if the slot has moved, or by an ACL."""
        try:
            self._command(verb, channel)
        except Exception as error:
            if not code(error):
                raise
            if doubts_master(error):
                self._servers.masters.doubt(self.address)
            return False
        return True

    def _command(self, verb: bytes, channel: bytes) -> None:
        self._connection.send_command(verb, channel)
        while self._connection.can_read(self._servers.connector.timeout):
            if self._receive() == (verb, channel):
                return
        raise self._servers.connector.silence()

    def _receive(self) -> tuple[bytes, bytes]:
        kind, channel, owner = self._connection.read_response()
        if kind in (b"message", b"smessage"):
            self._notices.wake(owner=owner)
        elif kind == b"sunsubscribe" and channel in self.channels:  # The slot has moved.
            self.channels.discard(channel)
            self._servers.masters.doubt(self.address)
            self._notices.wake(channel=channel)
        return kind, channel
