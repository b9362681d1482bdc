"""Runs the examples of the package's page, and of the page that all packages share."""

import asyncio
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import fastapi
import pytest
import redis.asyncio
from servers import PATIENCE_S, ROOT, Server
from setups import HOST, Single

import redislock

PAGE = ROOT / "clients/python/README.md"
SENTINELS = '[("redis-1", 26379), ("redis-2", 26379), ("redis-3", 26379)]'


def examples(page: Path, heading: str) -> list[str]:
    section = f"\n{page.read_text()}".split(f"\n{heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```python\n(.*?)```", section, re.DOTALL)


def output_of(program: str) -> str:
    return subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60)


def expect_guarded_write(example: str, master: Server) -> None:
    """Runs an example that creates `locks`, and writes with that object."""
    names: dict[str, Any] = {"redis": redis, "redislock": redislock}
    exec(example, names)
    with closing(names["locks"]) as locks, locks.lock("k", wait=30) as hold:
        hold.guard("SET", "{k}:guest", "alice")
    assert master.call("GET", "{k}:guest") == "alice"


@pytest.fixture
def locks(server: Server) -> Iterator[redislock.Locks]:
    with closing(redislock.Locks(redis.Redis(HOST, server.port))) as locks:
        yield locks


def test_the_shared_page(server: Server) -> None:
    (example,) = examples(ROOT / "clients/README.md", "# The packages")
    program = example.replace("Redis()", f"Redis({HOST!r}, {server.port})")
    assert output_of(program) == ""
    assert server.call("GET", "seat:42:guest") == "alice"
    server.call("LOCK.ACQUIRE", "seat:42", "other", 600_000, "BLOCK", 0)
    assert output_of(program).startswith("Others held the lock")


@pytest.mark.parametrize("number", [0, 1])
def test_first_lock(server: Server, number: int) -> None:
    output_of(examples(PAGE, "## First lock")[number].replace("localhost:6379", f"{HOST}:{server.port}"))
    assert server.call("GET", "seat:42:guest") == "alice"


def test_update(server: Server, locks: redislock.Locks) -> None:
    server.call("SET", "visits", 41)
    (example,) = examples(PAGE, "## Update")
    exec(example, {"locks": locks})
    assert server.call("GET", "visits") == "42"


def test_options(server: Server, locks: redislock.Locks) -> None:
    server.call("SET", "prices:tea", 3)
    server.call("LOCK.ACQUIRE", "prices", "other", 600_000, "SHARED")
    for owner in "one", "two":
        server.call("LOCK.ACQUIRE", "printers", owner, 600_000, "LIMIT", 3)
    (example,) = examples(PAGE, "## Options")
    names: dict[str, Any] = {"locks": locks}
    exec(example, names)
    assert names["price"] == b"3"
    assert server.call("LRANGE", "printers:jobs", 0, -1) == ["invoice"]
    assert server.call("MGET", "balance:a", "balance:b") == ["70", "50"]


def test_lost_locks(server: Server, locks: redislock.Locks) -> None:
    def lead(token: int) -> None:
        server.call("DEL", "leader")

    (example,) = examples(PAGE, "## Lost locks")
    with pytest.raises(redislock.LockLost):
        exec(example, {"locks": locks, "lead": lead})


async def test_fastapi(server: Server) -> None:
    async def post(item: str) -> int:
        send = AsyncMock()
        request = {"type": "http", "method": "POST", "path": "/carts/7", "headers": []}
        await app({**request, "query_string": f"item={item}".encode()}, AsyncMock(), send)
        return int(send.call_args_list[0].args[0]["status"])

    class Spoiler(redis.asyncio.Connection):
        async def send_command(self, *words: Any, **options: Any) -> None:
            if words[0] == "LOCK.RELEASE" and server.call("LINDEX", "cart:{7}:items", -1) == "last":
                server.call("DEL", "cart:{7}")
            await super().send_command(*words, **options)

    pool = redis.asyncio.ConnectionPool(connection_class=Spoiler, host=HOST, port=server.port)
    locks = redislock.AsyncLocks(redis.asyncio.Redis(connection_pool=pool))
    app = fastapi.FastAPI()
    app.add_exception_handler(redislock.LockError, lambda *_: fastapi.Response(status_code=503))
    (example,) = examples(PAGE, "## FastAPI")
    assert "wait=5" in example
    exec(example.replace("wait=5", f"wait={PATIENCE_S}"), {"fastapi": fastapi, "app": app, "locks": locks})
    assert set(await asyncio.gather(*(post("tea") for _ in range(50)))) == {200}  # FastAPI has 40 threads.
    assert await post("last") == 503
    await locks.close()


@pytest.mark.parametrize("setup", ["sentinel"], indirect=True)
def test_sentinel(setup: Single) -> None:
    example, _ = examples(PAGE, "## Sentinel and cluster")
    assert SENTINELS in example
    example = example.replace(SENTINELS, repr([(HOST, port) for port in setup.ports])).replace("mymaster", "main")
    expect_guarded_write(example, setup.server)


@pytest.mark.parametrize("setup", ["cluster"], indirect=True)
def test_cluster(setup: Single) -> None:
    _, example = examples(PAGE, "## Sentinel and cluster")
    assert "redis-1:6379" in example
    expect_guarded_write(example.replace("redis-1:6379", f"{HOST}:{setup.ports[0]}"), setup.server)


def test_tests() -> None:
    (example,) = examples(PAGE, "## Tests")
    output_of(example)
