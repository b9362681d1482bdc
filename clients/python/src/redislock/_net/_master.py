"""One master: its health, and its pools of connections."""

import asyncio
import concurrent.futures
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from .._errors import is_timeout
from .._system._attempt import Attempt, StillOpening
from .._system._background import Wakeup
from .._system._clock import now
from ._call import Call
from ._client import MAX_SILENCE, SHORT_TIMEOUT, Address, Connector
from ._connection import Purpose
from ._health import BACK_OFF, Health
from ._loop_exchange import LoopExchange
from ._loop_pool import LoopPool
from ._sync_exchange import SyncExchange
from ._sync_pool import BORROW_PAUSE, OPENING_PAUSE, SyncPool

OUTAGE_PAUSE = 0.05  # how long a failed opening counts for all calls


class Master:
    """Has a pool for all threads, and one for each event loop. They share the health.

    If the server refuses a new connection, a thread borrows one from any of these pools.
    """

    def __init__(self, connector: Connector, address: Address, invalidate: Callable[[], None]) -> None:
        self.address = address
        self.health = Health()
        self.pool = SyncPool(connector, address, self.health, invalidate)
        self.exchange = SyncExchange(connector, address, self.health, self.pool)
        self._connector = connector
        self._invalidate = invalidate
        self._loops: dict[asyncio.AbstractEventLoop, LoopExchange] = {}

    @property
    def is_connected(self) -> bool:
        return self.pool.is_connected or any(exchange.pool.connections for exchange in self._running_loops().values())

    def connect_and_exchange(self, purpose: Purpose, call: Call, *, asking: bool) -> Any:
        """Uses the first connection that opens, becomes free or replies after all."""
        ended = Wakeup()
        # An extension soon needs a connection again, so it gets its own even if it can borrow one now.
        opening = self._open(purpose, ended.set) if purpose == "extension" else None
        end = now() + MAX_SILENCE
        while True:
            # The refusal is read first, so that the search for a connection has the last word.
            refusal = _refusal(opening, call)
            connection = self.pool.find(purpose, call)
            if connection:
                break
            if refusal:
                return self._borrow(call, refusal, asking=asking)
            if call.time_left() <= 0 or self.health.closed:
                raise self._connector.silence()
            leads_to_old_master = opening and opening.begun_at <= self.health.deposed_at
            if now() >= end or leads_to_old_master:
                raise StillOpening
            went_to_another_call = opening and opening.ended_at and not opening.error
            hangs = opening and not opening.ended_at and now() >= opening.begun_at + MAX_SILENCE
            if not opening or went_to_another_call or hangs:
                opening = self._open(purpose, ended.set)
            if not call.opening or call.opening.ended_at:
                call.opening = opening
            ended.wait(OPENING_PAUSE)
        try:
            return self.exchange.send(connection, call, asking=asking)
        except Exception as error:
            if connection.used_at is not None or not call.repeatable:
                raise
            call.repeated = True  # Without a handshake, a full server refuses the first command.
            return self._borrow(call, error, asking=asking)

    async def send_async(self, call: Call) -> Any:
        loop = asyncio.get_running_loop()
        exchange = self._loops.get(loop)
        if not exchange:
            self._forget_closed_loops()
            pool = LoopPool(self._connector, self.address, self.health, self._invalidate)
            exchange = LoopExchange(self._connector, self.address, self.health, pool)
            self._loops[loop] = exchange
            await anext(pool.lifetime)  # The loop closes only generators that have begun.
        return await exchange.send(call)

    def _forget_closed_loops(self) -> None:
        for loop in self._loops.copy():
            if loop.is_closed():
                self._loops.pop(loop, None)

    def sweep(self) -> None:
        """Closes the unused connections that are outdated. Those in use close after their command."""
        self.pool.sweep()
        for loop, exchange in self._loops.copy().items():
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(exchange.pool.sweep)

    def _open(self, purpose: Purpose, on_end: Callable[[], None]) -> Attempt[None]:
        # The next connection would be refused too. A server that is down, not full, is needed as soon as it is back.
        pause = BACK_OFF if self.is_connected else OUTAGE_PAUSE
        return self.pool.open(purpose, on_end, pause)

    def _borrow(self, call: Call, refusal: Exception, *, asking: bool) -> Any:
        """Falls back to any connection if the server refuses a new one, as at maxclients."""
        if is_timeout(refusal):  # The server is silent, not full.
            raise refusal
        end = now() + SHORT_TIMEOUT
        while self.is_connected and now() < end and call.time_left() > 0:
            self.pool.read_late_replies()
            connection = self.pool.take("request") or self.pool.take("extension")
            if connection:
                return self.exchange.send(connection, call, asking=asking)
            for loop, exchange in self._running_loops().items():
                if exchange.pool.unused and not asking:
                    return self._send_in(loop, exchange, call)
            time.sleep(BORROW_PAUSE)
        raise refusal

    def _send_in(self, loop: asyncio.AbstractEventLoop, exchange: LoopExchange, call: Call) -> Any:
        sending = asyncio.run_coroutine_threadsafe(exchange.lend(call), loop)
        try:
            patience = min(call.time_left(), self._connector.timeout + call.replica_wait)
            return sending.result(max(0, patience))
        except TimeoutError, concurrent.futures.CancelledError:
            sending.cancel()
            raise self._connector.silence() from None

    def _running_loops(self) -> dict[asyncio.AbstractEventLoop, LoopExchange]:
        return {loop: exchange for loop, exchange in self._loops.copy().items() if loop.is_running()}


def _refusal(opening: Attempt[None] | None, call: Call) -> Exception | None:
    """Returns the error of the latest opening, or of the first one that the call has waited for."""
    if not opening:
        return None
    if opening.error:
        return opening.error
    return call.opening.error if call.opening else None
