"""The module without a setting: writes wait for the replicas, and a promoted replica pauses new locks."""

import re
import time
from collections.abc import Callable

import pytest
from defaults import Defaults
from pages import FAILOVER, block, setting
from processes import Process
from scene import LONG, Scene, acquire, finish, release, send
from servers import PATIENCE_S, Server, eventually
from setups import is_master, succeeds
from zones import SentinelZones

DEFAULT_TTL = 30_000
# A lease with this ttl would expire while the server waits for a replica that has vanished.
SHORT_TTL = 2_000
# The server withholds a reply for up to 10 s. The test delays it by less, because a busy machine adds time.
WITHHELD_S = 8
# The limit for a planned failover. After an unplanned one, the pause lasts at least 30 s.
BRIEF_PAUSE_S = 15
POSSIBLE_RUNS = {"ok": [1], "unconfirmed": [0, 1], "error": [0]}
VERBS = "commit", "guard"


def setup_of(scene: Scene) -> Defaults:
    assert isinstance(scene.setup, Defaults)
    return scene.setup


def count(server: Server, key: str) -> int:
    return int(server.call("GET", key) or 0)


def writer(scene: Scene) -> Process:
    """In a cluster, Go's writes have only the ReadTimeout, which its worker takes from this argument."""
    return scene.worker(connect_timeout=15_000) if scene.setup.arguments["setup"] == "cluster" else scene.worker()


@pytest.mark.setups("one-replica", "two-replicas", "three-and-three")
@pytest.mark.parametrize("verb", VERBS)
def test_write_is_done_when_a_replica_vanishes(scene: Scene, verb: str) -> None:
    """The second write finds the replica late, so it gets QUARANTINE, and is repeated."""
    worker = writer(scene)
    acquire(worker)
    setup_of(scene).replicas[0].freeze()
    worker.send(f"send {verb} INCR {{k}}count")
    eventually("the write runs", lambda: count(scene.server, "{k}count"))
    eventually("the replica is late", lambda: scene.counter("late_replicas") or not worker.lines.empty())
    worker.send(f"send {verb} INCR {{k}}count")
    assert [worker.read("sent") for _ in range(2)] == ["ok", "ok"]
    assert count(scene.server, "{k}count") == 2
    release(worker)


@pytest.mark.setups("single", "sentinel", "cluster")
@pytest.mark.parametrize("verb", VERBS)
def test_write_outlasts_the_longest_wait_for_a_replica(scene: Scene, verb: str) -> None:
    proxy = scene.setup.reroute()
    proxy.slow_after, proxy.delay_s = rb"LOCK\.(GUARD|COMMIT)", WITHHELD_S
    worker = writer(scene)
    acquire(worker)
    send(worker, f"{verb} INCR {{k}}count", "ok")
    assert count(scene.server, "{k}count") == 1


@pytest.mark.setups("one-replica", "two-replicas", "three-and-three")
@pytest.mark.timed
def test_short_lease_passes_the_replies_that_wait_for_a_replica(scene: Scene) -> None:
    """A write and the extension of a long lease are under way when the replica vanishes."""
    worker = writer(scene)
    acquire(worker, key="{k}long")
    scene.provoke_extension("{k}long")
    owner = scene.hold("{k}long")["owner"]
    acquire(worker, ttl=SHORT_TTL)
    setup_of(scene).replicas[0].freeze()
    scene.notify(owner)
    start = time.monotonic()
    send(worker, "commit INCR {k}count", "ok")
    assert worker.at - start > SHORT_TTL / 1000, "the commit has not waited"
    release(worker)


class Failover:
    """A holder of `k` that writes, and a waiter for a key that only the old master may have granted."""

    def __init__(self, scene: Scene, ttl: int) -> None:
        self.scene = scene
        self.old = scene.server
        self.granted_until = 0.0
        self.waiter = scene.worker("{k}late")
        # A package that has never connected fails at once in an outage, so connect it now.
        acquire(self.waiter, key="{k}first")
        release(self.waiter)
        self.holder = scene.worker()
        acquire(self.holder, ttl=ttl)
        for verb in VERBS:
            send(self.holder, f"{verb} INCR {{k}}early", "ok")

    def use_old_master(self) -> None:
        """Makes a grant and a commit that the next master can lack."""
        asked = time.monotonic()
        if succeeds(self.old, "LOCK.ACQUIRE", "{k}late", "other", DEFAULT_TTL):
            self.granted_until = asked + DEFAULT_TTL / 1000
        errors = self.scene.errors("QUARANTINE")
        self.holder.send("send commit INCR {k}last")

        def has_arrived() -> bool:
            is_refused = self.scene.errors("QUARANTINE") > errors
            return is_refused or count(self.old, "{k}last") > 0 or not self.holder.lines.empty()

        eventually("the commit arrives", has_arrived)

    def faults(self) -> list[str]:
        """Returns what has gone wrong, once the waiter has its lock from the new master."""
        scene, holder, waiter = self.scene, self.holder, self.waiter
        waiter.send("go")
        waiter.read("held", 3 * PATIENCE_S)
        faults = ["a lock has two holders"] if waiter.at < self.granted_until else []
        finish(waiter)
        outcome = holder.read("sent").split()[0]
        is_kept = count(scene.server, "{k}last") in POSSIBLE_RUNS[outcome]
        if not is_kept or count(scene.server, "{k}early") != len(VERBS):
            faults.append("a write is lost")
        send(holder, "commit INCR {k}next", "ok")
        release(holder)
        return faults


