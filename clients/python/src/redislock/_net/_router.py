"""Finds the master of a key, and sends commands there."""

import time
from collections.abc import Callable
from functools import partial

from .._errors import code, is_verdict, outdates_connections, suggests_failover
from .._native import expects_alarm, runs_handlers
from .._system._attempt import StillOpening
from .._system._background import MAX_THREADS, Timer
from .._system._clock import LONG_AGO, now
from ._blockers import BlockedCall, Blockers
from ._call import GLANCE, Call
from ._client import MAX_SILENCE, Address, Connector
from ._connection import Purpose
from ._loop_turns import NoConnection
from ._master import Master
from ._sentinels import Sentinels
from ._topology import Cluster, Topology

MAX_CALLER_CONNECTIONS = 8  # for threads that send their own commands
PROBE_PAUSE = 0.1  # between two repeats of any guards or commits, while their masters fail
MAX_REDIRECTIONS = 5  # It counts all tries of a call, also those on other connections.


def _topology_of(connector: Connector, depose: Callable[[Address], None]) -> Topology:
    if connector.is_cluster:
        return Cluster(connector, depose)
    if connector.has_sentinels:
        return Sentinels(connector, depose)
    return Topology(connector, depose)


class Router:
    """The masters of a client. A caller sends its own commands if it can, which saves two thread switches.

    No method that sends raises an error of the server or the connection. It puts the outcome into the call.
    """

    has_outages = True

    def __init__(self, connector: Connector) -> None:
        self.connector = connector
        self.topology = _topology_of(connector, self._depose)
        self.timer = Timer()
        self.blockers = Blockers(connector, self.timer)
        self.reached = False  # a server has replied at least once
        self.on_new_master: Callable[[], None] = lambda: None
        self._opens_until = now() + connector.opening_time  # the first opening; the first reply ends it
        self._served_at: dict[Address | None, float] = {}  # the last good reply of each master
        self._moved_at: dict[Address | None, float] = {}  # the same, of the calls that have passed no requests
        self._refused_at: dict[Address | None, float] = {}  # when each master has last reported an outage
        self._next_probe = 0.0
        self._closed = False
        self._async_errors: tuple[type[Exception], ...] = (*connector.errors, TimeoutError)
        self._masters: dict[Address, Master] = {}
        # The calls that callers are sending. Unlike a count, an entry can be removed without knowing that it was added.
        self._callers: set[Call] = set()

    def master(self, address: Address) -> Master:
        master = self._masters.get(address)
        if master:
            return master
        master = Master(self.connector, address, partial(self.topology.invalidate, address))
        return self._masters.setdefault(address, master)  # Another thread may have been faster.

    def end_of_try(self, begun_at: float) -> float:
        """Returns until when a command that nobody repeats awaits its connection and its reply."""
        return max(begun_at + self.connector.fastest_opening, self._opens_until) + MAX_SILENCE

    def served_at(self, key: bytes) -> float:
        """Returns the time of the last good reply from the master of the key."""
        return self._served_at.get(self.topology.last(key), LONG_AGO)

    def progress_at(self, key: bytes, *, until: float) -> float:
        """Is like `served_at`, but a call that has passed the requests counts only up to this time."""
        moved_at = self._moved_at.get(self.topology.last(key), LONG_AGO)
        return max(moved_at, min(self.served_at(key), until))

    def admits_repeat(self, key: bytes, failed_at: float) -> bool:
        """Tells whether a guard or a commit may try again now.

        Each try can cost a connection, as after LOADING. So the holders take turns, until their master works again.
        """
        if self.served_at(key) > failed_at:
            return True
        if now() < self._next_probe:
            return False
        self._next_probe = now() + PROBE_PAUSE
        return True

    def try_send(self, call: Call) -> None:
        """Completes the call if a connection is ready. Opening one could take longer than the caller may wait.

        The library takes a signal handler's OSError or ValueError for its own. So the main thread reads from no
        socket during a block, or while an alarm is set.
        """
        if self.connector.is_async or expects_alarm():
            return
        if isinstance(call, BlockedCall):
            if not runs_handlers():
                self._block(call, self.connector.errors)
            return
        address = self.topology.known(call.key)
        if address is None or len(self._callers) >= MAX_CALLER_CONNECTIONS:
            return
        master = self.master(address)
        try:
            self._callers.add(call)
            connection = master.pool.take("request", call)
            if connection:
                reply = master.exchange.send(connection, call)
                self._succeed(call, reply)
        except self.connector.errors as error:
            self._fail(call, master, error)
        finally:
            self._callers.discard(call)

    async def try_send_async(self, call: Call) -> None:
        """Completes the call in the running loop, if the client is made for that and the master is known."""
        if isinstance(call, BlockedCall):
            if call.blocker.loop:
                await self._block_async(call)
            return
        address = self.topology.known(call.key)
        if address is None or not self.connector.is_async or self._closed:
            return
        master = self.master(address)
        try:
            reply = await master.send_async(call)
            self._succeed(call, reply)
        except NoConnection:
            return
        except self._async_errors as error:
            self._fail(call, master, error)

    def send(self, call: Call, purpose: Purpose) -> None:
        """Completes the call in a thread of the package. It connects, and follows the redirections of a cluster."""
        if isinstance(call, BlockedCall):
            self._block(call, (Exception,))
            return
        tries = 0
        while tries < MAX_REDIRECTIONS:
            master = None
            asking = call.error is not None and code(call.error) == "ASK"
            try:
                master = self._target(call)
                connection = master.pool.take(purpose, call)
                if connection:
                    reply = master.exchange.send(connection, call, asking=asking)
                else:
                    master = self._target(call)  # `take` invalidates the master if it finds a closed connection.
                    reply = master.connect_and_exchange(purpose, call, asking=asking)
                self._succeed(call, reply)
            except StillOpening:  # Nothing was sent, so this is no try. The call's time ends the loop.
                call.retries = now() >= call.awaits_opening_from
                self._fail(call, master, self.connector.silence())
                if not call.done:
                    time.sleep(GLANCE)
            except Exception as error:
                tries += 1
                self._fail(call, master, error)
            if call.done:
                return
        call.done = True

    def try_send_batch(self, key: bytes, waiting: int, gather: Callable[[int], list[Call]]) -> None:
        """Sends several of the waiting calls in one write, in a thread of the package. `gather` returns them.

        It uses only a connection that has just worked. All other cases are left to `send`.
        """
        address = self.topology.known(key)
        # With gevent, a signal handler can raise in this thread, and would strand the whole batch.
        if waiting <= MAX_THREADS or address is None or self.connector.is_async or runs_handlers():
            return
        master = self.master(address)
        size = master.exchange.pace.batch_size(waiting, MAX_THREADS)
        connection = master.pool.take_proven() if size > 1 else None
        if not connection:
            return
        for call, outcome in master.exchange.send_batch(connection, gather(size)):
            if isinstance(outcome, Exception):
                self._fail(call, master, outcome)
            else:
                call.was_in_batch = True
                self._succeed(call, outcome)

    def give_up_reply(self) -> None:
        for master in self._masters.copy().values():
            master.pool.give_up_reply()

    def close(self) -> None:
        self._closed = True
        for master in self._masters.copy().values():
            master.health.closed = True
            master.sweep()
        self.blockers.sweep()

    def _block(self, call: BlockedCall, errors: tuple[type[Exception], ...]) -> None:
        try:
            reply = self.blockers.exchange(call)
            self._succeed(call, reply)
        except errors as error:
            self._fail(call, call.blocker.master, error)
            call.done = True  # An ordinary request follows any redirection.

    async def _block_async(self, call: BlockedCall) -> None:
        try:
            reply = await self.blockers.exchange_async(call)
            self._succeed(call, reply)
        except self._async_errors as error:
            self._fail(call, call.blocker.master, error)
            call.done = True

    def _target(self, call: Call) -> Master:
        """Returns the master that the call's last error has named, or else the one of its key."""
        if self._closed or call.time_left() <= 0:
            raise self.connector.silence()
        if call.error and self._redirects(call.error) and isinstance(self.topology, Cluster):
            named = str(call.error).rpartition(" ")[2]  # The text ends with host:port.
            host, _, port = named.rpartition(":")
            return self.master(self.topology.parse(host, int(port), call.address))
        try:
            return self.master(self.topology.find(call.key))
        except Exception:
            # As with the client, an open connection stays in use while no sentinel replies.
            last = self.topology.last(call.key)
            if last and self.master(last).is_connected:
                self.topology.revalidate(last)
                return self.master(last)
            raise

    def _redirects(self, error: Exception) -> bool:
        return self.connector.is_cluster and code(error) in ("MOVED", "ASK")

    def _record_reply(self, call: Call, *, is_good: bool) -> None:
        # A master without replicas still answers releases, and requests for taken locks. That is no progress.
        replied_at = now()
        is_in_outage = replied_at < self._refused_at.get(call.address, LONG_AGO) + MAX_SILENCE
        if is_good and call.shows_progress and not is_in_outage:
            self._served_at[call.address] = replied_at
            if not call.passes_requests:
                self._moved_at[call.address] = replied_at
        if not self.reached:
            self.reached = True
            self._opens_until = min(self._opens_until, replied_at)

    def _succeed(self, call: Call, reply: object) -> None:
        self._record_reply(call, is_good=True)
        call.reply = reply
        call.error = None
        call.done = True

    def _fail(self, call: Call, master: Master | None, error: Exception) -> None:
        """Records the error. The call is done, unless another connection or master should get it."""
        if code(error):
            self._record_reply(call, is_good=is_verdict(error))
        if outdates_connections(error):
            self._refused_at[call.address] = now()
        if master and suggests_failover(error):
            self.topology.invalidate(master.address)
            if outdates_connections(error) and not self.connector.is_cluster:
                master.health.refused_at = now()
            master.sweep()
            self.blockers.sweep()
        if self._redirects(error):
            call.is_delivered = False
        retries = call.retries
        call.retries = False
        call.error = self.connector.silence() if isinstance(error, TimeoutError) else error
        call.done = not (retries or self._redirects(error))

    def _depose(self, address: Address) -> None:
        master = self.master(address)
        master.health.deposed_at = now()
        master.sweep()
        self.blockers.sweep()
        self.on_new_master()
