"""Whatever stops in the middle of `redis-lock failover`, the group ends with one master."""

import re
import signal
import socket
import subprocess

import pytest
from doctor_report import faults
from processes import Process
from servers import PATIENCE_S, Server, eventually
from setups import is_master
from site_under_test import Site, url
from watched_group import (
    LEASE_MS,
    PING_PERIOD,
    Group,
    await_rounds,
    calls,
    expect_no_pause,
    hiding_promotion,
    keeping_writes,
    log_commands,
    logged_commands,
    named_port,
    saved_masters,
)


def start_beside_lag(group: Group) -> Process:
    """Returns when the program has paused the master, and waits for the first replica."""
    group.replicas[0].call("CLIENT", "PAUSE", LEASE_MS, "WRITE")
    group.old.call("SET", "other", 1)
    program = group.start_failover()
    group.await_pause()
    return program


def expect_former_state(group: Group) -> None:
    eventually("the replicas follow", lambda: group.old.client.info()["connected_slaves"] == 2)
    assert not any(map(is_master, group.replicas))
    assert group.master is group.old
    assert group.old.client.config_get(PING_PERIOD) == {PING_PERIOD: "10"}
    expect_no_pause(group.old)


def log(sentinel: Server) -> str:
    return (sentinel.folder / "log").read_text()


def test_it_promotes_nobody_while_a_replica_lags(site: Site) -> None:
    group = Group(site)
    group.suspect_after(3000)
    log_commands(group.old)
    program = start_beside_lag(group)
    error = program.read()
    assert f"127.0.0.1:{group.replicas[0].port} has not caught up" in error
    assert error.endswith(f"127.0.0.1:{group.old.port} is still the master")
    assert program.wait() == 1
    assert "+try-failover" not in log(group.sentinel)
    expect_former_state(group)
    # After a kill, the pause must end before it alarms the sentinel, or outlast its failover.
    pauses = [it for it in logged_commands(group.old) if it.startswith("CLIENT PAUSE")]
    assert set(pauses) == {"CLIENT PAUSE 1000 WRITE", "CLIENT PAUSE 42000 WRITE"}


def test_it_promotes_nobody_while_a_replica_is_frozen(site: Site) -> None:
    group = Group(site)
    group.replicas[0].freeze()
    assert f"127.0.0.1:{group.replicas[0].port}" in site.shell("redis-lock failover", 69).stderr
    group.replicas[0].thaw()
    assert "+try-failover" not in log(group.sentinel)
    expect_former_state(group)


@pytest.mark.parametrize("moment", ["before the start", "in the pause", "after-election", "after-promotion"])
def test_the_first_sentinel_stops(site: Site, moment: str) -> None:
    group = Group(site, sentinels=3)
    first = group.sentinels[0]
    if moment != "before the start":
        # The program finds the others by itself.
        site.url = url(first, scheme="redis+sentinel") + "/main"
    with keeping_writes(group):
        if moment == "before the start":
            first.kill()
            program = group.start_failover()
        elif moment == "in the pause":
            program = start_beside_lag(group)
            first.kill()
            group.replicas[0].call("CLIENT", "UNPAUSE")
        else:
            first.call("SENTINEL", "SIMULATE-FAILURE", f"crash-{moment}")
            program = group.start_failover()
        assert program.wait() == 0, program.read()
        assert first.process.poll() is not None
        new = group.expect_new_master()
    assert new.call("LOCK.EXTEND", "held", "alice", LEASE_MS) == 1


def test_it_goes_on_if_the_other_replica_already_follows_the_first_choice(site: Site) -> None:
    group = Group(site, sentinels=3)
    with keeping_writes(group):
        program = group.start_failover()
        promoted = group.await_promotion()
        group.sentinels[0].freeze()
        (other,) = (replica for replica in group.replicas if replica is not promoted)
        other.call("REPLICAOF", "127.0.0.1", promoted.port)
        assert program.wait() == 0, program.read()
        group.sentinels[0].kill()
        group.expect_new_master()


