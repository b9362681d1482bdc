"""The scenarios with real processes. WORKER is the command that starts the worker of a package."""

import os
import re
import shlex
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from processes import Process, within
from servers import Server, eventually

AT_ONCE_S = 0.1
SIGNALS = [signal.SIGTERM, signal.SIGINT]


class Scene:
    """A server and its workers."""

    def __init__(self, folder: Path) -> None:
        self.server = Server(folder)
        self.workers: list[Process] = []

    def worker(self, key: str = "k", **options: int) -> Process:
        arguments = [f"{name}={value}" for name, value in {"port": self.server.port, "key": key, **options}.items()]
        worker = Process(shlex.split(os.environ["WORKER"]) + arguments)
        self.workers.append(worker)
        worker.read("ready")
        return worker

    def asker(self, key: str = "k", **options: int) -> Process:
        worker = self.worker(key, **options)
        worker.send("go")
        return worker

    def holder(self, key: str = "k", **options: int) -> Process:
        worker = self.asker(key, **options)
        assert self.server.call("LOCK.FENCE", key, worker.read("held")) == 1
        return worker

    def waiter(self) -> Process:
        worker = self.asker()
        eventually("the worker waits", lambda: self.server.waiters("k") == 1)
        return worker

    def restart(self) -> None:
        self.server.kill()
        assert self.server.start()

    def hand_over_after(self, end: Callable[[Process], None]) -> float:
        holder, waiter = self.holder(), self.waiter()
        start = time.monotonic()
        end(holder)
        waiter.read("held")
        taken_s = waiter.at - start
        holder.wait()
        finish(waiter)
        return taken_s


def finish(worker: Process) -> None:
    worker.send("done")
    worker.read("result ok")


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    scene = Scene(tmp_path)
    yield scene
    for worker in scene.workers:
        worker.kill()
    scene.server.kill()


def test_each_scenario_has_a_test() -> None:
    page = Path(__file__).with_name("README.md").read_text().partition("## With real processes")[2]
    heading, *names = re.findall(r"^\| ([a-z-]+) \|", page, re.MULTILINE)
    assert heading == "scenario"
    assert [name for name in names if f"test_{name.replace('-', '_')}" not in globals()] == []


def test_deadlock(scene: Scene) -> None:
    alice, bob = scene.holder("a"), scene.holder("b")
    alice.send("lock b")
    eventually("Alice waits", lambda: scene.server.waiters("b") == 1)
    bob.send("lock a")
    bob.read("inner deadlock")
    finish(bob)
    alice.read("inner ok")
    finish(alice)
    assert scene.server.call("DBSIZE") == 0


def test_nested_same_key(scene: Scene) -> None:
    worker = scene.holder()
    token = scene.server.call("LOCK.FENCE", "k")
    worker.send("lock k")
    worker.read("inner nested")
    assert scene.server.call("LOCK.FENCE", "k") == token
    finish(worker)


def test_nested_twice(scene: Scene) -> None:
    worker, server = scene.holder(), scene.server
    owner = server.call("LOCK.INFO", "k")["held-by"][0]["owner"]
    start = time.monotonic()
    for _ in range(3):
        assert server.call("LOCK.ACQUIRE", "inner", "other", 60_000)
        worker.send("lock inner")
        assert eventually("it waits", lambda: server.call("LOCK.INFO", "inner")["queue"])[0]["owner"] == owner
        server.call("LOCK.RELEASE", "inner", "other")
        worker.read("inner ok")
    assert worker.at - start < 9, "a release with CANCEL has barred the owner"
    finish(worker)


