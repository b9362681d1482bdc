"""The steps of docs/FAILOVER.md for a new disk. test_helm_disks.py has those for the charts."""

import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest
from failover_page import PageGroup
from pages import PASSWORD, script, sentinel_conf
from sales import LEASE_MS, is_free, sales, sell
from servers import Server, eventually
from setups import HOST, has_recovered, is_master, succeeds, wait_for_link
from site_under_test import Site
from test_failover_blocks import HAND_OVER, PROMOTE
from test_failover_setup import PLANNED_FAILOVER
from test_start_order import Shards, offset, stop


def empty_disk(server: Server, *more_lines: str) -> None:
    """Leaves only redis.conf, which is usually on another disk."""
    conf = server.folder / "redis.conf"
    lines = conf.read_text().splitlines()
    shutil.rmtree(server.folder)
    server.folder.mkdir()
    conf.write_text("\n".join([*lines, *more_lines, ""]))


def follows(replica: Server, master: Server) -> bool:
    info = replica.client.info("replication")
    return (info.get("master_port"), info.get("master_link_status")) == (master.port, "up")


def await_successor(others: list[Server]) -> Server:
    """Waits until one of the two servers is the master, and the other one follows it."""
    first, second = others
    eventually("a replica takes over", lambda: follows(first, second) or follows(second, first))
    return first if is_master(first) else second


def start_with_new_disk(server: Server, *more_lines: str) -> None:
    empty_disk(server, *more_lines)
    assert server.start()
    server.log_in(PASSWORD)


def group_with_data(site: Site) -> PageGroup:
    group = PageGroup(site)
    group.servers[0].call("SET", "ordinary", "kept")
    sell(group.servers[0])
    eventually("all servers have the commit", lambda: [sales(it) for it in group.servers] == [(1, 1)] * 3)
    return group


def expect_no_loss(group: PageGroup, master: Server) -> None:
    group.type_in(script("has_recovered"))
    assert [(sales(it), it.call("GET", "ordinary")) for it in group.servers] == [((1, 1), "kept")] * 3
    group.expect_lock_on(master)
    assert not is_free(master, "held")


def test_a_master_that_starts_with_an_empty_disk_erases_its_replicas(site: Site) -> None:
    group = group_with_data(site)
    group.add_sentinels()
    group.servers[0].kill()
    start_with_new_disk(group.servers[0])
    group.type_in(script("has_recovered"))
    assert [(sales(it), it.call("GET", "ordinary")) for it in group.servers] == [((0, 0), None)] * 3
    group.expect_lock_on(group.servers[0])


def test_a_master_that_returns_as_a_replica_too_early_leaves_no_master(site: Site) -> None:
    group = group_with_data(site)
    old, replica, _ = group.servers
    old.kill()
    start_with_new_disk(old, f"replicaof {HOST} {replica.port}")
    eventually("it gets no data", lambda: "NOMASTERLINK" in (old.folder / "log").read_text())
    assert not any(map(is_master, group.servers))


@pytest.mark.parametrize("has_sentinels", [True, False])
def test_a_planned_replacement_of_the_masters_disk_loses_nothing(site: Site, has_sentinels: bool) -> None:
    group = group_with_data(site)
    old, *others = group.servers
    if has_sentinels:
        group.add_sentinels()
    group.type_in(PLANNED_FAILOVER if has_sentinels else HAND_OVER)
    group.type_in(script("has_recovered"))
    stop(old)
    master = await_successor(others)
    start_with_new_disk(old, f"replicaof {HOST} {master.port}")
    expect_no_loss(group, master)


def test_the_loss_of_the_masters_disk_loses_nothing_without_sentinel(site: Site) -> None:
    group = group_with_data(site)
    old, *others = group.servers
    old.kill()
    if offset(others[1]) > offset(others[0]):
        group.servers[1:] = reversed(others)
    group.type_in(PROMOTE)
    master = await_successor(others)
    start_with_new_disk(old, f"replicaof {HOST} {master.port}")
    expect_no_loss(group, master)


def test_the_loss_of_a_disk_with_the_master_and_a_sentinel_loses_nothing(site: Site) -> None:
    group = group_with_data(site)
    old, *others = group.servers
    lost, voter, leader = group.add_sentinels()
    old.kill()
    lost.kill()
    # Only one sentinel stands for election, because a split vote would cost 20 s.
    voter.call("SENTINEL", "SET", "mymaster", "quorum", 4, "down-after-milliseconds", 3000)
    leader.call("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 3000)
    master = await_successor(others)
    start_with_new_disk(old, f"replicaof {HOST} {master.port}")
    lines = [f"bind {HOST}", f"port {lost.port}", *sentinel_conf(master), ""]
    (lost.folder / "redis.conf").write_text("\n".join(lines))
    assert lost.start()
    lost.log_in(PASSWORD)
    assert group.await_new_master() is master
    expect_no_loss(group, master)
    eventually("the sentinels meet", lambda: all(map(knows_two_others, group.sentinels)))


def knows_two_others(sentinel: Server) -> bool:
    """A sentinel can keep the flag `master_down` of another one after the failover."""
    others = sentinel.call("SENTINEL", "SENTINELS", "mymaster")
    return [it["flags"].removesuffix(",master_down") for it in others] == ["sentinel"] * 2


def test_the_loss_of_a_masters_disk_loses_nothing_in_a_cluster(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        shards = Shards(tmp_path, cleanup)
        old = shards.server
        old_id = old.call("CLUSTER", "MYID")
        old.kill()
        master = await_successor(shards.replicas)
        for node in shards.data_servers():
            # Newer servers tell each other what to forget.
            assert succeeds(node, "CLUSTER", "FORGET", old_id) or old_id not in str(node.call("CLUSTER", "NODES"))
        empty_disk(old)
        assert old.start()
        old.call("CLUSTER", "MEET", HOST, master.port)
        shards.follow(old, master)
        wait_for_link(old)
        group = [old, *shards.replicas]
        eventually("the group has recovered", lambda: all(map(has_recovered, group)))
        assert [it.call("DBSIZE") for it in group] == [2] * 3
        eventually("Alice holds on", lambda: succeeds(master, "LOCK.EXTEND", "k", "alice", LEASE_MS))
        assert master.call("GET", "{k}sold") == "1"
        assert not is_free(master, "k")
