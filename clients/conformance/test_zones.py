"""A zone that is cut off, and the rule that the sentinel with the largest epoch wins."""

import os
import time

import pytest
from processes import Process, within
from scene import LONG, Scene, acquire, finish, lease_ms, release
from servers import PATIENCE_S, Server, eventually
from setups import HOST, Sentinel, replicate
from zones import SentinelZones, Zones

HELD = 100
KEYS = [f"{{k}}kept{number}" for number in range(HELD)]
# The first extension comes after the failover. A busy machine may delay it by 30 s.
TTL_MS = 45_000
# The reply of a silent sentinel counts for this long.
STANDS_S = 10


def keeper(scene: Scene, ttl: int = TTL_MS) -> Process:
    worker = scene.worker()
    worker.send(f"keep count={HELD} key={{k}}kept# ttl={ttl}")
    worker.read("kept ok")
    scene.settle()
    time.sleep(1)  # A first extension that meets the cut would make the package look for the master early.
    return worker


def expect_new_lock(scene: Scene, worker: Process) -> None:
    acquire(worker, key="{k}new", name="worker")
    owners = [hold["owner"] for hold in scene.server.call("LOCK.INFO", "{k}new")["held-by"]]
    assert any(":worker:" in owner for owner in owners), "another server has granted the lock"
    release(worker)
    scene.expect_free("{k}new")


def tokens(scene: Scene) -> list[int]:
    return [scene.hold(key)["token"] for key in KEYS]


def expect_survival(scene: Scene, worker: Process, tokens_before: list[int]) -> None:
    """The holders must find the new master by themselves, so the new lock comes last."""

    def are_extended() -> bool:
        assert tokens(scene) == tokens_before, "a lock has another holder"
        return all(lease_ms(scene.hold(key)) > TTL_MS + 500 for key in KEYS)

    eventually("all leases are extended on the new master", are_extended, TTL_MS / 1000)
    expect_new_lock(scene, worker)


def survive_a_cut(scene: Scene, worker: Process) -> None:
    assert isinstance(scene.setup, Zones)
    before = tokens(scene)
    scene.setup.cut_off()
    scene.setup.promote_outside()
    expect_survival(scene, worker, before)


def expect_no_loss(scene: Scene, worker: Process) -> None:
    worker.send("drop")
    assert worker.read("dropped lost=") == "0", "the worker has lost a lock"
    eventually("the locks are free", lambda: not scene.server.call("KEYS", "{k}kept*"))


def stop_confirming(scene: Scene) -> None:
    """An old master then goes on granting, so only the package can leave it."""
    for server in scene.setup.data_servers():
        server.call("CONFIG", "SET", "redislock.confirm-grants", "no", "redislock.allow-second-holder", "yes")


def lock_commands(server: Server) -> list[str]:
    return [name for name in server.client.info("commandstats") if name.lower().startswith("cmdstat_lock.")]


@pytest.mark.setups("zones", "cluster-zones")
def test_cut_zone_whose_master_lives(scene: Scene) -> None:
    worker = keeper(scene)
    old = scene.server
    survive_a_cut(scene, worker)
    expect_no_loss(scene, worker)
    assert old.call("ROLE")[0] == "master", "the zone is not cut off"


@pytest.mark.setups("zones", "cluster-zones")
@pytest.mark.load
def test_cut_zone_whose_master_dies(scene: Scene) -> None:
    assert isinstance(scene.setup, Zones)
    worker = keeper(scene)
    before = tokens(scene)
    scene.setup.kill(scene.setup.cut_off())
    scene.setup.promote_outside()
    expect_survival(scene, worker, before)
    expect_no_loss(scene, worker)


@pytest.mark.setups("zones", "cluster-zones")
@pytest.mark.load
def test_cut_zone_heals(scene: Scene) -> None:
    assert isinstance(scene.setup, Zones)
    worker = keeper(scene)
    survive_a_cut(scene, worker)
    scene.setup.heal()
    scene.provoke_extension("{k}kept0")
    expect_new_lock(scene, worker)
    expect_no_loss(scene, worker)


@pytest.mark.setups("zones")
@pytest.mark.load
def test_one_listed_sentinel(scene: Scene) -> None:
    """It is in the zone that is cut off. A worker that finds no other sentinel gets no lock from the old master."""
    setup = scene.setup
    assert isinstance(setup, SentinelZones)
    setup.ports = setup.ports[:1]
    worker = scene.worker()
    expect_new_lock(scene, worker)
    setup.cut_off()
    setup.promote_outside()
    scene.take("{k}second")
    worker.send("acquire key={k}second wait=3000")
    assert worker.read("acquired") != "ok", "the lock has two holders"


