"""Types for code that accepts the real locks, those in memory, or a fake of its own."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Protocol, Unpack

from ._options import CommandList, Commands, Key, Options, Word


class _Held(Protocol):
    @property
    def token(self) -> int: ...
    def check(self) -> None: ...


class HoldProtocol(_Held, Protocol):
    """The methods of Hold."""

    def guard(self, command: str, *arguments: Word) -> Any: ...
    def commit(self, *commands: Commands, replicas: int | None = None) -> list[Any]: ...
    def wait_lost(self, timeout: float | None = None) -> bool: ...
    def release(self) -> None: ...


class LocksProtocol(Protocol):
    """The methods of Locks."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AbstractContextManager[HoldProtocol, None]: ...
    def acquire(self, *keys: Key, **options: Unpack[Options]) -> HoldProtocol: ...
    def update(
        self,
        key: Key,
        reads: CommandList,
        function: Callable[[list[Any]], CommandList],
        *,
        replicas: int | None = None,
        **options: Unpack[Options],
    ) -> list[Any]: ...
    def close(self) -> None: ...


class AsyncHoldProtocol(_Held, Protocol):
    """The methods of AsyncHold."""

    async def guard(self, command: str, *arguments: Word) -> Any: ...
    async def commit(self, *commands: Commands, replicas: int | None = None) -> list[Any]: ...
    async def wait_lost(self, timeout: float | None = None) -> bool: ...
    async def release(self) -> None: ...


class AsyncLocksProtocol(Protocol):
    """The methods of AsyncLocks."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AbstractAsyncContextManager[AsyncHoldProtocol, None]: ...
    async def acquire(self, *keys: Key, **options: Unpack[Options]) -> AsyncHoldProtocol: ...
    async def update(
        self,
        key: Key,
        reads: CommandList,
        function: Callable[[list[Any]], CommandList | Awaitable[CommandList]],
        *,
        replicas: int | None = None,
        **options: Unpack[Options],
    ) -> list[Any]: ...
    async def close(self) -> None: ...
