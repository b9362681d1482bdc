"""The life of a hold."""

import signal
import time
from collections.abc import Callable
from contextlib import suppress

import pytest
from scene import (
    BRIEF_S,
    EXPIRING,
    EXTENDED,
    LONG,
    NOTICE_S,
    Scene,
    acquire,
    expect_crowd,
    expect_loss,
    expect_stop_before_expiry,
    finish,
    lease_ms,
    release,
    start_crowd,
)
from servers import PATIENCE_S, Server, eventually


def sleep_until_nearly_expired(scene: Scene, longest_ms: int = 3 * EXPIRING) -> None:
    while holds := scene.server.call("LOCK.INFO", "k")["held-by"]:
        assert lease_ms(holds[0]) < longest_ms, "the lease is extended too far"
        left_s = holds[0]["ttl-ms"] / 1000 - NOTICE_S
        if left_s <= 0:
            return
        time.sleep(min(left_s, 1))


@pytest.mark.setups("cluster", "single", "sentinel", "distant")
@pytest.mark.parametrize("command", ["DEL k", "FLUSHALL"])
def test_deleted(scene: Scene, command: str) -> None:
    worker = scene.holder()
    scene.settle()
    scene.server.call(*command.split())
    expect_loss(worker)


@pytest.mark.setups("single", "cluster", "distant")  # With confirmed grants, the replicas still know the lock.
def test_forgotten(scene: Scene) -> None:
    worker = scene.holder()
    scene.settle()
    scene.setup.restart()
    scene.setup.wait_until_ready()
    expect_loss(worker)


@pytest.mark.setups("sentinel", "single", "cluster", "distant")
def test_expired(scene: Scene) -> None:
    worker = scene.holder(ttl=EXPIRING)
    worker.process.send_signal(signal.SIGSTOP)
    token = scene.take()
    worker.process.send_signal(signal.SIGCONT)
    expect_loss(worker)
    worker.wait()
    assert scene.hold()["token"] == token


@pytest.mark.setups("single", "distant")
def test_lost_lock_keeps_its_cooldown(scene: Scene) -> None:
    worker = scene.worker()
    acquire(worker, ttl=EXPIRING, cooldown=LONG)
    scene.server.call("ACL", "SETUSER", scene.setup.user, "-lock.extend", "-lock.mextend")
    eventually("the lease expires", lambda: scene.server.call("LOCK.FENCE", "k") is None)
    release(worker, "lost")
    time.sleep(0.3)  # A release could run in the background.
    assert scene.server.call("EXISTS", "k")


@pytest.mark.setups("single", "distant")
@pytest.mark.parametrize("command", [f"LOCK.ACQUIRE k other {LONG}", "SET k text"], ids=["taken", "overwritten"])
def test_release_finds_an_unheard_loss(scene: Scene, command: str) -> None:
    scene.server.call("ACL", "SETUSER", scene.setup.user, "resetchannels")
    worker = scene.holder()
    time.sleep(0.3)  # A package may check a new lock once.
    scene.server.call("DEL", "k")
    scene.server.call(*command.split())
    start = time.monotonic()
    with suppress(BrokenPipeError):
        worker.send("done")
    line = worker.read()
    if line == "stopped":  # That check was late, and has found the loss.
        worker.read("result lost")
    elif line == "result ok":
        assert worker.at - start >= BRIEF_S, "the release has not reported the loss"
    else:
        assert line.startswith("result lost")
    worker.wait()
    assert scene.server.call("EXISTS", "k")


@pytest.mark.setups("cluster", "single", "sentinel", "distant")
def test_several_keys(scene: Scene) -> None:
    keys = "{k}a", "{k}b"
    worker = scene.worker(",".join(keys), ttl=LONG)
    acquire(worker, key="{k}a,{k}b,{k}a", ttl=EXTENDED, cooldown=7000)
    token = scene.hold("{k}a")["token"]
    scene.expect_extension("{k}b")
    for key in keys:
        assert (scene.hold(key)["token"], scene.hold(key)["cooldown-ms"]) == (token, 7000)
        assert lease_ms(scene.hold(key)) > EXTENDED + 500
    release(worker)
    eventually("both keys are free", lambda: not scene.server.call("EXISTS", *keys))

    worker.send("go")
    assert scene.expect_grant(worker, "{k}a") == scene.hold("{k}b")["token"]
    scene.settle()
    scene.server.call("DEL", "{k}b")
    expect_loss(worker)
    scene.expect_free("{k}a")


