"""The one subscription of a master."""

import time
from typing import Any, Protocol

from .._errors import code, is_temporary, is_timeout, suggests_failover
from .._system._background import IDLE_TIME
from .._system._clock import now
from ._call import GLANCE
from ._client import Address
from ._connection import Connection
from ._health import BACK_OFF
from ._router import Router

REFUSED_PAUSE = 10.0  # before the next connection, after an error that will not pass by itself
SHARD_GLANCE = 0.02  # how soon a subscription gets a new shard channel


class Audience(Protocol):
    """What a subscription needs of the listeners that it serves."""

    router: Router
    channel: bytes
    refused: bool
    closed: bool

    def channels_at(self, address: Address) -> set[bytes]: ...
    def wake(self, *, channel: bytes | None = None) -> None: ...
    def deliver(self, message: bytes) -> None: ...


class Subscription:
    """One connection to a master. Only its own thread uses it. Other threads add to `wanted`, and read `channels`.

    A message is lost while its channel is not subscribed. So the listeners are woken whenever a channel comes or goes.
    """

    def __init__(self, listeners: Audience, address: Address) -> None:
        self.address = address
        self.wanted: set[bytes] = set()  # the channels that were in use at the last review, or since
        self.channels: set[bytes] = set()  # those whose messages arrive
        self._listeners = listeners
        self._router = listeners.router
        self._health = self._router.master(address).health
        self._made_at = now()
        self._connection: Connection | None = None
        self._aside: Connection | None = None  # It is silent, and stays open until another one has replied.
        self._connect_at = 0.0  # no new connection before this time

    @property
    def is_obsolete(self) -> bool:
        return self._listeners.closed or self._made_at <= self._health.deposed_at

    def run(self) -> None:
        """Returns when no listener has used the subscription for a while, or when it is obsolete."""
        review_at = now() + IDLE_TIME
        while not self.is_obsolete:
            try:
                if now() >= review_at:
                    current = self._listeners.channels_at(self.address)
                    used = self.wanted | current
                    self.wanted = current
                    if self._listeners.refused or not used:
                        break
                    review_at = now() + IDLE_TIME
                    self._keep_only(used)
                if self._connection or now() >= self._connect_at:
                    self._serve(review_at)
                else:
                    time.sleep(max(0, min(GLANCE, self._connect_at - now())))
            except Exception as error:  # A credential provider can raise anything.
                self._drop_after(error)
        self._disconnect()
        self._close_aside()

    def _drop_after(self, error: Exception) -> None:
        if not is_temporary(error, reached=True):
            self._connect_at = now() + REFUSED_PAUSE
        # The server may only be slow, and may have no room for another connection.
        if is_timeout(error) and self._connection and not self._aside:
            self._aside = self._connection
            self._connection = None
        self._drop()

    def _drop(self) -> None:
        had_messages = bool(self.channels)
        self._disconnect()
        if had_messages:
            self._router.topology.invalidate(self.address)
            self._listeners.wake()  # Messages may be missing, or the master may be another one.

    def _disconnect(self) -> None:
        self.channels = set()
        connection = self._connection
        if connection:
            self._connection = None
            connection.raw.disconnect()

    def _close_aside(self) -> None:
        aside = self._aside
        if aside:
            self._aside = None
            aside.raw.disconnect()

    def _connect(self) -> Connection:
        """Returns the silent connection if it has replied after all, or else a new one."""
        aside = self._aside
        if aside:
            self._aside = None
            try:
                if aside.raw.can_read(0):
                    return aside
                self._aside = aside
            except Exception:
                aside.raw.disconnect()
        return Connection(self._router.connector.connect(self.address, decode_responses=False))

    def _serve(self, end: float) -> None:
        """Subscribes, and delivers messages until the time `end`."""
        plain = self._listeners.channel
        glance = SHARD_GLANCE if self._router.connector.is_cluster else GLANCE
        if not self._connection:
            self._connect_at = now() + BACK_OFF
            self._connection = self._connect()
        # A repeated SUBSCRIBE finds a dead connection, and needs no permission for PING.
        self._command(b"subscribe", plain)
        self._close_aside()
        if plain not in self.channels:
            self.channels.add(plain)
            self._listeners.wake()
        refused: set[bytes] = set()
        while now() < end and not self.is_obsolete:
            if self._health.outdates(self._connection):
                self._drop()
                return
            missing = self.wanted.copy() - self.channels - refused
            for channel in missing:
                if not self._add_shard(channel):
                    refused.add(channel)
            if self._raw.can_read(glance):
                self._receive()

    @property
    def _raw(self) -> Any:
        assert self._connection
        return self._connection.raw

    def _add_shard(self, channel: bytes) -> bool:
        """A waiter gets messages on a shard channel. As a holder, it gets them on a plain channel of the same name."""
        if not self._try(b"ssubscribe", channel):
            return False
        if not self._try(b"subscribe", channel):
            return False
        self.channels.add(channel)
        self._listeners.wake(channel=channel)
        return True

    def _keep_only(self, used: set[bytes]) -> None:
        for channel in self.channels - used - {self._listeners.channel}:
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
            if suggests_failover(error):
                self._router.topology.invalidate(self.address)
            return False
        return True

    def _command(self, verb: bytes, channel: bytes) -> None:
        """Sends a command, and delivers the messages that come before its reply."""
        self._raw.send_command(verb, channel)
        while self._raw.can_read(self._router.connector.timeout):
            if self._receive() == (verb, channel):
                return
        raise self._router.connector.silence()

    def _receive(self) -> tuple[bytes, bytes]:
        kind, channel, message = self._raw.read_response()
        if kind in (b"message", b"smessage"):
            self._listeners.deliver(message)
        elif kind == b"sunsubscribe" and channel in self.channels:  # The slot has moved.
            self.channels.discard(channel)
            self._router.topology.invalidate(self.address)
            self._listeners.wake(channel=channel)
        return kind, channel
