"""The connections on which the next waiters await their grants. No other command uses or awaits them."""

import asyncio
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from ._client import Connector, time_limit
from ._clock import now
from ._connection import GLANCE, Call, Connection
from ._errors import keeps_connection
from ._master import Master
from ._native import start_thread

MOST_LINES = 8
REFUSED_PAUSE = 10.0  # before a master that has refused a connection is asked for another one

Loop = asyncio.AbstractEventLoop | None  # None stands for a connection that threads use


class Line:
    """A connection for blocked requests. It counts from the beginning of its opening until it is closed."""

    connection: Connection
    lifetime: AsyncGenerator[None]  # only in a loop

    def __init__(self, master: Master, loop: Loop) -> None:
        self.master = master
        self.loop = loop

    @property
    def is_usable(self) -> bool:
        health = self.master.health
        return health.allows(self.connection) and not health.suspects(self.connection)


class BlockedCall(Call):
    """A request with BLOCK. It is sent only once, and only on its line."""

    def __init__(self, key: bytes, words: Sequence[object], time_left: Callable[[], float], line: Line) -> None:
        super().__init__(key, words, time_left)
        self.line = line

    @property
    def is_awaited(self) -> bool:
        return self.time_left() > 0 and not self.line.master.health.voids(self.line.connection, self)


class Lines:
    """The lines of all masters and loops."""

    def __init__(self, connector: Connector) -> None:
        self.on_opening_ended: Callable[[], None] = lambda: None
        self._connector = connector
        self._unused: list[Line] = []
        # The references are weak, because a signal handler can raise between taking a line and giving it back.
        self._all: weakref.WeakSet[Line] = weakref.WeakSet()
        self._openings: weakref.WeakValueDictionary[tuple[Master, Loop], Line] = weakref.WeakValueDictionary()
        self._tasks: set[asyncio.Task[None]] = set()  # A loop has only weak references.
        self._refused_until: dict[Master, float] = {}

    def take(self, master: Master, loop: Loop) -> Line | None:
        for line in reversed(self._unused.copy()):
            if line.master is master and line.loop is loop and self._claim(line):
                if line.is_usable:
                    return line
                self._close(line)
        return None

    def open(self, master: Master, loop: Loop) -> bool:
        """Opens a line in the background, unless one is opening. Returns False if there will be none."""
        if now() < self._refused_until.get(master, 0):
            return False
        line = Line(master, loop)
        if self._openings.setdefault((master, loop), line) is not line:
            return True
        with suppress(RuntimeError):  # No thread can start now.
            if self._admit(line):
                if loop:
                    self._start(self._connect_async(line))
                else:
                    start_thread(partial(self._connect, line))
                return True
        self._all.discard(line)
        self._openings.pop((master, loop), None)
        return False

    def exchange(self, call: BlockedCall) -> Any:
        line = call.line
        raw = line.connection.raw
        try:
            if not call.is_awaited:
                raise self._connector.silence()
            raw.send_command(*call.begin(line.master.address))
            while not raw.can_read(max(0.001, min(GLANCE, call.time_left()))):
                if not call.is_awaited:
                    raise self._connector.silence()
            reply = raw.read_response()
        except BaseException as error:
            self._end_with(line, error)
            raise
        return self._accept(call, reply)

    async def exchange_async(self, call: BlockedCall) -> Any:
        line = call.line
        raw = line.connection.raw
        try:
            async with time_limit(call.time_left()):
                await raw.send_command(*call.begin(line.master.address))
            while call.is_awaited:
                with suppress(asyncio.TimeoutError):
                    async with time_limit(min(GLANCE, call.time_left())):
                        reply = await raw.read_response(disconnect_on_error=False)
                    break
            else:
                raise self._connector.silence()
        except BaseException as error:
            self._end_with(line, error)
            raise
        return self._accept(call, reply)

    def sweep(self) -> None:
        """Closes the unused lines that are outdated. Those in use close after their command."""
        self._close_unused(lambda line: not line.is_usable)

    def _accept(self, call: BlockedCall, reply: Any) -> Any:
        line = call.line
        line.connection.used_at = now()
        self._put_back(line)
        if line.master.health.voids(line.connection, call):
            raise self._connector.silence()
        return reply

    def _end_with(self, line: Line, error: BaseException) -> None:
        """Leaves the master's health alone, so that the extensions keep their connections."""
        if isinstance(error, Exception) and keeps_connection(error):
            line.connection.used_at = now()
            self._put_back(line)
            return
        self._close(line)
        if isinstance(error, Exception):
            # Whatever has ended this connection has probably ended the idle ones too.
            self._close_unused(lambda other: other.master is line.master and other.connection.is_idle)
        if isinstance(error, self._connector.library.ConnectionError) and line.connection.used_at is None:
            self._note_refusal(line)  # Without a handshake, a full server refuses the first command.

    def _admit(self, line: Line) -> bool:
        """Counts the line, and tells whether it is within the limit."""
        for task in self._tasks.copy():
            if task.get_loop().is_closed():
                self._tasks.discard(task)
        if len(self._all) >= MOST_LINES:  # Other masters and loops may no longer need theirs.
            self._close_unused(lambda other: other.connection.is_idle)
        self._all.add(line)
        return len(self._all) <= MOST_LINES

    def _connect(self, line: Line) -> None:
        begun_at = now()
        try:
            self._adopt(line, self._connector.connect(line.master.address), begun_at)
        except Exception:  # The waiters go on without a block.
            self._note_refusal(line)
        finally:
            self._end_opening(line)

    async def _connect_async(self, line: Line) -> None:
        begun_at = now()
        try:
            raw = await self._connector.connect_async(line.master.address)
            line.lifetime = self._live(line, raw)
            await anext(line.lifetime)
            self._adopt(line, raw, begun_at)
        except Exception:  # The waiters go on without a block.
            self._note_refusal(line)
        finally:
            self._end_opening(line)

    async def _live(self, line: Line, raw: Any) -> AsyncGenerator[None]:
        """Also ends the line at the shutdown of its loop, which closes all generators."""
        try:
            yield
        finally:
            self._claim(line)
            with suppress(Exception):
                await raw.disconnect(nowait=True)
            self._all.discard(line)

    def _adopt(self, line: Line, raw: Any, begun_at: float) -> None:
        line.connection = Connection(raw)
        if begun_at <= line.master.health.deposed_at:
            self._close(line)
        else:
            self._put_back(line)

    def _note_refusal(self, line: Line) -> None:
        self._refused_until[line.master] = now() + REFUSED_PAUSE
        self._all.discard(line)

    def _end_opening(self, line: Line) -> None:
        self._openings.pop((line.master, line.loop), None)
        self.on_opening_ended()

    def _start(self, job: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(job)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _claim(self, line: Line) -> bool:
        """Removes a line from the unused ones. Returns False if another thread has taken it."""
        try:
            self._unused.remove(line)
        except ValueError:
            return False
        return True

    def _put_back(self, line: Line) -> None:
        self._unused.append(line)
        if not line.is_usable:  # This check comes last, so that a sweep in another thread cannot miss the line.
            self.sweep()

    def _close_unused(self, should_close: Callable[[Line], bool]) -> None:
        for line in self._unused.copy():
            if should_close(line) and self._claim(line):
                self._close(line)

    def _close(self, line: Line) -> None:
        if line.loop:
            with suppress(RuntimeError):  # The loop is closed, so only the garbage collector can close the socket.
                line.loop.call_soon_threadsafe(lambda: self._start(line.lifetime.aclose()))
                return
        else:
            line.connection.raw.disconnect()
        self._all.discard(line)