@pytest.mark.setups("distant", "single")
def test_deleted_after_a_restart(scene: Scene) -> None:
    worker = scene.holder("a,b")
    scene.server.call("SAVE")
    scene.setup.restart()
    scene.settle()
    assert worker.lines.empty()
    assert scene.server.call("DEL", "b")
    expect_loss(worker)


@pytest.mark.setups("single", "sentinel", "cluster", "distant")
def test_slow_server(scene: Scene) -> None:
    worker = scene.holder(ttl=12_000)
    scene.server.freeze()
    time.sleep(5)  # The first extension is due after 4 s.
    scene.server.thaw()
    time.sleep(7.5)  # The first lease is over.
    finish(worker)
    eventually("the lock is released", lambda: scene.calls("release"))
    assert scene.counter("expired_leases") == 0


@pytest.mark.setups("sentinel", "single", "cluster", "distant")
@pytest.mark.parametrize("fault", [Server.freeze, Server.kill])
def test_silent_server(scene: Scene, fault: Callable[[Server], None]) -> None:
    worker = scene.holder(ttl=EXPIRING)
    fault(scene.server)
    time.sleep(EXPIRING / 1000 - NOTICE_S)
    expect_stop_before_expiry(worker)


@pytest.mark.setups("cluster", "single", "sentinel")  # The scenario has a proxy of its own.
def test_dead_network(scene: Scene) -> None:
    proxy = scene.setup.reroute()
    worker = scene.holder(ttl=EXPIRING)
    proxy.silent_after = b""
    proxy.cut(b"")
    sleep_until_nearly_expired(scene)
    expect_stop_before_expiry(worker)


@pytest.mark.setups("single", "sentinel", "cluster")  # The scenario has a proxy of its own.
@pytest.mark.parametrize("command", ["acquire", "extend"])
def test_late_reply(scene: Scene, command: str) -> None:
    proxy = scene.setup.reroute()
    proxy.slow_after, proxy.delay_s = rb"LOCK\.M?" + command.encode(), 0.6
    worker = scene.asker(ttl=EXPIRING)
    eventually("the request arrives", lambda: scene.calls(command))
    proxy.silent_after = rb"LOCK\.M?EXTEND"
    scene.expect_grant(worker)
    sleep_until_nearly_expired(scene)
    expect_stop_before_expiry(worker)


@pytest.mark.setups("single", "sentinel", "cluster")  # The scenario has a proxy of its own.
def test_late_grant(scene: Scene) -> None:
    proxy = scene.setup.reroute()
    proxy.slow_after, proxy.delay_s = rb"LOCK\.", 0.6
    worker = scene.worker(ttl=300, wait=5000)

    def try_once() -> int:
        assert not acquire(worker, "", key="{k}once", ttl=300, wait=0).startswith("ok")
        return scene.calls("acquire")

    eventually("a request arrives", try_once)
    requests = scene.calls("acquire")
    worker.send("go")
    assert not worker.read("result").startswith("ok")
    assert scene.calls("acquire") > requests


@pytest.mark.setups("single", "sentinel", "cluster", "distant")
def test_silent_release(scene: Scene) -> None:
    worker = scene.holder()
    scene.server.freeze()
    finish(worker)


