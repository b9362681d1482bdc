"""Each command finds a hold that a crash has taken, or says that such holds exist."""

import pytest
from crashes import block_lease_file, crash, crash_machine, evict_all, field, forget
from sales import LEASE_MS, is_free
from servers import eventually
from site_under_test import Site
from test_faults import Job
from test_terminal import Terminal, terminal
from test_top import start_top
from watched_group import UNCONFIRMED, Group

__all__ = ["terminal"]

TAKEN = "a restart or an eviction has taken a hold"
with_and_without_key = pytest.mark.parametrize("has_key", [False, True])


def forget_alice(site: Site, has_key: bool) -> None:
    forget(site.server, k="alice", other="carol")
    if has_key:
        assert not is_free(site.server, "k")
        assert site.server.call("EXISTS", "k")


@with_and_without_key
def test_list_and_info_show_a_forgotten_hold(site: Site, has_key: bool) -> None:
    assert site.shell("redis-lock list").stderr == ""
    forget_alice(site, has_key)
    assert "has 2 forgotten holds" in site.shell("redis-lock list").stderr
    assert "has 2 forgotten holds" in site.shell("redis-lock --json list").stderr
    assert [it["key"] for it in site.json("list")] == ["k"] * has_key
    text = site.shell("redis-lock info k").stdout
    assert TAKEN in text
    assert "free" not in text
    assert [(it["holders"], it["forgotten"]) for it in site.json("info k")] == [(1, 1)]
    assert "cannot check other databases for forgotten holds" in site.shell("redis-lock info unused").stdout


def test_top_counts_forgotten_holds(site: Site, terminal: Terminal) -> None:
    forget(site.server, k="alice")
    assert site.json("top")[0]["forgotten"] == 1
    start_top(site, terminal)
    terminal.shows("1 forgotten hold,")
    site.shell("redis-lock release k alice")
    eventually("the line is gone", lambda: "forgotten" not in terminal.screen())


@with_and_without_key
@pytest.mark.parametrize("who", ["alice", "SHOWN", "--all", "--owner alice", "--owner 'redislock:forgotten:*'"])
def test_release_frees_a_forgotten_hold(site: Site, has_key: bool, who: str) -> None:
    forget_alice(site, has_key)
    shown = site.json("info k")[0]["held-by"][0]["owner"]
    done = site.shell(f"redis-lock release k {who.replace('SHOWN', shown)}")
    assert (done.stdout, done.stderr) == (f"k: ended the hold of {'alice' if 'alice' in who else shown}\n", "")
    assert is_free(site.server, "k")
    assert not is_free(site.server, "other")


@with_and_without_key
def test_release_leaves_the_forgotten_hold_of_another_owner(site: Site, has_key: bool) -> None:
    forget_alice(site, has_key)
    for who in "bob", "--owner bob":
        assert "forgotten" not in site.shell(f"redis-lock release k {who}", 1).stderr
    assert "k still has 1 forgotten hold," in site.shell("redis-lock release k --owner 'a*'", 1).stderr
    assert not is_free(site.server, "k")


@with_and_without_key
def test_release_without_a_key_says_what_it_can_miss(site: Site, has_key: bool) -> None:
    forget_alice(site, has_key)
    site.server.call("LOCK.ACQUIRE", "new", "alice", LEASE_MS)
    done = site.shell("redis-lock release --owner alice")
    assert [line.split(":")[0] for line in done.stdout.splitlines()] == ["k"] * has_key + ["new"]
    assert f"still has {2 - has_key} forgotten hold" in done.stderr
    site.server.call("ACL", "SETUSER", "default", "-info")
    assert "cannot check for forgotten holds" in site.shell("redis-lock release --owner alice", 1).stderr
    assert is_free(site.server, "k") == has_key


def test_release_frees_one_of_several_forgotten_holds(site: Site) -> None:
    for owner in "alice", "carol":
        site.server.call("LOCK.ACQUIRE", "k", owner, LEASE_MS, "SHARED")
    crash(site.server)
    site.shell("redis-lock release k --owner alice")
    assert not is_free(site.server, "k")
    site.shell("redis-lock release k carol")
    assert is_free(site.server, "k")


