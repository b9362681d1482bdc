"""A holder whose connections have closed while it sent nothing. With TLS, some client libraries do not notice that."""

import time

import pytest
from processes import Process
from production import IDLE_S
from scene import Scene, acquire, expect_crowd, release, send, start_crowd

CALLERS = 12
WRITES = "commit", "guard"


def quiet_holder(scene: Scene) -> Process:
    """Returns a holder of `k`. A crowd has filled its pool."""
    worker = scene.worker()
    acquire(worker)
    fill_pool(worker)
    return worker


def fill_pool(worker: Process) -> None:
    start_crowd(worker, callers=CALLERS, turns=3, key="{k}#", log="{k}log")
    expect_crowd(worker, 3 * CALLERS)


@pytest.mark.setups("production", "cluster-production")
@pytest.mark.load
def test_quiet_holder_after_the_idle_timeout(scene: Scene) -> None:
    worker = quiet_holder(scene)
    for write in WRITES:
        time.sleep(IDLE_S + 2)
        send(worker, f"{write} INCR {{k}}count", "ok")
        fill_pool(worker)
    time.sleep(IDLE_S + 2)
    acquire(worker, key="{k}other", wait=0)
    assert scene.server.call("GET", "{k}count") == "2"


@pytest.mark.setups("production", "cluster-production")
@pytest.mark.load
def test_quiet_holder_after_a_restart(scene: Scene) -> None:
    scene.server.call("CONFIG", "SET", "appendfsync", "always")
    worker = quiet_holder(scene)
    scene.setup.restart()
    scene.setup.wait_until_ready()
    time.sleep(2)
    for write in WRITES:
        send(worker, f"{write} INCR {{k}}count", "ok")
    release(worker)
    scene.expect_free()
    assert scene.server.call("GET", "{k}count") == "2"
