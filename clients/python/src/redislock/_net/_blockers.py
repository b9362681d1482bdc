"""The connections on which the next waiters await their grants. No other command uses or awaits them."""

import asyncio
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from .._native import NoThread, start_thread
from .._system._background import Timer
from .._system._clock import now
from ._call import GLANCE, Call, first_reply
from ._client import Connector
from ._connection import IDLE_AFTER, Connection
from ._loop_pool import await_outcome
from ._master import Master
from ._sync_pool import read_outcome

MAX_BLOCKERS = 8  # for all masters and loops together
BLOCKER_PAUSE = 10.0  # before a master that has refused a connection is asked for another one

Loop = asyncio.AbstractEventLoop | None  # None stands for a connection that threads use


class Blocker:
    """A connection for blocked requests. It counts from the beginning of its opening until it is closed."""

    connection: Connection  # exists once it is open
    lifetime: AsyncGenerator[None]  # only in a loop; closing it closes the connection
    plan = 0  # of the timer, which closes it when it is idle

    def __init__(self, master: Master, loop: Loop) -> None:
        self.master = master
        self.loop = loop

    @property
    def is_usable(self) -> bool:
        """False if it is idle or outdated, or if a connection to its master has failed or been silent since."""
        return self.master.health.trusts(self.connection)


class BlockedCall(Call):
    """A request with BLOCK. It is sent only once, and only on its blocker."""

    shows_progress = False

    def __init__(self, key: bytes, words: Sequence[object], time_left: Callable[[], float], blocker: Blocker) -> None:
        super().__init__(key, words, time_left)
        self.blocker = blocker
        self.patience = time_left  # It outlasts `abandon`: the release ends the block, and the blocker stays open.

    @property
    def is_awaited(self) -> bool:
        return self.patience() > 0 and not self.blocker.master.health.voids(self.blocker.connection, self)

    @property
    def is_answered(self) -> bool:
        return len(self.outcomes) > len(self.reads)

    def record(self, outcome: object) -> None:
        self.outcomes.append(outcome)
        self.blocker.connection.used_at = now()


