"""Nested locks."""

import itertools
import time

import pytest
from scene import BRIEF_S, LONG, Scene, expect_crowd, finish, nest, start_crowd, wait_in_vain
from servers import eventually


@pytest.mark.setups("cluster", "single", "sentinel", "distant")
def test_deadlock(scene: Scene) -> None:
    alice, bob = scene.holder("{k}a"), scene.holder("{k}b")
    alice.send("lock key={k}b")
    scene.expect_waiters(1, "{k}b")
    nest(bob, "taken", "key={k}a wait=0")
    for _ in range(2):
        nest(bob, "deadlock", "key={k}a")
    finish(bob)
    alice.read("inner ok")
    finish(alice)
    eventually("both locks are free", lambda: scene.server.call("DBSIZE") == 0)


@pytest.mark.setups("single", "sentinel", "cluster", "distant")
def test_nested_same_key(scene: Scene) -> None:
    worker = scene.holder()
    token = scene.hold()["token"]
    for options in "key=k", "key=k wait=0", "key=k shared=1", "key={k}other,k":
        nest(worker, "nested", options)
        nest(worker, "nested", "key={k}between", options)
    assert scene.hold()["token"] == token
    finish(worker)


@pytest.mark.setups("sentinel", "single", "cluster", "distant")
def test_nested_shared(scene: Scene) -> None:
    worker = scene.holder(shared=1)
    token = scene.hold()["token"]
    nest(worker, "ok", "key=k shared=1")
    nest(worker, "nested", "key=k")
    eventually("the inner lock is released", lambda: scene.calls("release"))
    assert scene.hold()["token"] == token
    finish(worker)


@pytest.mark.setups("single", "distant")
def test_nested_until_the_limit_is_used_up(scene: Scene) -> None:
    worker = scene.holder("outer")
    shared, limited = "key=k shared=1", "key=k limit=2"
    for first in shared, limited:
        nest(worker, "nested", first, "key=k")
        for second in shared, limited:
            nest(worker, "ok", first, second)
            nest(worker, "nested", first, second, limited)
            if first == limited:
                nest(worker, "nested", first, second, shared)
    finish(worker)


@pytest.mark.setups("single")
def test_nested_tasks_take_turns(scene: Scene) -> None:
    worker = scene.holder("outer")
    start_crowd(worker, callers=10, turns=3, log="log", nested=1)
    expect_crowd(worker, 30)
    tokens = [int(token) for token in scene.server.call("LRANGE", "log", 0, -1)]
    assert len(tokens) == 30
    assert tokens == sorted(set(tokens))
    finish(worker)


@pytest.mark.setups("distant", "single")
def test_nested_after_giving_up(scene: Scene) -> None:
    worker = scene.holder("outer")
    scene.take()
    wait_in_vain(worker, "taken", 100, nested=True)
    scene.expect_empty_queue()
    scene.free()
    nest(worker, "ok", f"key=k wait=0 at_least={LONG}")
    # The server would grant the key again to the owner for which it keeps it.
    nest(worker, "ok", f"key=once wait=0 at_least={LONG}")
    nest(worker, "taken", "key=once wait=0")
    finish(worker)


@pytest.mark.setups("single", "sentinel", "cluster", "distant")
def test_nested_twice(scene: Scene) -> None:
    worker = scene.holder()
    owner = scene.hold()["owner"]
    keys = (f"{{k}}inner{number}" for number in itertools.count())
    scene.record()

    def nest_three_times() -> str | None:
        """Returns the key, or None after a late release. The next nested lock then rightly gets an owner of its own."""
        key = next(keys)
        for _ in range(3):
            scene.take(key)
            worker.send(f"lock key={key}")
            (waiter,) = eventually("it waits", lambda: scene.server.call("LOCK.INFO", key)["queue"])
            assert waiter["owner"] == owner
            freed_at = time.monotonic()
            scene.free(key)
            worker.read("inner ok")
            if worker.at >= freed_at + BRIEF_S + scene.setup.round_trip_s / 2:
                return None
        return key

    key = eventually("three releases in a row are prompt", nest_three_times)

    def is_released_plainly() -> bool:
        return any(key in words and owner in words and "CANCEL" not in words for _, words in scene.commands("RELEASE"))

    eventually("a release does not bar the owner with CANCEL", is_released_plainly)
    finish(worker)


@pytest.mark.setups("single")
def test_parallel_nested_locks_have_owners_of_their_own(scene: Scene) -> None:
    """The server assumes that an owner releases nothing while it waits, so it would report false deadlocks."""
    callers = 20
    keys = [f"key:{number}" for number in range(callers + 1)]  # The numbers of callers begin with 0 or 1.
    worker = scene.holder()
    for key in keys:
        scene.take(key)
    start_crowd(worker, callers=callers, key="key:#", nested=1)
    eventually("all callers wait", lambda: scene.counter("queued") == callers)
    owners = {owner for key in keys for owner in scene.queue(key)}
    assert scene.hold()["owner"] in owners, "the callers are not nested"
    assert len(owners) == callers
    for key in keys:
        scene.free(key)
    expect_crowd(worker, callers)
    finish(worker)
