"""Nested locks."""

import time

from scene import Scene, finish
from servers import eventually


def test_deadlock(scene: Scene) -> None:
    alice, bob = scene.holder("{k}a"), scene.holder("{k}b")
    alice.send("lock {k}b")
    scene.expect_waiters(1, "{k}b")
    bob.send("lock {k}a")
    bob.read("inner deadlock")
    finish(bob)
    alice.read("inner ok")
    finish(alice)
    eventually("both locks are free", lambda: scene.server.call("DBSIZE") == 0)


def test_nested_same_key(scene: Scene) -> None:
    worker = scene.holder()
    token = scene.hold()["token"]
    worker.send("lock k")
    worker.read("inner nested")
    assert scene.hold()["token"] == token
    finish(worker)


def test_nested_shared(scene: Scene) -> None:
    worker = scene.holder(shared=1)
    token = scene.hold()["token"]
    worker.send("lock k shared")
    worker.read("inner ok")
    worker.send("lock k")
    worker.read("inner nested")
    eventually("the inner lock is released", lambda: scene.calls("release"))
    assert scene.hold()["token"] == token
    finish(worker)


def test_nested_twice(scene: Scene) -> None:
    worker, key = scene.holder(), "{k}inner"
    start = time.monotonic()
    for _ in range(3):
        scene.take(key)
        worker.send(f"lock {key}")
        (waiter,) = eventually("it waits", lambda: scene.server.call("LOCK.INFO", key)["queue"])
        assert waiter["owner"] == scene.hold()["owner"]
        scene.free(key)
        worker.read("inner ok")
    assert worker.at - start < 9, "a release with CANCEL has barred the owner"
    finish(worker)