def test_another_failover_corrects_a_sentinel_that_has_named_the_first_choice(site: Site) -> None:
    """Without it, the sentinel can have the same epoch as the others, and would never change its mind."""
    group = Group(site, sentinels=3)
    first = group.sentinels[0]
    first.call("SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion")
    site.shell("redis-lock failover && redis-lock failover")
    assert first.start()
    eventually("it agrees", lambda: named_port(first) == group.find_master())
    group.expect_one_master()


def test_going_back_drops_the_news_that_the_pause_has_held_back(site: Site) -> None:
    group = Group(site)
    program = start_beside_lag(group)
    with socket.create_connection(("127.0.0.1", group.old.port), PATIENCE_S) as sentinel:
        sentinel.sendall(b"CLIENT SETNAME sentinel-1-cmd\r\nPUBLISH news 1\r\n")
        assert sentinel.recv(5) == b"+OK\r\n"
        program.process.terminate()
        assert sentinel.recv(1) == b""


def test_it_names_the_cure_for_a_promoted_replica_that_is_frozen(site: Site) -> None:
    group = Group(site)
    with hiding_promotion(group):
        program = group.start_failover()
        promoted = group.await_promotion()
        promoted.freeze()
    [cure] = re.findall(rf":{promoted.port}: .* run (REPLICAOF .*) there", program.read())
    promoted.thaw()
    promoted.call(*cure.split())
    expect_former_state(group)


def test_a_frozen_leader_promotes_nobody_when_it_resumes(site: Site) -> None:
    group = Group(site, sentinels=3)
    first = group.sentinels[0]
    first.call("SENTINEL", "DEBUG", "tilt-period", 30_000)
    with keeping_writes(group):
        program = group.start_failover()
        eventually("it leads", lambda: "+try-failover" in log(first))
        first.freeze()
        assert program.wait() == 0, program.read()
        first.thaw()
        eventually("it hears the news", lambda: named_port(first) == group.find_master())
        group.expect_new_master()


def test_it_goes_back_if_the_only_sentinel_stops_after_the_promotion(site: Site) -> None:
    group = Group(site)
    group.sentinel.call("SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion")
    assert "is still the master" in site.shell("redis-lock failover", 69).stderr
    assert "+promoted-slave" in log(group.sentinel)
    assert list(filter(is_master, group.servers)) == [group.old]
    expect_no_pause(group.old)
    for replica in group.replicas:
        assert saved_masters(replica) == [["127.0.0.1", str(group.old.port)]]


def test_it_ends_a_failover_that_promotes_nobody(site: Site) -> None:
    """The sentinel would go on for three minutes, and could promote a replica without the pause."""
    group = Group(site)
    group.sentinel.call("SENTINEL", "SET", "main", "rename-command", "SLAVEOF", "WRONG")
    group.sentinel.call("SENTINEL", "SET", "main", "rename-command", "REPLICAOF", "WRONG")
    with keeping_writes(group):
        assert "have named no new master" in site.shell("redis-lock failover", 1).stderr
    assert "failover_in_progress" not in group.sentinel.call("SENTINEL", "MASTER", "main")["flags"]
    expect_former_state(group)
    eventually("the sentinel knows the group again", lambda: group.knows_all(group.sentinel))


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_before_the_promotion_undoes_all(site: Site, number: signal.Signals) -> None:
    group = Group(site)
    program = start_beside_lag(group)
    program.process.send_signal(number)
    assert f"stopped by {number.name}" in program.read()
    assert program.wait() == -number
    assert "+try-failover" not in log(group.sentinel)
    expect_former_state(group)


@pytest.mark.parametrize(("number", "status"), [(signal.SIGTERM, -signal.SIGTERM), (signal.SIGTSTP, 0)])
def test_a_signal_after_the_promotion_lets_it_finish(site: Site, number: signal.Signals, status: int) -> None:
    group = Group(site, sentinels=3)
    with keeping_writes(group):
        program = group.start_failover()
        group.await_promotion()
        program.process.send_signal(number)
        assert "is the master" in program.read()
        assert program.wait() == status
        group.expect_new_master()


