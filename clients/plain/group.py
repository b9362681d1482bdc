"""A master with two replicas, whose failover takes no time for an election."""

from servers import Server, eventually
from setups import HOST, end_pause, replicate, succeeds, wait_for_link
from site_under_test import Site

CONFIRMED = "redislock.confirm-grants yes"


def wait_for_grants(master: Server) -> None:
    eventually("the master grants locks", lambda: succeeds(master, "LOCK.ACQUIRE", "probe", "test", 600_000))


class Group:
    """`old` is the master until `fail_over`, and `new` afterwards. The sentinel and the proxy lead to the master."""

    def __init__(self, site: Site, setting: str = CONFIRMED) -> None:
        # After a synchronization without a file, a master can hold back its writes for a second.
        settings = [setting, "appendonly yes", "repl-diskless-sync no", "hz 100"]
        self.is_confirmed = setting == CONFIRMED
        self.old = site.use(*settings)
        self.new = site.add_replica(*settings)
        self.other = site.add_replica(*settings)
        self.proxy = site.add_proxy()
        self.sentinel = site.add_sentinel()
        # With this period and a quorum of 2, the sentinel changes no role by itself.
        self.sentinel.call("SENTINEL", "DEBUG", "publish-period", 600_000)
        self.sentinel.call("SENTINEL", "MONITOR", "main", HOST, self.old.port, 2)
        wait_for_grants(self.old)

    def fail_over(self) -> None:
        """Leaves `old` as a master without replicas, as a plain SENTINEL FAILOVER does for ten seconds."""
        replicate(self.old, 2)
        self.sentinel.call("SENTINEL", "REMOVE", "main")
        self.new.call("REPLICAOF", "NO", "ONE")
        self.other.call("REPLICAOF", HOST, self.new.port)
        wait_for_link(self.other)
        if not self.is_confirmed:
            end_pause(self.new)
        wait_for_grants(self.new)
        self.sentinel.call("SENTINEL", "MONITOR", "main", HOST, self.new.port, 2)
        self.proxy.target = self.new.port