class Blockers:
    """The blockers of all masters and loops.

    A blocker is opening, unused, or taken by one waiter. Whoever removes it from `_unused` owns it, so no mutex is
    needed. A waiter that gets none goes on with ordinary requests.
    """

    def __init__(self, connector: Connector, timer: Timer) -> None:
        self.on_opening_ended: Callable[[], None] = lambda: None
        self._connector = connector
        self._timer = timer
        self._unused: list[Blocker] = []
        # The references are weak, because a signal handler can raise between taking a blocker and giving it back.
        self._all: weakref.WeakSet[Blocker] = weakref.WeakSet()
        self._openings: weakref.WeakValueDictionary[tuple[Master, Loop], Blocker] = weakref.WeakValueDictionary()
        self._tasks: set[asyncio.Task[None]] = set()  # A loop has only weak references.
        self._refused_until: dict[Master, float] = {}

    def take(self, master: Master, loop: Loop) -> Blocker | None:
        """Returns the unused blocker that has worked last, if there is one."""
        for blocker in reversed(self._unused.copy()):
            if blocker.master is not master or blocker.loop is not loop:
                continue
            if not self._claim(blocker):
                continue
            if blocker.is_usable:
                return blocker
            self._close(blocker)
        return None

    def open(self, master: Master, loop: Loop) -> bool:
        """Opens a blocker in the background, unless one is opening. Returns False if there will be none."""
        if now() < self._refused_until.get(master, 0):
            return False
        blocker = Blocker(master, loop)
        opening = self._openings.setdefault((master, loop), blocker)  # It is the one of whoever has come first.
        if opening is not blocker:
            return True
        with suppress(NoThread):
            if self._admit(blocker):
                if loop:
                    self._start(self._connect_async(blocker))
                else:
                    start_thread(partial(self._connect, blocker))
                return True
        self._all.discard(blocker)
        self._openings.pop((master, loop), None)
        return False

    def exchange(self, call: BlockedCall) -> Any:
        """Sends the call and returns its reply. Afterwards, the blocker is unused or closed."""
        blocker = call.blocker
        raw = blocker.connection.raw
        try:
            if not call.is_awaited or call.time_left() <= 0:
                raise self._connector.silence()
            self._connector.send(raw, call.begin(blocker.master.address), *call.reads)
            while not call.is_answered:
                if raw.can_read(max(0, min(GLANCE, call.patience()))):
                    call.record(read_outcome(blocker.connection))
                elif not call.is_awaited:
                    raise self._connector.silence()
        except BaseException as error:
            self._end_with(blocker, error)
            raise
        return self._accept(call)

    async def exchange_async(self, call: BlockedCall) -> Any:
        try:
            async with asyncio.timeout(call.patience()):
                words = call.begin(call.blocker.master.address)
                await self._connector.send_async(call.blocker.connection.raw, words, *call.reads)
        except BaseException as error:
            self._end_with(call.blocker, error)
            raise
        try:
            return await self._read_async(call)
        except asyncio.CancelledError:
            self._start(self._drain(call))
            raise

    async def _drain(self, call: BlockedCall) -> None:
        with suppress(Exception):
            await self._read_async(call)

    async def _read_async(self, call: BlockedCall) -> Any:
        """Reads in short turns, because nothing tells this task that the call is no longer awaited."""
        raw = call.blocker.connection.raw
        try:
            while call.is_awaited:
                with suppress(TimeoutError):
                    async with asyncio.timeout(min(GLANCE, call.patience())):
                        while not call.is_answered:
                            call.record(await await_outcome(raw.read_response(disconnect_on_error=False)))
                    break
            else:
                raise self._connector.silence()
        except Exception as error:
            self._end_with(call.blocker, error)
            raise
        return self._accept(call)

    def sweep(self) -> None:
        """Closes the unused blockers that are idle or outdated. Those in use close after their command."""
        for blocker in self._unused.copy():
            if not blocker.is_usable and self._claim(blocker):
                self._close(blocker)

    def _accept(self, call: BlockedCall) -> Any:
        blocker = call.blocker
        self._put_back(blocker)
        reply = first_reply(call.outcomes)
        if blocker.master.health.voids(blocker.connection, call):
            raise self._connector.silence()
        return reply

    def _end_with(self, blocker: Blocker, error: BaseException) -> None:
        """Leaves the master's health alone, so that the extensions keep their connections."""
        self._close(blocker)
        if isinstance(error, self._connector.library.ConnectionError) and blocker.connection.used_at is None:
            self._record_refusal(blocker)  # Without a handshake, a full server refuses the first command.

    def _admit(self, blocker: Blocker) -> bool:
        """Counts the blocker, and tells whether it is within the limit."""
        for task in self._tasks.copy():  # A task of a closed loop never ends, and would keep its blocker counted.
            if task.get_loop().is_closed():
                self._tasks.discard(task)
        self._all.add(blocker)  # This comes before the count, so that two threads cannot both get the last one.
        return len(self._all) <= MAX_BLOCKERS

    def _connect(self, blocker: Blocker) -> None:
        begun_at = now()
        try:
            raw = self._connector.connect(blocker.master.address)
            self._adopt(blocker, raw, begun_at)
        except Exception:  # The waiters go on without a block.
            self._record_refusal(blocker)
        finally:
            self._end_opening(blocker)

    async def _connect_async(self, blocker: Blocker) -> None:
        begun_at = now()
        try:
            raw = await self._connector.connect_async(blocker.master.address)
            blocker.lifetime = self._live(blocker, raw)
            await anext(blocker.lifetime)
            self._adopt(blocker, raw, begun_at)
        except Exception:  # The waiters go on without a block.
            self._record_refusal(blocker)
        finally:
            self._end_opening(blocker)

    async def _live(self, blocker: Blocker, raw: Any) -> AsyncGenerator[None]:
        """Also ends the blocker at the shutdown of its loop, which closes all generators."""
        try:
            yield
        finally:
            self._claim(blocker)
            with suppress(Exception):
                await raw.disconnect(nowait=True)
            self._all.discard(blocker)

    def _adopt(self, blocker: Blocker, raw: Any, begun_at: float) -> None:
        blocker.connection = Connection(raw)
        if begun_at <= blocker.master.health.deposed_at:
            self._close(blocker)
        else:
            self._put_back(blocker)

    def _record_refusal(self, blocker: Blocker) -> None:
        self._refused_until[blocker.master] = now() + BLOCKER_PAUSE
        self._all.discard(blocker)

    def _end_opening(self, blocker: Blocker) -> None:
        self._openings.pop((blocker.master, blocker.loop), None)
        self.on_opening_ended()

    def _start(self, job: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(job)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _claim(self, blocker: Blocker) -> bool:
        """Removes a blocker from the unused ones. Returns False if another thread has taken it."""
        try:
            self._unused.remove(blocker)
        except ValueError:
            return False
        return True

    def _put_back(self, blocker: Blocker) -> None:
        self._timer.cancel(blocker.plan)
        with suppress(NoThread):  # The plan runs when a thread can start.
            blocker.plan = self._timer.plan(now() + IDLE_AFTER, self.sweep)
        self._unused.append(blocker)
        if not blocker.is_usable:  # This check comes last, so that a sweep in another thread cannot miss the blocker.
            self.sweep()

    def _close(self, blocker: Blocker) -> None:
        if blocker.loop:  # Only that loop may close it. It counts until `_live` has ended.
            with suppress(RuntimeError):  # The loop is closed, so only the garbage collector can close the socket.
                blocker.loop.call_soon_threadsafe(lambda: self._start(blocker.lifetime.aclose()))
                return
        else:
            blocker.connection.raw.disconnect()
        self._all.discard(blocker)
