"""Nothing fails in silence, and nothing floods the log."""

import re
import time

import pytest
from scene import LONG, Scene, acquire, finish, release
from servers import eventually

KEY = "seat-42"
RELEASE = "(?i)release"
# On a busy machine, silence can be the first failure.
SILENCE = "answer|no reply|timeout|timed out"


@pytest.mark.setups("single")
def test_release_outlasts_an_outage(scene: Scene) -> None:
    worker = scene.worker()
    acquire(worker, key=KEY)
    scene.server.call("CONFIG", "SET", "min-replicas-to-write", 1)
    release(worker)
    eventually("the release is refused", lambda: scene.errors("NOREPLICAS"))
    time.sleep(12)
    assert scene.server.call("EXISTS", KEY)
    scene.server.call("CONFIG", "SET", "min-replicas-to-write", 0)
    scene.expect_free(KEY)
    (line,) = eventually("the failure is logged", lambda: scene.logged(KEY, RELEASE))
    assert re.search(f"NOREPLICAS|{SILENCE}", line)
    assert scene.errors("NOREPLICAS") < 60, "the pause between the repeats does not grow"


@pytest.mark.setups("single", "distant")
def test_refused_release_is_logged_once(scene: Scene) -> None:
    worker = scene.worker()
    acquire(worker, key=KEY)
    scene.server.call("ACL", "SETUSER", scene.setup.user, "-lock.release", "-lock.mrelease")
    release(worker, "")
    eventually("the failure is logged", lambda: scene.logged(KEY, RELEASE))
    time.sleep(1.5)  # A repeat fails too.
    (line,) = scene.logged(KEY, RELEASE)
    assert re.search(f"no permissions|{SILENCE}", line)


@pytest.mark.setups("single", "cluster", "distant")  # Confirmed grants replace the quarantine.
def test_quarantine_is_logged_once(scene: Scene) -> None:
    scene.setup.restart_in_quarantine()
    waiter = scene.waiter()
    (owner,) = scene.queue()
    scene.server.call("LOCK.ACQUIRE", "k", "other", LONG, "QUEUE", LONG)
    eventually("the wait is logged", lambda: scene.logged("QUARANTINE"))
    requests = scene.calls("acquire")
    eventually("the waiter asks again", lambda: scene.calls("acquire") >= requests + 3)
    assert len(scene.logged("QUARANTINE")) == 1
    assert scene.queue() == [owner, "other"]
    scene.server.call("CONFIG", "SET", "redislock.quarantine", "no")
    scene.expect_grant(waiter)
    finish(waiter)


@pytest.mark.setups("single")
def test_failing_extension_is_logged_once(scene: Scene) -> None:
    worker = scene.holder()
    owner = scene.hold()["owner"]
    scene.server.call("ACL", "SETUSER", scene.setup.user, "-lock.extend", "-lock.mextend")

    def has_failed_often() -> bool:
        scene.notify(owner)
        return scene.errors("NOPERM") >= 10

    eventually("ten extensions fail", has_failed_often)
    assert len(eventually("the failure is logged", lambda: scene.logged("no permissions"))) == 1
    finish(worker)


@pytest.mark.setups("single", "distant")
def test_other_data_is_named(scene: Scene) -> None:
    cause = "WRONGTYPE|another kind|other data"
    scene.server.call("RPUSH", KEY, "data")
    text = acquire(scene.worker(), "taken", key=KEY, wait=0)
    eventually("the error or the log names the cause", lambda: re.search(cause, text) or scene.logged(KEY, cause))
    assert scene.server.call("LRANGE", KEY, 0, -1) == ["data"]
