"""The rule of docs/FAILOVER.md for when the next server may stop, as typed."""

import re

import pytest
from pages import FAILOVER
from servers import PATIENCE_S, Server, eventually
from site_under_test import Site
from test_helm_values import Release, locking, server_lines


class Rollout(Release):
    """Three servers without an AOF. After each start, the operator waits only by the page's rule."""

    def __init__(self, site: Site) -> None:
        super().__init__(site, "bitnami", [*server_lines("bitnami"), "appendonly no"])
        self.site = site
        eventually("the group forms", self.has_settled)

    def launch(self, pod: Server, *more_lines: str) -> None:
        super().launch(pod, "appendonly no", *more_lines)

    def is_ready(self, pod: Server) -> bool:
        return True

    def has_settled(self) -> bool:
        [function] = re.findall(r"^has_recovered\(\).*?^}$", FAILOVER, re.M | re.S)
        ports = " ".join(str(pod.port) for pod in self.pods)
        function = function.replace("redis-1 redis-2 redis-3", ports).replace(" -h ", " -p ")
        return self.site.shell(f"{function}\nhas_recovered; echo $?").stdout == "0\n"


class RolloutWithoutVolumes(Rollout):
    def stop(self, pod: Server) -> None:
        super().stop(pod)
        (pod.folder / "redislock.complete").unlink()
        (pod.folder / "dump.rdb").unlink(missing_ok=True)


def test_a_rolling_restart_without_volumes_blocks_no_key_and_costs_no_holder(site: Site) -> None:
    rollout = RolloutWithoutVolumes(site)
    with locking(rollout):
        rollout.update()


@pytest.mark.parametrize("kind", [Rollout, RolloutWithoutVolumes])
def test_a_link_that_is_up_is_not_enough(site: Site, kind: type[Rollout]) -> None:
    rollout = kind(site)
    master, _, replica = rollout.pods
    rollout.await_grant("held")
    eventually("the replica has the lock", lambda: replica.call("EXISTS", "held"))
    rollout.stop(replica)
    assert not rollout.has_settled()
    # A paused master sends no all-clear, so the replica keeps its notes, or stays new.
    master.call("CLIENT", "PAUSE", 600_000, "WRITE")
    rollout.launch(replica)
    eventually("the link is up", lambda: replica.client.info()["master_link_status"] == "up")
    assert not rollout.has_settled()
    master.call("CLIENT", "UNPAUSE")
    eventually("the group recovers", rollout.has_settled)


def test_a_replica_without_the_setting_has_not_recovered(site: Site) -> None:
    rollout = Rollout(site)
    rollout.pods[2].call("CONFIG", "SET", "redislock.confirm-grants", "no")
    eventually("the rule says no", lambda: not rollout.has_settled())


def test_a_replica_that_writes_its_first_aof_has_not_recovered(site: Site) -> None:
    rollout = Rollout(site)
    master, _, replica = rollout.pods
    master.call("MSET", *range(2000))
    rollout.stop(replica)
    rollout.launch(replica, "appendonly yes", "rdb-key-save-delay 100000")
    try:
        eventually("the link is up", lambda: replica.client.info()["master_link_status"] == "up")
        if not replica.client.info()["aof_rewrite_in_progress"]:
            pytest.skip("this server begins its AOF with the master's snapshot")
        # The rest of the rule passes meanwhile.
        expected = {"redislock_gap_left_ms": 0, "redislock_note_pages": 0, "redislock_one_holder": "ok"}.items()
        eventually("all is clear", lambda: all(expected <= it.client.info("redislock").items() for it in rollout.pods))
        assert not rollout.has_settled()
    finally:
        replica.call("CONFIG", "SET", "appendonly", "no", "rdb-key-save-delay", 0)  # This ends the slow process.
    replica.call("CONFIG", "SET", "appendonly", "yes")
    eventually("the group recovers", rollout.has_settled)
    replica.process.terminate()
    assert replica.process.wait(PATIENCE_S) == 0