@pytest.mark.setups("zones")
@pytest.mark.load
def test_two_listed_sentinels(scene: Scene) -> None:
    """The list leaves out the sentinel that leads the failover, and has the one that is cut off."""
    del scene.setup.ports[1]
    worker = keeper(scene)
    survive_a_cut(scene, worker)
    expect_no_loss(scene, worker)


@pytest.mark.setups("zones")
@pytest.mark.load
def test_sentinels_behind_nat(scene: Scene) -> None:
    """The worker reaches the sentinels at the addresses in its list, but not at those that they announce."""
    setup = scene.setup
    assert isinstance(setup, SentinelZones)
    for port in setup.ports:
        setup.tell_gates("hide", port)
    setup.ports = [sentinel.port for sentinel in setup.sentinels]
    worker = keeper(scene)
    survive_a_cut(scene, worker)
    expect_no_loss(scene, worker)


@pytest.mark.setups("zones", "cluster-zones")
def test_control_with_a_new_master_that_forgets_a_hold(scene: Scene) -> None:
    assert isinstance(scene.setup, Zones)
    worker = keeper(scene)
    before = tokens(scene)
    scene.setup.cut_off()
    scene.setup.promote_outside()
    scene.server.call("LOCK.RELEASE", KEYS[-1], scene.hold(KEYS[-1])["owner"])
    scene.take(KEYS[-1])
    with pytest.raises(AssertionError, match="a lock has another holder"):
        expect_survival(scene, worker, before)


@pytest.mark.setups("zones")
def test_control_with_a_lost_lock(scene: Scene) -> None:
    worker = keeper(scene)
    scene.server.call("DEL", KEYS[-1])
    with pytest.raises(AssertionError, match="the worker has lost a lock"):
        expect_no_loss(scene, worker)


@pytest.mark.setups("zones")
def test_control_with_a_worker_in_the_cut_zone(scene: Scene) -> None:
    """Only the sentinel in the cut zone lives, so the old master grants a lock that the new one has granted too."""
    setup = scene.setup
    assert isinstance(setup, SentinelZones)
    stop_confirming(scene)
    old = setup.cut_off()
    setup.promote_outside()
    for sentinel in setup.outside:
        setup.kill(sentinel)
    scene.take("{k}new")
    old.call("CONFIG", "RESETSTAT")
    with pytest.raises(AssertionError, match="another server has granted the lock"):
        expect_new_lock(scene, scene.worker())
    assert lock_commands(old)


@pytest.mark.setups("zones")
def test_no_way_back_to_a_cut_zone(scene: Scene) -> None:
    """Without confirmed grants, the old master grants each lock a second time, and no error reveals that."""
    setup = scene.setup
    assert isinstance(setup, SentinelZones)
    stop_confirming(scene)
    holder, idle, unused = scene.holder("{k}held"), scene.worker(), scene.worker()
    expect_new_lock(scene, idle)
    replicate(scene.server, 2)  # A release that the cut swallows would leave the key locked.
    old = setup.cut_off()
    setup.promote_outside()
    scene.provoke_extension("{k}held")
    time.sleep(2)  # The idle worker's reply of the sentinels grows old.
    old.call("CONFIG", "RESETSTAT")
    expect_new_lock(scene, idle)
    expect_new_lock(scene, unused)

    # A time in which nobody asks the sentinels is no silence.
    time.sleep(STANDS_S + 6)
    for sentinel in setup.outside:
        sentinel.freeze()
    idle.send("acquire key={k}late")
    time.sleep(4)
    for sentinel in setup.outside:
        sentinel.thaw()
    idle.read("acquired ok")
    assert scene.server.call("EXISTS", "{k}late")
    finish(holder)
    assert not lock_commands(old)


