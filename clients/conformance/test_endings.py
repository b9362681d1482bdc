"""The end of the process, and of the package's object."""

import signal
import time

import pytest
from processes import Process
from scene import BRIEF_S, LONG, Scene, acquire, release
from servers import eventually

SIGNALS = pytest.mark.parametrize("name", ["SIGTERM", "SIGINT"])


def close(scene: Scene, worker: Process, *lines: str) -> dict[str, float]:
    """Closes the package's object, and expects the lines in any order. Returns the seconds until each line."""
    scene.settle()
    start = time.monotonic()
    worker.send("close")
    times = {}
    for _ in lines:
        line = " ".join(worker.read().split()[:2])
        times[line] = worker.at - start
    assert sorted(times) == sorted(lines)
    eventually("the subscriptions end", lambda: not scene.channels())

    def extenders() -> list[dict[str, str]]:
        return [client for client in scene.server.client.client_list() if client["cmd"].lower().endswith("extend")]

    eventually("the connections for extensions end", lambda: not extenders())
    assert worker.process.poll() is None
    return times


@pytest.mark.setups("cluster", "single", "sentinel", "distant")
@SIGNALS
def test_signal_in_work(scene: Scene, name: str) -> None:
    holder = scene.holder()
    holder.process.send_signal(signal.Signals[name])
    holder.wait()
    scene.expect_free()


@pytest.mark.setups("sentinel", "single", "cluster", "distant")
@SIGNALS
def test_signal_in_wait(scene: Scene, name: str) -> None:
    scene.take()
    waiter = scene.waiter()
    waiter.process.send_signal(signal.Signals[name])
    scene.expect_empty_queue()
    waiter.wait()


@pytest.mark.setups("distant")
@pytest.mark.parametrize("ending", ["signal", "close"])
def test_end_during_the_first_request(scene: Scene, ending: str) -> None:
    """The reply is still on its way, and a further connection would open too late for the release."""
    scene.take()
    waiter = scene.worker(ttl=LONG)
    time.sleep(3.5)  # After this time, a package no longer trusts an idle connection.
    waiter.send("go")
    scene.expect_waiters(1)
    if ending == "signal":
        waiter.process.terminate()
    else:
        waiter.send("close")
    scene.expect_empty_queue()


@pytest.mark.setups("distant", "single", "sentinel", "cluster")
def test_end_of_main(scene: Scene) -> None:
    holder = scene.holder()
    holder.send("exit")
    holder.wait()
    scene.expect_free()


@pytest.mark.setups("cluster", "single", "sentinel", "distant")
def test_close_in_wait(scene: Scene) -> None:
    scene.take()
    close(scene, scene.waiter(), "closed", "result error")
    scene.expect_empty_queue()


@pytest.mark.setups("sentinel", "single", "cluster", "distant")
def test_close_in_work(scene: Scene) -> None:
    holder = scene.holder()
    scene.provoke_extension()
    times = close(scene, holder, "closed", "stopped", "result lost")
    if times["result lost"] < BRIEF_S:  # The lock of slower work may stay.
        scene.expect_free()


@pytest.mark.setups("single")
def test_close_leaves_the_lock_of_work_that_goes_on(scene: Scene) -> None:
    worker = scene.worker()
    acquire(worker)
    close(scene, worker, "closed")
    assert "closed" in acquire(worker, "error", key="other")
    assert scene.server.call("KEYS", "*") == ["k"]
    release(worker, "lost")