@pytest.mark.parametrize("cause", ["DEL k", "FLUSHALL", "restart"])
def test_loss(scene: Scene, cause: str) -> None:
    def measure() -> float:
        worker = scene.holder(ttl=30_000)
        # A new subscription makes a package check its locks, which would hide a missing message.
        time.sleep(0.3)
        if cause == "restart":
            scene.server.kill()
            time.sleep(0.5)  # A package that retries ever more slowly would be late.
            assert scene.server.start()
        else:
            scene.server.call(*cause.split())
        start = time.monotonic()
        worker.read("stopped")
        taken_s = worker.at - start
        worker.read("result lost")
        return taken_s

    within(AT_ONCE_S, measure)


def test_at_least(scene: Scene) -> None:
    first, *others = (scene.worker(wait=0, at_least=600_000) for _ in range(3))
    start = time.monotonic()
    first.send("go")
    first.read("held")
    time.sleep(0.02)
    finish(first)
    first.wait()
    for worker in others:
        time.sleep(0.15)
        worker.send("go")
        worker.read("result taken")
    left_ms = scene.server.call("LOCK.INFO", "k")["held-by"][0]["ttl-ms"]
    assert 599_990 - (time.monotonic() - start) * 1000 <= left_ms < 600_000

    finish(scene.holder("short", ttl=600_000, at_least=300))
    eventually("the lock ends before its lease would", lambda: not scene.server.call("EXISTS", "short"))


@pytest.mark.parametrize("number", SIGNALS)
def test_signal_in_work(scene: Scene, number: signal.Signals) -> None:
    within(AT_ONCE_S, lambda: scene.hand_over_after(lambda holder: holder.process.send_signal(number)))


@pytest.mark.parametrize("number", SIGNALS)
def test_signal_in_wait(scene: Scene, number: signal.Signals) -> None:
    def measure() -> float:
        waiter = scene.waiter()
        start = time.monotonic()
        waiter.process.send_signal(number)
        eventually("the queue is empty", lambda: scene.server.waiters("k") == 0)
        taken_s = time.monotonic() - start
        waiter.wait()
        return taken_s

    scene.server.call("LOCK.ACQUIRE", "k", "other", 600_000)
    within(AT_ONCE_S, measure)


def test_end_of_main(scene: Scene) -> None:
    within(AT_ONCE_S, lambda: scene.hand_over_after(lambda holder: holder.send("exit")))


@pytest.mark.parametrize("fault", [Server.freeze, Server.kill])
def test_silent_server(scene: Scene, fault: Callable[[Server], None]) -> None:
    def measure_delay() -> float:
        scene.restart()
        worker = scene.holder(ttl=1500)
        fault(scene.server)
        deadline = time.monotonic() + 1.5
        worker.read("stopped")
        stopped = worker.at
        worker.read("result lost")
        return max(stopped - deadline, worker.at - stopped - 1)

    within(0, measure_delay)


def test_silent_release(scene: Scene) -> None:
    def measure() -> float:
        scene.restart()
        worker = scene.holder()
        scene.server.freeze()
        start = time.monotonic()
        finish(worker)
        return worker.at - start

    within(1, measure)


def test_foreign(scene: Scene) -> None:
    scene.server.call("SET", "k", "a lock of the old kind")
    waiter = scene.asker()
    for wait in 0, 500:
        assert "a client of another kind" in scene.asker(wait=wait).read("result taken")
    assert scene.server.call("GETDEL", "k") == "a lock of the old kind"
    waiter.read("held")
    finish(waiter)


def test_no_module(scene: Scene) -> None:
    scene.server.kill()
    scene.server = Server(scene.server.folder, module=False)
    assert "has not loaded redis-lock" in scene.asker().read("result error")


def test_no_channels(scene: Scene) -> None:
    server = scene.server
    server.call("ACL", "SETUSER", "default", "resetchannels")
    holder, waiter = scene.holder(ttl=3000), scene.waiter()

    def is_extended() -> bool:
        hold = server.call("LOCK.INFO", "k")["held-by"][0]
        return bool(hold["held-ms"] + hold["ttl-ms"] > 3500)

    eventually("the lease is extended", is_extended)
    finish(holder)
    waiter.read("held")
    finish(waiter)