def test_after_an_early_kill_the_pause_ends_soon_and_doctor_finds_the_period(site: Site) -> None:
    """No sentinel has been asked. The long pause would outlast the timeout of the test's client."""
    group = Group(site, f"{PING_PERIOD} 7")
    start_beside_lag(group).kill()
    group.replicas[0].call("CLIENT", "UNPAUSE")
    assert group.old.call("SET", "after", 1)
    assert "WARN ping-period" in faults(site)
    # The next run takes the period from a replica.
    site.shell("redis-lock failover")
    group.expect_new_master(period=7)


def test_it_reports_a_write_that_has_passed_the_pause(site: Site) -> None:
    group = Group(site)
    with hiding_promotion(group):
        program = group.start_failover()
        group.await_promotion()
        program.process.send_signal(signal.SIGSTOP)
    group.old.call("CLIENT", "UNPAUSE")
    group.old.call("SET", "lost", 1)
    program.process.send_signal(signal.SIGCONT)
    assert "lacks the last writes" in program.read()
    assert program.wait() == 1
    assert list(filter(is_master, group.servers)) == [group.master]


def test_an_old_master_that_refuses_to_follow_stays_paused(site: Site) -> None:
    group = Group(site)
    with socket.create_connection(("127.0.0.1", group.old.port), PATIENCE_S) as waiting:
        with hiding_promotion(group):
            program = group.start_failover()
            group.await_promotion()
            group.old.call("ACL", "SETUSER", "default", "-replicaof")
            log_commands(group.old)
            waiting.sendall(b"LOCK.ACQUIRE late bob 30000\r\n")
        assert "'replicaof'" in program.read()
    assert program.wait() == 69
    assert not group.old.call("EXISTS", "late")
    pauses = [it for it in logged_commands(group.old) if "PAUSE" in it]
    assert pauses[-1].startswith("CLIENT PAUSE")
    assert int(pauses[-1].split()[2]) > 5000


def test_the_master_dies_after_the_promotion(site: Site) -> None:
    group = Group(site)
    with keeping_writes(group):
        with hiding_promotion(group):
            program = group.start_failover()
            new = group.await_promotion()
            group.old.kill()
        assert program.wait() == 69
    eventually("the other replica follows", lambda: new.client.info()["connected_slaves"] == 1)
    eventually("the sentinel has ended its failover", lambda: "+switch-master" in log(group.sentinel))
    assert group.expect_one_master() is new


def deafen(group: Group, sentinels: list[Server]) -> None:
    """Keeps the news of a failover from these sentinels. It travels directly, and through each server."""
    for server in *group.servers, *sentinels:
        server.call("ACL", "SETUSER", "default", "-publish")


def test_it_demotes_nobody_while_only_one_sentinel_knows_the_successor(site: Site) -> None:
    group = Group(site, sentinels=3)
    deafen(group, group.sentinels[1:])
    program = group.start_failover()
    eventually("the first names a replica", lambda: named_port(group.sentinels[0]) != group.old.port)
    await_rounds(group.old, "client|pause")
    assert is_master(group.old)

    group.sentinels[1].call("ACL", "SETUSER", "default", "+publish")
    eventually("the old master follows", lambda: not is_master(group.old))
    await_rounds(group.await_promotion(), "set")
    assert program.process.poll() is None, "the third sentinel still names the old master"

    group.sentinels[2].call("ACL", "SETUSER", "default", "+publish")
    assert program.wait() == 0
    group.expect_new_master()


def test_it_succeeds_only_when_the_others_follow(site: Site) -> None:
    group = Group(site, module=False)
    program = start_beside_lag(group)
    for replica in reversed(group.replicas):
        replica.call("ACL", "SETUSER", "default", "-psync", "-sync")
    group.replicas[0].call("CLIENT", "UNPAUSE")
    new = group.await_promotion()
    eventually("the old master's role is saved", lambda: calls(group.old, "config|rewrite"))
    with pytest.raises(subprocess.TimeoutExpired):
        program.process.wait(1)
    new.call("ACL", "SETUSER", "default", "+psync")
    assert program.wait() == 0
    group.expect_new_master()
