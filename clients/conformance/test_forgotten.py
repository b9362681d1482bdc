"""A crash or an eviction takes a hold from a server without an AOF. The lease file keeps its key closed."""

import time
from collections.abc import Callable

import pytest
from processes import Process
from scene import LONG, Scene, acquire, finish, release
from servers import eventually

type Fault = Callable[[Scene], None]

# A key that has opened too early would reach the waiter within this time.
WORK_S = 1.5


def crash(scene: Scene) -> None:
    scene.setup.restart()
    scene.setup.wait_until_ready()


def crash_after_a_write(scene: Scene) -> None:
    """The snapshot has the hold, but not its write."""
    scene.server.call("SAVE")
    scene.server.call("LOCK.GUARD", "k", scene.hold()["token"], "SET", "{k}data", 1)
    crash(scene)


def eviction(scene: Scene) -> None:
    scene.server.evict_all()


def take_the_hold(scene: Scene, fault: Fault) -> tuple[Process, Process]:
    """Returns a holder that has heard of its loss and still works, and its waiter."""
    holder, waiter = scene.holder_and_waiter(linger=1)
    scene.settle()
    fault(scene)
    holder.read("lingers")
    return holder, waiter


# With confirmed grants, the replicas still know the lock.
@pytest.mark.setups("single", "cluster", "distant")
@pytest.mark.parametrize("fault", [crash, crash_after_a_write, eviction])
def test_one_holder_without_an_aof(scene: Scene, fault: Fault) -> None:
    holder, waiter = take_the_hold(scene, fault)
    eventually("the waiter asks again", lambda: scene.server.waiters("k") or not waiter.lines.empty())
    time.sleep(WORK_S)
    assert waiter.lines.empty(), f"the holder still works, but the waiter says: {waiter.read()}"
    token = scene.hold()["token"]
    assert scene.server.call("LOCK.FENCE", "k", token) == 0

    holder.send("done")
    holder.read("result lost")
    assert scene.expect_grant(waiter) > token  # The lease is far too long to explain this.
    finish(waiter)


@pytest.mark.setups("single")
@pytest.mark.parametrize("fault", [crash, eviction])
def test_control_with_a_second_holder_allowed(scene: Scene, fault: Fault) -> None:
    scene.server.call("CONFIG", "SET", "redislock.allow-second-holder", "yes")
    scene.server.call("CONFIG", "REWRITE")
    holder, waiter = take_the_hold(scene, fault)
    scene.expect_grant(waiter)
    assert holder.lines.empty(), "the holder has stopped"


@pytest.mark.setups("single", "cluster", "distant")
def test_server_that_cannot_write_its_lease_file(scene: Scene) -> None:
    holder, other = scene.holder(), scene.worker()
    owner = scene.hold()["owner"]
    acquire(other, key="{k}other")
    # Permissions would not stop root.
    obstacle = scene.server.lease_file.with_suffix(".leases.new")
    obstacle.mkdir()
    scene.server.lease_file.unlink()
    eventually(
        "the file is missing", lambda: scene.server.client.info("redislock")["redislock_lease_file"] == "missing"
    )

    def has_failed_to_extend() -> bool:
        scene.notify(owner)
        return scene.errors("MISCONF") > 0

    eventually("an extension fails", has_failed_to_extend)
    assert "redislock.allow-second-holder" in acquire(other, "error", key="{k}free", wait=LONG)
    release(other)
    scene.expect_free("{k}other")

    obstacle.rmdir()
    scene.provoke_extension()
    finish(holder)
    scene.expect_free()