@pytest.mark.setups("single")  # The scenario switches confirmed grants on, so that no replica can confirm.
@pytest.mark.parametrize("is_demoted", [True, False], ids=["demotion", "silence"])
def test_unconfirmed_release(scene: Scene, is_demoted: bool) -> None:
    def releases() -> int:
        return sum(link.sent.upper().count(b"RELEASE\r\n") for link in proxy.links)

    proxy = scene.setup.reroute()
    proxy.slow_after, proxy.delay_s = rb"LOCK\.M?ACQUIRE", PATIENCE_S
    worker = scene.worker()
    start_crowd(worker)  # Unlike `go`, a crowd leaves the worker running, so a late repeat is seen too.
    eventually("the lock is granted", lambda: scene.server.call("EXISTS", "k"))
    scene.server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")
    proxy.is_hurried.set()
    scene.expect_free()
    if is_demoted:
        # The repeat gets its 0 while the caller still waits for the release.
        scene.demote_for_a_moment()
    eventually("the release is repeated", lambda: releases() >= 2)
    expect_crowd(worker, 1)


@pytest.mark.setups("single", "sentinel", "cluster", "distant")
def test_loss_says_why(scene: Scene) -> None:
    worker = scene.holder(ttl=EXPIRING)
    scene.server.call("ACL", "SETUSER", scene.setup.user, "-lock.extend", "-lock.mextend")
    eventually("the failure is logged", lambda: "no permissions" in scene.log.read_text())
    assert "no permissions" in expect_loss(worker)


@pytest.mark.setups("sentinel", "single", "cluster", "distant")
def test_at_least(scene: Scene) -> None:
    start = time.monotonic()
    first = scene.holder(ttl=30_000, wait=0, at_least=LONG)
    finish(first)
    first.wait()
    second = scene.worker()
    acquire(second, "taken", wait=0, at_least=LONG)
    left_ms = scene.hold()["ttl-ms"]
    assert LONG - 10 - (time.monotonic() - start) * 1000 <= left_ms < LONG

    acquire(second, key="{k}short", at_least=2000)
    release(second)
    scene.expect_free("{k}short")

    # Work that outlasts the time releases its lock, so no cooldown follows.
    acquire(second, key="{k}long", at_least=10, cooldown=LONG)
    time.sleep(0.02)
    release(second)
    scene.expect_free("{k}long")


@pytest.mark.setups("single", "sentinel", "cluster", "distant")
def test_at_least_paused(scene: Scene) -> None:
    worker = scene.holder(ttl=EXPIRING, wait=0, at_least=LONG)
    worker.process.send_signal(signal.SIGSTOP)
    time.sleep(EXPIRING / 1000 + 0.5)
    worker.process.send_signal(signal.SIGCONT)
    # The package may or may not count the lock as lost.
    time.sleep(0.3)
    with suppress(BrokenPipeError):
        worker.send("done")
    worker.wait()
    scene.asker(wait=0).read("result taken")
    assert scene.hold()["ttl-ms"] > LONG / 2


@pytest.mark.setups("single", "distant")
@pytest.mark.parametrize("ttl", [9000, LONG], ids=["extended", "one-lease"])
def test_at_most(scene: Scene, ttl: int) -> None:
    at_most = EXPIRING
    scene.take()
    scene.record()
    worker = scene.asker(ttl=ttl, at_most=at_most)
    scene.expect_waiters(1)
    time.sleep(3)  # The wait does not count.
    start = time.monotonic()
    scene.free()
    scene.expect_grant(worker)
    # A request that is late makes the lease longer by that time. Full leases would end after 18 s.
    sleep_until_nearly_expired(scene, at_most + 5000)
    assert "at most" in expect_stop_before_expiry(worker)
    assert worker.at - start > at_most / 1000 - 2.5, "the work was stopped early"
    # An earlier extension that had to open its connection can arrive after the last one.
    latest = scene.commands("ACQUIRE", "EXTEND")[:2]
    assert any(str(ttl) not in words for _, words in latest), "the last lease is a full one"


@pytest.mark.setups("cluster", "single")
def test_at_most_limits_a_hand_over(scene: Scene) -> None:
    def keep_times() -> list[int]:
        return [int(words[words.index("QUEUE") + 1]) for _, words in scene.requests() if "QUEUE" in words]

    scene.take()
    scene.record()
    scene.asker(at_most=2000)
    # A waiter that is granted the lock has it for the time of QUEUE.
    eventually("the waiter has asked twice", lambda: len(keep_times()) >= 2)
    assert max(keep_times()) <= 2000
