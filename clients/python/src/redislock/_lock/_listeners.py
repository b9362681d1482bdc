"""The waits and holds that a message of NOTIFY wakes."""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial

from .._native import NoThread, start_thread
from .._net._client import Address
from .._net._router import Router
from .._net._subscription import Subscription
from .._net._topology import Cluster
from ._owner import Listener, Owner, unique_name

# A channel with this ending also gets the name of an owner whose waiter has become first, with the same ending.
NEXT_ENDING = b"+next"


class Listeners:
    """Wakes listeners when they should ask again. It has one subscription for each master that is in use."""

    def __init__(self, router: Router) -> None:
        self.router = router
        self.channel = unique_name("grants") + NEXT_ENDING
        self.refused = False  # the server does not accept NOTIFY
        self.closed = False
        self._all: set[Listener] = set()
        self.owners: dict[bytes, Owner] = {}  # Nested locks share one.
        self._subscriptions: dict[Address, Subscription] = {}

    def join(self, listener: Listener) -> None:
        """Registers a request before it is sent, because a message can overtake the reply."""
        listener.owner.listeners.add(listener)
        self.owners[listener.owner.name] = listener.owner
        self._all.add(listener)

    def leave(self, listener: Listener) -> None:
        owner = listener.owner
        owner.dismiss(listener.keys)
        owner.listeners.discard(listener)
        if not owner.listeners:
            self.owners.pop(owner.name, None)
            if owner.listeners:  # Another thread has just joined.
                self.owners[owner.name] = owner
        self._all.discard(listener)

    def queue_channel(self, key: bytes) -> bytes:
        """Returns the channel for a waiter. In a cluster, it must be in the slot of the key."""
        topology = self.router.topology
        if isinstance(topology, Cluster):
            return topology.tag(key) + self.channel
        return self.channel

    def hears(self, address: Address | None, channel: bytes) -> bool:
        """Tells whether messages of this master arrive on the channel."""
        if address is None:
            return False
        subscription = self._subscriptions.get(address)
        return subscription is not None and channel in subscription.channels

    def listen(self, address: Address, channel: bytes) -> None:
        """Subscribes in the background if necessary, and then wakes the listeners of the channel."""
        subscription = self._subscriptions.get(address)
        if subscription:
            subscription.wanted.add(channel)
        else:
            with suppress(NoThread):  # At the system's limit of threads, waiters poll.
                start_thread(partial(self._subscribe, address, channel))

    def channels_at(self, address: Address) -> set[bytes]:
        return {listener.channel for listener in self._all.copy() if listener.address == address}

    def wake(self, *, channel: bytes | None = None, even_refused: bool = False) -> None:
        """Wakes the listeners of a channel, or all. A refusal replaces the subscription, which must not repeat it."""
        _wake(it for it in self._all.copy() if channel in (None, it.channel) and (even_refused or not it.is_refused))

    def deliver(self, message: bytes) -> None:
        owner = self.owners.get(message.removesuffix(NEXT_ENDING))
        if not owner:
            return
        if message.endswith(NEXT_ENDING):
            for listener in owner.listeners.copy():
                listener.become_next()
        else:
            _wake(owner.listeners.copy())

    def _subscribe(self, address: Address, channel: bytes) -> None:
        """The new thread registers the subscription itself, because a signal handler can raise in `listen`."""
        own = Subscription(self, address)
        subscription = self._subscriptions.setdefault(address, own)  # Of several new threads, only one wins.
        subscription.wanted.add(channel)
        if subscription is not own:
            return
        try:
            own.run()
        finally:
            del self._subscriptions[address]
        if not (self.refused or own.is_obsolete):
            for late in self.channels_at(address):  # A listener has come while the subscription was ending.
                self.listen(address, late)


def _wake(listeners: Iterable[Listener]) -> None:
    for listener in listeners:
        with suppress(NoThread):
            listener.wake()
