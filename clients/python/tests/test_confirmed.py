"""With redislock.confirm-grants and no replica, the server applies each grant, and refuses it after a second."""

import asyncio
import re
import threading
import time
from contextlib import suppress
from typing import Any

import pytest
import redis
from servers import ROOT, Server
from support import HOST, LONG, in_thread, token_of, until

import redislock


def confirm_grants(server: Server, value: str) -> None:
    server.call("CONFIG", "SET", "redislock.confirm-grants", value)


async def withheld(server: Server, count: int, task: "asyncio.Future[Any]") -> None:
    def enough() -> Any:
        return task.done() or server.client.info("redislock")["redislock_withheld_replies"] >= count

    await until("replies are withheld", enough)


async def pass_on_without_replica(server: Server) -> None:
    await until("the caller waits", lambda: server.waiters("k"))
    confirm_grants(server, "yes")
    server.call("LOCK.RELEASE", "k", "other")


def demote_briefly(server: Server) -> None:
    """Answers all withheld requests with UNBLOCKED, and then lets the server grant locks again."""
    server.call("REPLICAOF", HOST, server.port)
    confirm_grants(server, "no")
    server.call("REPLICAOF", "NO", "ONE")


async def test_a_wait_outlasts_refused_pick_ups(locks: Any, server: Server) -> None:
    server.call("LOCK.ACQUIRE", "k", "other", LONG * 1000)
    waiter = asyncio.create_task(token_of(locks, "k", ttl=LONG))
    await pass_on_without_replica(server)
    await withheld(server, 2, waiter)  # The first reply was NOREPLICAS.
    demote_briefly(server)
    assert await waiter


async def test_a_try_that_a_demotion_ends_leaves_no_hold(locks: Any, server: Server) -> None:
    confirm_grants(server, "yes")
    caller = asyncio.create_task(token_of(locks, "k", ttl=LONG, wait=0))
    await withheld(server, 1, caller)
    demote_briefly(server)
    with suppress(redis.RedisError):
        await caller
    await until("the lock is free", lambda: not server.call("EXISTS", "k"))


async def test_the_drop_in_waits_on(server: Server) -> None:
    confirm_grants(server, "yes")
    lock = redislock.Lock(redis.Redis(HOST, server.port), "k", timeout=LONG)
    waiter = asyncio.create_task(in_thread(lock.acquire))
    await withheld(server, 2, waiter)
    confirm_grants(server, "no")
    assert await waiter


@pytest.fixture
def recipe(server: Server) -> Any:
    text = (ROOT / "docs/RECIPES.md").read_text().partition("## Wait without a blocked connection")[2]
    names: dict[str, Any] = {"redis": redis, "threading": threading, "time": time}
    exec(re.findall(r"```python\n(.*?)```", text, re.DOTALL)[0], names)
    server.call("LOCK.ACQUIRE", "k", "other", LONG * 1000)
    return names["Locks"](redis.Redis(HOST, server.port), "grants")


async def test_the_recipe_waits_on(recipe: Any, server: Server) -> None:
    waiter = asyncio.create_task(in_thread(recipe.acquire, "k", "me", LONG * 1000, LONG))
    await pass_on_without_replica(server)
    await withheld(server, 2, waiter)
    confirm_grants(server, "no")
    assert await waiter == server.call("LOCK.FENCE", "k")


async def test_the_recipe_cancels_when_it_gives_up(recipe: Any, server: Server) -> None:
    assert recipe.acquire("k", "me", LONG * 1000, 0) is None
    server.call("LOCK.RELEASE", "k", "other")
    assert server.call("LOCK.ACQUIRE", "k", "me", LONG * 1000) is None