@pytest.mark.setups("sentinel")
def test_sentinel_with_the_new_epoch_and_the_old_address(scene: Scene) -> None:
    """A sentinel stays in that state if it cannot resolve the new master's name. This one hears of no failover."""
    setup = scene.setup
    assert isinstance(setup, Sentinel)
    confused = setup.start(
        f"sentinel monitor main {HOST} {scene.server.port} 2",
        "sentinel config-epoch main 1",
        "sentinel down-after-milliseconds main 1000",
        "sentinel rename-command main PUBLISH unknown",
        "sentinel rename-command main SUBSCRIBE unknown",
        sentinel=True,
    )
    confused.call("SENTINEL", "DEBUG", "tilt-period", 100, "publish-period", 600_000)
    setup.ports.insert(0, confused.port)
    worker = scene.holder("{k}held")
    old = scene.server
    setup.fail_over()
    eventually("the old master is down", lambda: "s_down" in confused.call("SENTINEL", "MASTER", "main")["flags"])
    views = [sentinel.call("SENTINEL", "MASTER", "main") for sentinel in (confused, setup.sentinel)]
    assert [(int(it["config-epoch"]), int(it["port"])) for it in views] == [(1, old.port), (1, scene.server.port)]
    scene.provoke_extension("{k}held")
    expect_new_lock(scene, worker)
    finish(worker)


@pytest.mark.setups("zones")
@pytest.mark.load
def test_operator_resets_the_epochs(scene: Scene) -> None:
    """One sentinel dies with the largest epoch, so it never takes its reply back."""
    setup = scene.setup
    assert isinstance(setup, SentinelZones)
    worker = scene.holder("{k}held")
    setup.hand_over()
    setup.wait_until_named(setup.sentinels)
    scene.provoke_extension("{k}held")
    time.sleep(2)  # The worker hears the new epoch from all sentinels.
    setup.kill(setup.sentinels[0])
    setup.server = setup.start_in(setup.zones[setup.server])
    setup.monitor_anew(setup.sentinels[1:])
    worker.read("stopped", STANDS_S + PATIENCE_S)
    assert scene.calls("extend"), "the new master has not reported the loss"


@pytest.mark.setups("zones")
@pytest.mark.timed
def test_silent_sentinel_delays_few_locks(scene: Scene) -> None:
    assert isinstance(scene.setup, SentinelZones)
    worker = scene.worker()
    expect_new_lock(scene, worker)
    scene.setup.sentinels[0].freeze()
    expect_new_lock(scene, worker)

    def time_of_a_lock() -> float:
        time.sleep(6)  # The package rests, so the request needs a lookup. Its last question has timed out.
        start = time.monotonic()
        acquire(worker, wait=0)
        took_s = worker.at - start
        release(worker)
        return took_s

    time_of_a_lock()
    within(0.2, time_of_a_lock)


@pytest.mark.setups("zones")
@pytest.mark.load
def test_denied_epoch(scene: Scene) -> None:
    """Python needs neither of the two commands."""
    setup = scene.setup
    assert isinstance(setup, SentinelZones)
    setup.restrict()
    worker = scene.worker("{k}held", ttl=LONG)  # The user's own client may need the commands for its start.
    for sentinel in setup.sentinels:
        sentinel.call("ACL", "SETUSER", "finder", "-sentinel|master", "-sentinel|sentinels")
    worker.send("go")
    scene.expect_grant(worker, "{k}held")
    setup.hand_over()
    scene.provoke_extension("{k}held")
    expect_new_lock(scene, worker)
    finish(worker)


@pytest.mark.setups("zones", "cluster-zones")
@pytest.mark.load
@pytest.mark.skipif(not os.environ.get("FIGURES"), reason="measures the figures of RESULTS.md")
def test_figures_of_a_cut_zone(scene: Scene) -> None:
    """The failover is automatic, and the lease is the default one."""
    assert isinstance(scene.setup, Zones)
    scene.setup.allow_election(3000)
    worker = keeper(scene, ttl=30_000)
    scene.setup.cut_off()
    cut_at = time.monotonic()
    worker.send("acquire key={k}new wait=35000")
    scene.setup.await_successor()
    failover_s = time.monotonic() - cut_at
    has_lock = worker.read("acquired", 2 * PATIENCE_S) == "ok"
    new_lock = f"a new lock after {worker.at - cut_at:.1f} s" if has_lock else "no new lock"
    time.sleep(max(0, cut_at + 35 - time.monotonic()))
    worker.send("drop")
    kept = HELD - int(worker.read("dropped lost=", 2 * PATIENCE_S))
    with open(os.environ["FIGURES"], "a") as figures:
        print(f"{scene.setup.name}: {kept} kept, {new_lock}, the master grants after {failover_s:.1f} s", file=figures)
    assert kept == HELD
    assert has_lock
