"""Types for code that accepts the real locks, those in memory, or a fake of its own."""

from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Protocol, Unpack

from ._options import Commands, Key, Options, Word


class _Held(Protocol):
    @property
    def token(self) -> int: ...
    def check(self) -> None: ...


class HoldProtocol(_Held, Protocol):
    """The methods of Hold, except `commit`."""

    def guard(self, command: str, *arguments: Word) -> Any: ...
    def wait_lost(self, timeout: float | None = None) -> bool: ...
    def release(self) -> None: ...


class LocksProtocol(Protocol):
    """The methods of Locks, with holds that lack `commit`."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AbstractContextManager[HoldProtocol, None]: ...
    def acquire(self, *keys: Key, **options: Unpack[Options]) -> HoldProtocol: ...
    def close(self) -> None: ...


class CommittingHoldProtocol(HoldProtocol, Protocol):
    """The methods of Hold."""

    def commit(self, *commands: Commands, replicas: int | None = None) -> list[Any]: ...


class CommittingLocksProtocol(LocksProtocol, Protocol):
    """The methods of Locks."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AbstractContextManager[CommittingHoldProtocol, None]: ...
    def acquire(self, *keys: Key, **options: Unpack[Options]) -> CommittingHoldProtocol: ...


class AsyncHoldProtocol(_Held, Protocol):
    """The methods of AsyncHold, except `commit`."""

    async def guard(self, command: str, *arguments: Word) -> Any: ...
    async def wait_lost(self, timeout: float | None = None) -> bool: ...
    async def release(self) -> None: ...


class AsyncLocksProtocol(Protocol):
    """The methods of AsyncLocks, with holds that lack `commit`."""

    def lock(self, *keys: Key, **options: Unpack[Options]) -> AbstractAsyncContextManager[AsyncHoldProtocol, None]: ...
    async def acquire(self, *keys: Key, **options: Unpack[Options]) -> AsyncHoldProtocol: ...
    async def close(self) -> None: ...


class AsyncCommittingHoldProtocol(AsyncHoldProtocol, Protocol):
    """The methods of AsyncHold."""

    async def commit(self, *commands: Commands, replicas: int | None = None) -> list[Any]: ...


class AsyncCommittingLocksProtocol(AsyncLocksProtocol, Protocol):
    """The methods of AsyncLocks."""

    def lock(
        self, *keys: Key, **options: Unpack[Options]
    ) -> AbstractAsyncContextManager[AsyncCommittingHoldProtocol, None]: ...
    async def acquire(self, *keys: Key, **options: Unpack[Options]) -> AsyncCommittingHoldProtocol: ...
