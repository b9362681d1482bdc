"""Sentinel prefers `replica-priority` to the more advanced replica."""

from functools import partial

import pytest
from crashes import field
from doctor_report import GOOD, faults, use_three
from sales import LEASE_MS, sales, sell
from servers import eventually, free_port
from setups import succeeds, wait_for_link
from site_under_test import Site

WARNING = "WARN priority"


@pytest.mark.parametrize("is_cured", [True, False])
def test_a_crash_loses_a_commit_unless_the_priorities_are_equal(site: Site, is_cured: bool) -> None:
    master = site.use(*GOOD)
    link = site.add_proxy()
    behind = site.add_replica(*GOOD, f"replicaof 127.0.0.1 {link.port}", "replica-priority 10")
    ahead = site.add_replica(*GOOD)
    eventually("a grant", lambda: succeeds(master, "LOCK.ACQUIRE", "sale", "alice", LEASE_MS))
    eventually("both replicas count", lambda: field(master, "counted_replicas") == 2)
    sell(master)
    eventually("both replicas have the commit", lambda: sales(behind) == sales(ahead) == (1, 1))
    place, command = faults(site)[WARNING]["fix"].split(": ")
    assert place == "on each server that may become the master"
    if is_cured:
        for server in master, behind, ahead:
            server.call(*command.split())
        assert WARNING not in faults(site)
        assert "replica-priority 100" in faults(site)["WARN saved"]["fix"]

    link.silent_after = b""
    link.cut(b"")
    eventually("the master drops the replica", lambda: field(master, "counted_replicas") == 1)
    sell(master)
    site.use_sentinel(replicas=2)
    master.kill()
    [new] = eventually("a promotion", lambda: [it for it in (behind, ahead) if it.call("ROLE")[0] == "master"])
    assert sales(new) == ((2, 2) if is_cured else (1, 1))


@pytest.mark.parametrize(("position", "priority"), [(0, 10), (2, 10), (0, 0), (2, 0)])
def test_each_priority_counts_except_0(site: Site, position: int, priority: int) -> None:
    use_three(site, *GOOD)[position].call("CONFIG", "SET", "replica-priority", priority)
    assert (WARNING in faults(site)) == (priority > 0)


def test_a_cluster_ignores_priorities_but_needs_a_short_timeout(site: Site) -> None:
    bus = free_port()
    master = site.use("cluster-enabled yes", f"cluster-port {bus}")
    master.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    for _ in range(2):
        replica = site.add("cluster-enabled yes", f"cluster-port {free_port()}", "replica-priority 10")
        replica.call("CLUSTER", "MEET", "127.0.0.1", master.port, bus)
        eventually("they have met", partial(succeeds, replica, "CLUSTER", "REPLICATE", master.call("CLUSTER", "MYID")))
        wait_for_link(replica)
    found = faults(site)
    assert WARNING not in found
    assert "cluster-node-timeout" in found["WARN delays"]["fix"]


def test_one_replica_leaves_no_choice(site: Site) -> None:
    site.use(*GOOD)
    site.add_replica(*GOOD, "replica-priority 10")
    assert WARNING not in faults(site)
