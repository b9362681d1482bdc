"""The work survives what the lock survives: readers and a campaign of coupons, through one fault each."""

import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from crowd import Call, Crowd
from production import Production
from scene import LONG, Scene, acquire
from servers import PATIENCE_S, eventually
from setups import SLOT, Cluster, Replicated, Sentinel
from zones import Zones

READERS = 40
CLAIMANTS = 4  # at a time
PLENTY = 1_000_000
LAST_COUPONS = 2
# This outlasts the timeouts of all clients.
OUTAGE_S = 6
# With FAILOVER's timeouts, a longer outage is a reason for a failover.
QUICK_RESTART_S = 1
PAUSED_COMMITS = 8
# A package looks for the master each second. So with one of two offsets, it finds the new one during this time.
PROGRAM_LAG_S = 0.6


class Campaign:
    """Each call is one try of the recipe "Hand out coupons". This class has the loop around it.

    Every second try uses `update`, as the recipe does. The others use guards and a commit.
    """

    def __init__(self, scene: Scene, crowd: Crowd) -> None:
        self.scene, self.crowd = scene, crowd
        self.users = 0
        self.tries: list[Call] = []  # that have not ended
        self.winners: set[str] = set()  # who has been told so
        self.errors: list[str] = []  # that the recipe does not settle

    def claim(self, user: str) -> None:
        way = "claim_in_update" if len(self.crowd.calls) % 2 else "claim"
        self.tries.append(self.crowd.call(self.crowd.workers[0], "k", 0, **{way: user}))

    def step(self, claimants: int) -> None:
        while len(self.tries) < claimants:
            self.users += 1
            self.claim(f"user{self.users}")
        self.crowd.tick()
        for call in [call for call in self.tries if call.outcome]:
            self.tries.remove(call)
            user = str(call.options.get("claim") or call.options["claim_in_update"])
            if re.match("unconfirmed|error.*NOREPLICAS", call.outcome):
                self.claim(user)
            elif call.outcome != "ok":
                self.errors.append(call.outcome)
            elif "won" in call.times:
                self.winners.add(user)

    def run_until(self, is_over: Callable[[], bool], claimants: int = CLAIMANTS) -> None:
        end = time.monotonic() + 3 * PATIENCE_S
        while not is_over():
            assert time.monotonic() < end, f"the campaign does not go on: {self.tries}, {self.errors[:3]}"
            self.step(claimants)

    def finish(self) -> None:
        self.run_until(lambda: not self.tries, claimants=0)

    def faults(self, coupons: int) -> list[str]:
        stock = int(self.scene.server.call("GET", "{k}stock"))
        stored = self.scene.server.call("HGETALL", "{k}winners")
        faults = [f"{user} has {count} coupons" for user, count in stored.items() if count != "1"]
        faults += [f"the coupon of {user} is lost" for user in self.winners - set(stored)]
        faults += [f"{user} does not know of the coupon" for user in set(stored) - self.winners]
        if stock + len(stored) != coupons:
            faults.append(f"{stock} coupons are left, and {len(stored)} of {coupons} are handed out")
        return self.errors + faults


def work_through(scene: Scene, fault: Callable[[], None]) -> list[str]:
    """Returns what has gone wrong for the jobs."""
    scene.server.call("SET", "{k}stock", PLENTY)
    crowd = Crowd(scene.worker())
    readers = [crowd.call(crowd.workers[0], f"{{k}}reader{n}", ttl=LONG, until="{k}end") for n in range(READERS)]
    crowd.expect("held", *readers)
    campaign = Campaign(scene, crowd)
    campaign.run_until(lambda: len(campaign.winners) > 10)
    with ThreadPoolExecutor(1) as thread:
        raging = thread.submit(fault)
        campaign.run_until(raging.done)
        raging.result()
    campaign.finish()
    faults = campaign.faults(PLENTY)

    coupons = len(campaign.winners) + LAST_COUPONS
    scene.server.call("SET", "{k}stock", LAST_COUPONS)
    campaign.step(2 * LAST_COUPONS)
    campaign.finish()
    if len(campaign.winners) != coupons:
        faults.append(f"{len(campaign.winners)} users have won one of {coupons} coupons")

    scene.server.call("SET", "{k}end", 1)
    crowd.finish()
    faults += [f"the ACL has refused {name}" for name in scene.setup.denials()]
    return faults + [f"a reader has failed: {call.outcome}" for call in readers if call.outcome != "ok"]


