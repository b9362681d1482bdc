"""The only commands that the package sends through the user's own client."""

import inspect
import os
import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from functools import partial
from typing import Any

from .._native import start_thread
from .._options import Key
from ._blockers import Loop
from ._client import Connector


class Look:
    """Asks the client whether it sees a locked key. SET goes to the master, passes no cache, and changes no lock.

    Its expiry is in the past, because even a key that lives for 1 ms would look like the lock to the next look.
    """

    misses_key = False
    run_id: str | None = None  # of the client's server, only with Sentinel
    has_ended = False  # It is set last.

    def __init__(self, connector: Connector, key: Key, on_end: Callable[[], None]) -> None:
        self._connector = connector
        self._key = key
        self._on_end = on_end

    @contextmanager
    def running(self, loop: Loop) -> Generator[None]:
        """The client can hang, so it gets a task or a thread. It keeps the caller's context, as a lazy proxy needs."""
        task = None
        if not self._connector.is_async:
            start_thread(partial(copy_context().run, self._run_blocking))
        elif loop:
            task = loop.create_task(self._run())
        else:  # The client belongs to a loop that the caller does not run.
            self.has_ended = True
        try:
            yield
        finally:
            if task and not task.get_loop().is_closed():
                task.cancel()

    def _run_blocking(self) -> None:
        with suppress(StopIteration):
            self._run().send(None)  # With a client that blocks, the coroutine never suspends.

    async def _run(self) -> None:
        with suppress(Exception):  # An error proves nothing.
            if self._is_harmless():
                await self._ask(self._connector.client)
        self.has_ended = True
        self._on_end()

    def _is_harmless(self) -> bool:
        client = self._connector.client
        if hasattr(client, "command_stack"):  # A pipeline would return the package's reply among the program's.
            return False
        connection = getattr(client, "connection", None)
        if not self._connector.is_async:
            # On a single connection, the program could get the package's reply. valkey-py has no mutex for it.
            return not connection or (hasattr(client, "single_connection_lock") and connection.pid == os.getpid())
        # A pool for asyncio would hand out the connections of the parent process, or of another thread's loop.
        if self._connector.pid != os.getpid() or threading.current_thread() is not threading.main_thread():
            return False
        # A new single connection, or those of a cluster, would stay bound to this loop.
        if self._connector.is_cluster:  # Only a subclass can differ from its options.
            return not client.__class__.__module__.endswith(".asyncio.cluster")
        return bool(connection) or not client.single_connection_client

    async def _ask(self, client: Any) -> None:
        connector = self._connector
        with suppress(connector.library.ResponseError):  # as with a narrow ACL
            if connector.has_sentinels:  # This comes first, because the client can move to a new master at any time.
                self.run_id = (await _result(client.info("server")))["run_id"]
            self.misses_key = await _result(client.set(self._key, 0, nx=True, pxat=1)) is True
        # A connection that misses the key may have seen SELECT, on which the program relies.
        if connector.is_async and not connector.is_cluster and not self.misses_key:
            await self._leave_loop(client.connection_pool)

    async def _leave_loop(self, pool: Any) -> None:
        """Closes the connections that the look has used, because they would fail in a later event loop.

        A pool hands out its latest connection first, and the sentinel that has replied is the first one.
        """
        pools = [pool]
        if self._connector.has_sentinels:
            pools.append(pool.sentinel_manager.sentinels[0].connection_pool)
        command = ["SET"] if self._connector.library.__name__ == "valkey" else []  # redis-py warns of this argument.
        for each in pools:
            connection = await each.get_connection(*command)
            try:
                await connection.disconnect()
            finally:
                await each.release(connection)


async def _result(reply: Any) -> Any:
    return await reply if inspect.isawaitable(reply) else reply
