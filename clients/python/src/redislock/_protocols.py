"""Types for code that accepts the real locks, those in memory, or a fake of its own."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import TYPE_CHECKING, Any, Protocol

from ._options import Key, Options, Word

if TYPE_CHECKING:
    from typing_extensions import Unpack


class _Held(Protocol):
    @property
    def token(self) -> int: ...
    def check(self) -> None: ...


class HoldProtocol(_Held, Protocol):
    """The methods of Hold."""

    def guard(self, command: str, *arguments: Word) -> Any: ...
    def wait_lost(self, timeout: float | None = None) -> bool: ...
    def release(self) -> None: ...


class LocksProtocol(Protocol):
    """The methods of Locks."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AbstractContextManager[HoldProtocol, None]: ...
    def acquire(self, *keys: Key, **options: Unpack[Options]) -> HoldProtocol: ...
    def close(self) -> None: ...


class AsyncHoldProtocol(_Held, Protocol):
    """The methods of AsyncHold."""

    async def guard(self, command: str, *arguments: Word) -> Any: ...
    async def wait_lost(self, timeout: float | None = None) -> bool: ...
    async def release(self) -> None: ...


class AsyncLocksProtocol(Protocol):
    """The methods of AsyncLocks."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AbstractAsyncContextManager[AsyncHoldProtocol, None]: ...
    async def acquire(self, *keys: Key, **options: Unpack[Options]) -> AsyncHoldProtocol: ...
    async def close(self) -> None: ...