def test_the_commands_find_a_forgotten_hold_in_a_cluster(site: Site) -> None:
    _, node = site.use_cluster()
    forget(node, a="alice")
    eventually("the cluster works", lambda: "state:ok" in node.call("CLUSTER", "INFO"))
    assert f"{node.port} has 1 forgotten hold," in site.shell("redis-lock list").stderr
    assert "a still has" in site.shell("redis-lock release a --owner 'b*'", 1).stderr
    site.shell("redis-lock release a alice")
    assert is_free(node, "a")


def test_release_works_during_the_wait_and_without_the_file(site: Site) -> None:
    server = site.server
    for key in "first", "second":
        server.call("LOCK.ACQUIRE", key, "alice", 60_000)
    crash_machine(server)
    site.shell("redis-lock release first alice")
    text = site.shell("redis-lock info first").stdout
    assert "no holder in database 0; quarantine (crash), no grants for up to" in text
    assert "a machine has crashed" in site.shell("redis-lock run -n -E 0 first -- echo ran", 69).stderr
    block_lease_file(server)
    site.shell("redis-lock release second alice")
    assert field(server, "forgotten") == 0


def test_no_lock_is_free_without_the_file(site: Site) -> None:
    block_lease_file(site.server)
    text = site.shell("redis-lock info k").stdout
    assert "no grants without the lease file" in text
    assert "free" not in text
    assert site.json("info k")[0]["lease-file"] == "missing"
    done = site.shell("redis-lock run -n -E 0 k -- echo ran", 69)
    assert done.stdout == ""
    assert "allow-second-holder" in done.stderr


def test_run_names_a_forgotten_hold(site: Site) -> None:
    forget(site.server, k="alice")
    assert TAKEN in site.shell("redis-lock run -n k -- true", 75).stderr
    assert site.shell("redis-lock run -n -E 0 k -- echo ran 2>&1").stdout == ""
    waiter = site.start("sh", "-c", "exec redis-lock run k -- echo ran 2>&1")
    waiter.read(f"redis-lock: k: waiting, because {TAKEN}")
    site.shell("redis-lock release k alice")
    waiter.read("ran")


@pytest.mark.parametrize("cause", ["crash", "eviction"])
def test_the_next_job_starts_when_the_job_of_a_forgotten_hold_has_ended(site: Site, cause: str) -> None:
    """The first job ignores SIGTERM, and works until the test lets it end."""
    job = Job(site, "trap '' TERM; echo $$ $$; read x; touch ended", "-t 2m --grace 2m")
    (crash if cause == "crash" else evict_all)(site.server)
    waiter = site.start("redis-lock", "run", "k", "--", "ls", "ended")
    eventually("the second job waits", lambda: site.server.waiters("k"))
    job.program.send("")
    waiter.read("ended")
    assert (job.program.wait(), waiter.wait()) == (76, 0)


def crash_master(group: Group, is_machine: bool) -> None:
    (crash_machine if is_machine else crash)(group.old)
    eventually("the replicas follow", lambda: len({it.client.info()["master_replid"] for it in group.servers}) == 1)
    eventually("the sentinel knows the group", lambda: group.knows_all(group.sentinel))


def test_failover_keeps_a_forgotten_hold(site: Site) -> None:
    group = Group(site, UNCONFIRMED)
    crash_master(group, is_machine=False)
    # A master that has not heard its replicas since its start cannot shorten its successor's pause.
    eventually("the master is sure", lambda: field(group.old, "quarantine_cause") == "none")
    assert (field(group.old, "forgotten"), group.old.call("DBSIZE")) == (1, 0)
    assert site.shell("redis-lock failover").stderr == ""
    new = group.expect_new_master()
    assert not is_free(new, "held")
    assert is_free(new, "other")


def test_failover_keeps_the_wait_after_a_crash_and_says_so(site: Site) -> None:
    group = Group(site, UNCONFIRMED, lease_ms=60_000)
    crash_master(group, is_machine=True)
    assert "quarantine (crash), no grants for up to" in site.shell("redis-lock failover").stderr
    assert field(group.expect_new_master(), "quarantine_cause") == "crash"


def test_failover_fails_if_the_new_master_cannot_write_its_lease_file(site: Site) -> None:
    group = Group(site, UNCONFIRMED)
    for replica in group.replicas:
        block_lease_file(replica)
    assert "cannot use its lease file" in site.shell("redis-lock failover", 1).stderr
