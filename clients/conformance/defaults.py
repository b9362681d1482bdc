"""Setups in three zones whose module has no setting."""

from servers import Server, eventually
from setups import wait_for_link
from zones import ZONES, ClusterZones, SentinelZones, Zones


class Defaults(Zones):
    """What these setups share."""

    settings = ()

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            info = self.server.client.info("redislock")
            is_watched = info["redislock_watched_by"] != "nobody" and not info["redislock_quarantine_left_ms"]
            return is_watched and info["redislock_counted_replicas"] == len(self.replicas)

        super().wait_until_ready()
        eventually("the master counts its replicas, and is watched", is_ready)

    def await_grants(self) -> None:
        """The scenarios wait out the pause after a promotion by themselves."""


class TwoReplicas(Defaults, SentinelZones):
    name = "two-replicas"


class OneReplica(Defaults, SentinelZones):
    name = "one-replica"
    replica_zones = ZONES[1:2]


class ThreeAndThree(Defaults, ClusterZones):
    """The usual cluster: each master has one replica, in another zone."""

    name = "three-and-three"
    replica_zones = ZONES[1:2]

    def add_other_replicas(self) -> list[Server]:
        replicas = [self.start_node(ZONES[2]), self.start_node(ZONES[0])]
        for replica, master in zip(replicas, self.masters[::2], strict=True):
            self.meet_all(replica)
            self.follow(replica, master)
            wait_for_link(replica)
        return replicas


DEFAULT_SETUPS = {setup.name: setup for setup in (OneReplica, TwoReplicas, ThreeAndThree)}