@pytest.mark.setups("zones", "cluster-zones")
@pytest.mark.parametrize("master", ["crashes", "vanishes", "is cut off"])
@pytest.mark.load
def test_jobs_in_a_failover(scene: Scene, master: str) -> None:
    """If the host of the master vanishes, no connection closes."""
    setup = scene.setup
    assert isinstance(setup, Zones)

    def fail_over() -> None:
        old = setup.cut_off()
        if master == "crashes":
            setup.kill(old)
        elif master == "vanishes":
            setup.tell_gates("hide", setup.public_port(old))
        time.sleep(OUTAGE_S - 2)  # The failover takes the rest.
        setup.promote_outside()

    assert not work_through(scene, fail_over)


@pytest.mark.setups("production", "cluster-production")
@pytest.mark.load
def test_jobs_in_a_crash(scene: Scene) -> None:
    """The timeouts of FAILOVER decide how long the outage lasts. .ci/run names this scenario."""
    assert isinstance(scene.setup, Production)
    scene.setup.environment.clear()  # This scenario pays for the system's CAs.
    assert not work_through(scene, scene.setup.crash)


@pytest.mark.setups("zones", "cluster-zones", "production", "cluster-production")
@pytest.mark.load
def test_jobs_in_a_planned_failover(scene: Scene) -> None:
    setup = scene.setup
    assert isinstance(setup, Replicated)
    delay_s = 0 if isinstance(setup, Production) else OUTAGE_S

    def hand_over() -> None:
        if isinstance(setup, Sentinel):
            setup.hand_over(once_paused=lambda: time.sleep(delay_s))
        else:
            setup.replicas[0].call("CLUSTER", "FAILOVER")
            setup.await_successor()

    assert not work_through(scene, hand_over)


@pytest.mark.setups("production", "sentinel")
@pytest.mark.parametrize("offset_s", [0, 0.5])
@pytest.mark.timed
def test_paused_commits_in_a_planned_failover(scene: Scene, offset_s: float) -> None:
    """The campaign would settle an unconfirmed commit. Here, nothing but the package repeats one."""
    assert isinstance(scene.setup, Sentinel)
    worker = scene.worker()
    acquire(worker)
    time.sleep(offset_s)

    def is_paused() -> bool:
        return any(client["cmd"] == "lock.commit" for client in scene.server.client.client_list())

    def commit() -> None:
        for _ in range(PAUSED_COMMITS):
            worker.send("send commit INCR {k}count")
        eventually("a commit is paused", is_paused)

    scene.setup.hand_over(once_paused=commit, lag_s=PROGRAM_LAG_S)
    assert [worker.read("sent") for _ in range(PAUSED_COMMITS)] == ["ok"] * PAUSED_COMMITS
    assert scene.server.call("GET", "{k}count") == str(PAUSED_COMMITS)


def prepare_restart(scene: Scene) -> Callable[[], None]:
    """Returns a fault that loses no data."""
    server = scene.server
    server.call("CONFIG", "SET", "appendfsync", "always", "appendonly", "yes")

    def restart() -> None:
        server.kill()
        time.sleep(QUICK_RESTART_S if isinstance(scene.setup, Production) else OUTAGE_S)
        assert server.start("--appendonly", "yes", "--appendfsync", "always")

    server.await_aof()
    return restart


@pytest.mark.setups("single", "sentinel", "production", "cluster-production")
@pytest.mark.load
def test_jobs_in_a_restart(scene: Scene) -> None:
    assert not work_through(scene, prepare_restart(scene))


@pytest.mark.setups("cluster", "cluster-production")
@pytest.mark.load
def test_jobs_in_a_reshard(scene: Scene) -> None:
    setup = scene.setup
    assert isinstance(setup, Cluster)

    def reshard() -> None:
        source, target = setup.server, setup.open_slot()
        while keys := source.call("CLUSTER", "GETKEYSINSLOT", SLOT, 5):
            setup.migrate(target, keys)
            time.sleep(0.4)
        setup.close_slot(target)

    assert not work_through(scene, reshard)


@pytest.mark.setups("single")
@pytest.mark.load
def test_control_with_a_lost_coupon(scene: Scene) -> None:
    def lose_a_write() -> None:
        scene.server.call("HDEL", "{k}winners", "user1")

    assert "the coupon of user1 is lost" in work_through(scene, lose_a_write)
