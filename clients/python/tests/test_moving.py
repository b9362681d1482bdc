"""Checks each row of the table in MOVING that leads from redis-py's lock to `Locks`."""

import re
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

import pytest
import redis
from servers import Server, eventually
from setups import HOST
from test_programs import MOVING

import redislock

SECTION = MOVING.read_text().partition("\n## redis-py\n")[2].partition("\n## ")[0]
LIMITED, TRY, ERRORS, DATA = (re.findall(r"`(.*?)`", row) for row in re.findall(r"^\| .*", SECTION, re.MULTILINE)[1:])


@pytest.fixture
def names(server: Server) -> Iterator[dict[str, Any]]:
    """The names that the table uses."""
    with redis.Redis(HOST, server.port) as client, closing(redislock.Locks(client)) as locks:
        yield {"r": client, "locks": locks, "key": "k", "redis": redis}


def test_timeout_is_the_lease_and_only_at_most_ends_it(names: dict[str, Any], server: Server) -> None:
    old, new, limit = LIMITED
    with eval(old, names):
        assert 0 < server.call("PTTL", "k") <= 10_000
    with eval(new, names):
        assert 0 < server.call("LOCK.INFO", "k")["held-by"][0]["ttl-ms"] <= 10_000

    # Shorter times keep the test fast.
    with eval(new.replace("10", "6"), names | {"key": "extended"}):
        limited = eval(new.replace(")", f", {limit})").replace("10", "6"), names | {"key": "limited"})
        with pytest.raises(redislock.LockLost), limited:
            eventually("the limit ends the lock", lambda: not server.call("EXISTS", "limited"))
        assert server.call("EXISTS", "extended")


def test_both_waits_end_with_their_own_error(names: dict[str, Any], server: Server) -> None:
    old, new = (call.replace("=5", "=0.2") for call in LIMITED[:2])
    server.call("SET", "k", "the lock of an old program")
    with pytest.raises(getattr(redis.exceptions, ERRORS[0])), eval(old, names):
        pytest.fail("the lock is taken")
    with pytest.raises(getattr(redislock, ERRORS[2])), suppress(redis.exceptions.LockError), eval(new, names):
        pytest.fail("the lock is taken")


def test_a_try_raises_instead_of_returning_false(names: dict[str, Any]) -> None:
    old, new, error, result = TRY
    hold = eval(new, names)
    assert eval(f"r.lock(key).{old}", names) is eval(result)
    with pytest.raises(getattr(redislock, error)):
        eval(new, names)
    hold.release()


def test_both_losses_end_with_their_own_error(names: dict[str, Any], server: Server) -> None:
    old, new, _ = LIMITED
    assert ERRORS[4] == "except redis.exceptions.LockError"
    with pytest.raises(getattr(redis.exceptions, ERRORS[1])), eval(old, names):
        server.call("DEL", "k")
    with pytest.raises(getattr(redislock, ERRORS[3])), suppress(redis.exceptions.LockError), eval(new, names):
        server.call("DEL", "k")


def test_guard_reads_and_commit_replaces_a_pipeline(names: dict[str, Any]) -> None:
    client = names["r"]
    with eval(LIMITED[1], names) as hold:
        guard, commit = (eval(name, {"hold": hold}) for name in DATA)
        assert commit(("INCR", "new"), ("INCR", "new")) == client.pipeline().incr("old").incr("old").execute()
        assert guard("GET", "new") == client.get("old") == b"2"
