"""The lookups of the master begin no traces, but still obey a program that replaces `execute_command`."""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial, wraps
from typing import Any
from unittest.mock import Mock, patch

import pytest
import redis.asyncio
import valkey.asyncio
from conftest import LONG
from opentelemetry.instrumentation.redis import RedisInstrumentor
from servers import Server, eventually
from setups import HOST, Single

from redislock import AsyncLocks, Locks


@pytest.fixture(autouse=True)
def no_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    """The probe uses the program's client, whose lookups would hide those of the package."""
    monkeypatch.setattr("redislock._lock._wait.probe", lambda *_: ())


@pytest.fixture
def sentinel(setup: Single) -> Server:
    """Starts faster than the setup `sentinel`, which waits for replicas."""
    sentinel = setup.start(sentinel=True)
    sentinel.call("SENTINEL", "MONITOR", "main", HOST, setup.server.port, 2)
    return sentinel


@pytest.fixture
def instrumentor() -> Iterator[RedisInstrumentor]:
    instrumentor = RedisInstrumentor()
    yield instrumentor
    instrumentor.uninstrument()


def client_of(library: Any, sentinel: Server) -> Any:
    return library.Sentinel([(HOST, sentinel.port)]).master_for("main")


def watched(method: Callable[..., Any], commands: list[str]) -> Callable[..., Any]:
    @wraps(method)
    def watch(client: Any, *words: Any, **options: Any) -> Any:
        commands.append(words[0])
        return method(client, *words, **options)

    return watch


@pytest.mark.parametrize("begins", ["before the clients", "during the holds"])
async def test_opentelemetry_traces_only_the_program(
    sentinel: Server, instrumentor: RedisInstrumentor, begins: str
) -> None:
    def on_span(_span: object, _client: object, words: list[str], _options: object) -> None:
        spans.append(words[0])

    def await_lookups() -> None:
        for lookup in lookups:
            lookup.reset_mock()
        eventually("each client has two more lookups", lambda: all(lookup.call_count >= 2 for lookup in lookups))

    spans: list[str] = []
    if begins == "before the clients":
        instrumentor.instrument(request_hook=on_span)
    managers: list[Any] = [library.Sentinel([(HOST, sentinel.port)]) for library in (redis, redis.asyncio)]
    for manager in managers:
        manager.check_master_state = Mock(return_value=True)
    lookups = [manager.check_master_state for manager in managers]
    async_locks = AsyncLocks(managers[1].master_for("main"), ttl=LONG)
    with closing(Locks(managers[0].master_for("main"), ttl=LONG)) as locks, locks.lock("a"):
        async with async_locks.lock("b"):
            if begins == "during the holds":
                instrumentor.instrument(request_hook=on_span)
                await_lookups()
                spans.clear()  # A lookup may have been under way.
            await_lookups()
    await async_locks.close()
    managers[0].sentinels[0].ping()
    assert spans == ["PING"]


def test_a_tracer_of_valkey_sees_no_lookup(sentinel: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """OpenTelemetry's instrumentation for Redis leaves valkey-py alone."""
    commands: list[str] = []
    for library in valkey, valkey.asyncio:
        monkeypatch.setattr(library.Valkey, "execute_command", watched(library.Valkey.execute_command, commands))
        with closing(Locks(client_of(library, sentinel), ttl=LONG)) as locks:
            locks.acquire("k").release()
    assert not commands


def test_an_override_sees_the_lookups(sentinel: Server, instrumentor: RedisInstrumentor) -> None:
    def execute(client: Any, *words: Any, **options: Any) -> Any:
        return redis.Redis.execute_command(client, *words, **options)

    commands: list[str] = []

    class InClass(redis.Redis):
        execute_command = watched(execute, commands)

    class InObject(redis.Redis):
        def __init__(self, **settings: Any) -> None:
            super().__init__(**settings)
            vars(self)["execute_command"] = partial(watched(execute, commands), self)

    instrumentor.instrument()
    for subclass in InClass, InObject:
        commands.clear()
        manager = redis.Sentinel([])
        manager.sentinels = [subclass(host=HOST, port=sentinel.port)]
        with closing(Locks(manager.master_for("main"), ttl=LONG)) as locks:
            locks.acquire("k").release()
        assert "SENTINEL MASTERS" in commands


def test_a_wrapper_without_wraps_sees_the_lookups(sentinel: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a wrapper may map addresses."""

    def watch(client: Any, *words: Any, **options: Any) -> Any:
        commands.append(words[0])
        return original(client, *words, **options)

    commands: list[str] = []
    original: Callable[..., Any] = redis.Redis.execute_command
    monkeypatch.setattr(redis.Redis, "execute_command", watch)
    with closing(Locks(client_of(redis, sentinel), ttl=LONG)) as locks:
        locks.acquire("k").release()
    assert "SENTINEL MASTERS" in commands


def test_a_later_mock_gets_the_lookups(sentinel: Server, instrumentor: RedisInstrumentor) -> None:
    instrumentor.instrument()
    for autospec in None, True:
        with closing(Locks(client_of(redis, sentinel), ttl=LONG)) as locks, locks.lock("k"):
            refusal = redis.ConnectionError()
            with patch.object(redis.Redis, "execute_command", autospec=autospec, side_effect=refusal) as mock:
                eventually("the mock gets a lookup", lambda: mock.called)