def crash(scene: Scene, failover: Failover, promote: Callable[[], None]) -> None:
    """The replicas miss the last moment of the master."""
    setup = setup_of(scene)
    old = setup.cut_off()
    failover.use_old_master()
    setup.kill(old)
    promote()


@pytest.mark.setups("one-replica", "two-replicas", "three-and-three")
def test_crash_gives_no_second_holder_and_loses_no_write(scene: Scene) -> None:
    failover = Failover(scene, LONG)
    crash(scene, failover, setup_of(scene).promote_outside)
    eventually("a wait of 0 ends in the pause", lambda: try_once(failover.waiter) == "quarantine")
    assert not failover.faults()


@pytest.mark.setups("one-replica", "two-replicas")
@pytest.mark.load
def test_error_of_a_stopped_master_names_the_cure(scene: Scene) -> None:
    worker = scene.worker()
    setup_of(scene).cut_off()
    eventually("the master stops", lambda: scene.counter("quarantine_left_ms"))
    assert "allow-second-holder" in acquire(worker, "quarantine", wait=0)


@pytest.mark.setups("one-replica")
@pytest.mark.load
def test_control_with_a_second_holder_and_a_lost_write(scene: Scene) -> None:
    setup = setup_of(scene)
    for server in setup.data_servers():
        server.call("CONFIG", "SET", "redislock.allow-second-holder", "yes")
    failover = Failover(scene, LONG)
    crash(scene, failover, setup.promote_outside)
    assert failover.faults() == ["a lock has two holders", "a write is lost"]


@pytest.mark.setups("one-replica", "two-replicas", "three-and-three")
@pytest.mark.timed
def test_holder_with_the_default_ttl_outlasts_an_election(scene: Scene) -> None:
    """The master crashes just before an extension, and the others have the timeouts of FAILOVER."""
    setup = setup_of(scene)
    if isinstance(setup, SentinelZones):
        (line,) = (line for line in block("port 26379") if "down-after-milliseconds" in line)
        # Only one sentinel stands for election, because a split vote would outlast the lease.
        for sentinel in setup.sentinels[:-1]:
            sentinel.call("SENTINEL", "SET", "main", "quorum", 4)
    else:
        line = setting(FAILOVER, "cluster-node-timeout")
    setup.allow_election(int(line.split()[-1]))
    failover = Failover(scene, DEFAULT_TTL)
    eventually("an extension is near", lambda: scene.hold()["ttl-ms"] < 0.7 * DEFAULT_TTL)
    crash(scene, failover, setup.await_successor)
    assert not failover.faults()


@pytest.mark.setups("one-replica", "two-replicas")
@pytest.mark.load
def test_plain_sentinel_failover_gives_no_second_holder_and_loses_no_write(scene: Scene) -> None:
    setup = setup_of(scene)
    assert isinstance(setup, SentinelZones)
    failover = Failover(scene, DEFAULT_TTL)
    eventually("the failover begins", lambda: succeeds(setup.sentinel, "SENTINEL", "FAILOVER", "main"))
    eventually("a replica is promoted", lambda: any(map(is_master, setup.replicas)))
    failover.use_old_master()
    setup.await_successor()
    assert not failover.faults()


def try_once(worker: Process) -> str:
    """Returns the outcome of a wait of 0 for a free key. In an outage, the package may report that instead."""
    worker.send("acquire key={k}free wait=0")
    outcome = worker.read("acquired")
    assert re.match("ok|quarantine|error", outcome), outcome
    return outcome.split()[0]


@pytest.mark.setups("one-replica", "two-replicas", "three-and-three")
@pytest.mark.load
def test_planned_failover_pauses_only_for_a_moment(scene: Scene) -> None:
    setup = setup_of(scene)
    worker = scene.worker()
    acquire(worker, ttl=DEFAULT_TTL)
    if isinstance(setup, SentinelZones):
        setup.cleanup.callback(setup.start_failover().kill)
    else:
        setup.replicas[0].call("CLUSTER", "FAILOVER")
    setup.await_successor()
    other = scene.worker()
    eventually("a wait of 0 gets a free lock", lambda: try_once(other) == "ok", BRIEF_PAUSE_S)
    eventually("the old master steps down", lambda: not any(map(is_master, setup.replicas)))
    send(worker, "commit INCR {k}count", "ok")
    release(worker)
