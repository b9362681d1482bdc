"""The leases that docs/FAILOVER.md advises for timed quarantine survive a crash of the master."""

import re

import pytest
import redis
from pages import FAILOVER, block
from servers import Server, eventually, free_port
from setups import succeeds
from site_under_test import Site

SECTION = FAILOVER.partition("## Timed quarantine")[2]
LEASE_S, CLUSTER_LEASE_S = map(int, re.findall(r"at least (\d+) seconds", SECTION))
DEFAULT_LEASE_S = 30


def follow(replica: Server, master: Server, is_cluster: bool) -> None:
    if is_cluster:
        bus = master.client.config_get("cluster-port")["cluster-port"]
        replica.call("CLUSTER", "MEET", "127.0.0.1", master.port, bus)
        eventually("it follows", lambda: succeeds(replica, "CLUSTER", "REPLICATE", master.call("CLUSTER", "MYID")))
    else:
        replica.call("REPLICAOF", "127.0.0.1", master.port)


def crash_before_an_extension(site: Site, is_cluster: bool, lease_s: int, failover_s: int) -> Server:
    """Returns the new master. To save the wait, Alice gets only what the failover would leave of her lease."""
    settings = block("quarantine yes")
    if is_cluster:
        settings += ["cluster-enabled yes", f"redislock.max-ttl-ms {lease_s * 1000}"]
    old, new, other = (site.add(*settings, f"cluster-port {free_port()}") for _ in range(3))
    if is_cluster:
        old.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    for replica in new, other:
        follow(replica, old, is_cluster)
    for value in "no", "yes":  # ends the quarantine of the first start
        old.call("CONFIG", "SET", "redislock.quarantine", value)
    eventually("both replicas work", lambda: succeeds(old, "SET", "ready", 1) and old.call("WAIT", 2, 500) == 2)
    assert old.call("LOCK.ACQUIRE", "k", "alice", (lease_s * 2 // 3 - failover_s) * 1000)
    assert old.call("WAIT", 2, 20_000) == 2
    old.kill()
    if is_cluster:
        new.call("CLUSTER", "FAILOVER", "TAKEOVER")
    else:
        new.call("REPLICAOF", "NO", "ONE")
    follow(other, new, is_cluster)
    # In a cluster, the replica may have followed by itself, and CLUSTER REPLICATE then closes its link. The master can
    # accept a write before it notices that. Only an acknowledgement proves that the new link works.
    eventually("the replica works", lambda: succeeds(new, "SET", "ready", 2) and new.call("WAIT", 1, 500) == 1)
    return new


@pytest.mark.parametrize(("is_cluster", "lease_s", "failover_s"), [(False, LEASE_S, 8), (True, CLUSTER_LEASE_S, 18)])
def test_the_advised_lease_is_extended(site: Site, is_cluster: bool, lease_s: int, failover_s: int) -> None:
    master = crash_before_an_extension(site, is_cluster, lease_s, failover_s)
    assert master.call("LOCK.EXTEND", "k", "alice", lease_s * 1000) == 1


@pytest.mark.parametrize(("is_cluster", "failover_s"), [(False, 8), (True, 0)])
def test_the_default_of_the_packages_is_too_short(site: Site, is_cluster: bool, failover_s: int) -> None:
    master = crash_before_an_extension(site, is_cluster, DEFAULT_LEASE_S, failover_s)
    with pytest.raises(redis.ResponseError, match="QUARANTINE"):
        master.call("LOCK.EXTEND", "k", "alice", DEFAULT_LEASE_S * 1000)
