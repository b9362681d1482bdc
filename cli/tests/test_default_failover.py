"""Without confirmed grants, a failover keeps holders. The program and the script for Prometheus explain each stop."""

import re

import pytest
from crashes import field
from doctor_report import GOOD, faults, follow_advice, report, use_confirmed
from previous_release import previous_module
from sales import LEASE_MS, is_free
from servers import Server, eventually
from setups import is_master, succeeds
from site_under_test import Site, url
from test_faults import PLAIN, Job
from test_waits import metrics
from watched_group import UNCONFIRMED, Group, keeping_writes


def use_watched_pair(site: Site, *settings: str) -> tuple[Server, Server, Server]:
    """Returns a master, its replica and their sentinel. The program gets the address of the master."""
    master, replica = site.use(*GOOD, *settings), site.add_replica(*GOOD, *settings)
    sentinel = site.use_sentinel(replicas=1)
    site.url = url(master)
    eventually("the master is watched", lambda: field(master, "watched_by") != "nobody")
    eventually("the replica counts", lambda: field(master, "counted_replicas") == 1)
    eventually("a grant", lambda: succeeds(master, "LOCK.ACQUIRE", "first", "alice", 1_000))
    return master, replica, sentinel


def expect_stop(site: Site, server: Server, cause: str, number: int, end: str) -> None:
    """Expects the cause and the end wherever an operator looks, and follows doctor's advice."""
    site.url = url(server)
    eventually(cause, lambda: field(server, "quarantine_cause") == cause)
    found = faults(site)
    assert found["FAIL grant"]["fix"] == "see the check quarantine"
    assert re.search(rf"{end}.* \(cause: {cause}\), because", found["WARN quarantine"]["text"])
    info = site.shell("redis-lock info k").stdout
    assert re.search(rf"quarantine \({cause}\), no grants {end}", info)
    assert "year" not in f"{found} {info}"
    assert metrics(server)["quarantine_cause"] == str(number)
    follow_advice(server, found["WARN quarantine"]["fix"])
    assert is_free(server, "k")
    assert not {"FAIL grant", "WARN quarantine", "WARN witnesses"} & set(faults(site))


def test_doctor_accepts_any_number_of_ordinary_replicas(site: Site) -> None:
    site.use(*GOOD)
    for _ in range(3):
        site.add_replica(*GOOD)
        assert faults(site) == {}
    texts = {it["check"]: it["text"] for it in report(site)}
    assert texts["failover"].endswith("the old master is down")
    assert texts["quarantine"] == "an unplanned failover can stop all grants for up to 39s"


def test_doctor_accepts_one_replica_under_sentinel(site: Site) -> None:
    master, _, _ = use_watched_pair(site)
    assert list(faults(site)) == ["SKIP sentinels"]
    assert {it["text"] for it in report(site) if it["check"] == "failover"} == {"a failover keeps one holder"}
    exported = metrics(master)
    assert [exported[name] for name in ("watched_by", "counted_replicas", "late_replicas")] == ["1", "1", "0"]


def test_doctor_warns_of_a_replica_with_the_opt_out(site: Site) -> None:
    site.use(*GOOD)
    site.add_replica(*GOOD, "redislock.allow-second-holder yes")
    assert "two clients" in faults(site)["WARN failover"]["text"]


def test_doctor_warns_of_a_replica_whose_module_does_not_pause(site: Site) -> None:
    module = previous_module()
    site.use(*GOOD)
    replica = site.add_replica(*GOOD, f"loadmodule {module}", module=False)
    is_safe = "redislock_watched_by" in replica.client.info("redislock")
    warned = [it["server"] for it in report(site) if (it["level"], it["check"]) == ("WARN", "failover")]
    assert warned == ([] if is_safe else [f"127.0.0.1:{replica.port}"])


def test_the_pause_after_a_promotion(site: Site) -> None:
    master, replica = site.use(*GOOD), site.add_replica(*GOOD)
    master.kill()
    replica.call("REPLICAOF", "NO", "ONE")
    expect_stop(site, replica, "promotion", 2, r"for up to \d+s")


def test_a_master_without_its_witnesses(site: Site) -> None:
    master, replica, sentinel = use_watched_pair(site)
    sentinel.kill()
    replica.kill()
    eventually("the replica is late", lambda: field(master, "late_replicas"))
    late = faults(site)["WARN witnesses"]
    assert "commits, guarded writes and long leases stop until" in late["text"]
    assert "redislock.allow-second-holder yes" in late["fix"]
    assert metrics(master)["late_replicas"] == "1"
    expect_stop(site, master, "witnesses", 8, "until it hears")


def test_a_replica_that_has_left_its_master_and_is_promoted(site: Site) -> None:
    master, replica, _ = use_watched_pair(site)
    replica.stop()
    eventually("the master forgets it", lambda: field(master, "counted_replicas") == 0)
    master.kill()
    assert replica.start()
    eventually("the sentinel promotes it", lambda: is_master(replica))
    expect_stop(site, replica, "old-master", 9, "until its old master follows it")


def test_sentinels_that_cannot_name_their_connections(site: Site) -> None:
    master, _, _ = use_watched_pair(site, "user default on nopass ~* &* +@all -client|setname")
    eventually("the master knows it", lambda: field(master, "watched_by") == "unnamed-sentinels")
    assert metrics(master)["watched_by"] == "3"
    assert "+client|setname" in faults(site)["WARN witnesses"]["fix"]
    master.call("ACL", "SETUSER", "default", "+client|setname")
    master.call("CLIENT", "KILL", "TYPE", "normal")
    master.call("CLIENT", "KILL", "TYPE", "pubsub")
    eventually("it is mended", lambda: "WARN witnesses" not in faults(site))


def test_a_setting_that_stops_confirmed_grants(site: Site) -> None:
    master = use_confirmed(site)[0]
    master.call("CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
    eventually("the master stops", lambda: metrics(master)["one_holder"] == "3")
    found = faults(site)
    assert "MISCONF" in found["FAIL grant"]["text"]
    assert found["FAIL grant"]["fix"] == "see the check failover"
    assert "grants and extends no locks until" in found["FAIL failover"]["text"]
    assert "no confirmed grants, because maxmemory-policy" in site.shell("redis-lock info k").stdout
    master.call(*found["FAIL failover"]["fix"].split())
    site.shell("redis-lock doctor --wait 20s")


@pytest.mark.parametrize("setting", ["redislock.quarantine no", "redislock.quarantine yes"])
def test_new_locks_work_when_the_planned_failover_has_ended(site: Site, setting: str) -> None:
    """The old master stops at once, as after a stop hook."""
    group = Group(site, UNCONFIRMED, sentinels=3)
    for server in group.servers:
        server.call("CONFIG", "SET", *setting.split())
    with keeping_writes(group):
        assert site.shell("redis-lock failover").stderr == ""
        group.old.kill()
        assert group.master.call("LOCK.ACQUIRE", "new", "bob", 30_000)
    assert group.master.call("LOCK.ACQUIRE", "held", "bob", 30_000) is None
    eventually("Alice holds on", lambda: succeeds(group.master, "LOCK.EXTEND", "held", "alice", LEASE_MS))


def test_a_job_with_the_default_ttl_keeps_its_lock_in_the_pause(site: Site) -> None:
    master, replica, sentinel = use_watched_pair(site)
    site.url = url(sentinel, scheme="redis+sentinel") + "/main"
    job = Job(site, PLAIN)
    token = eventually("the replica has the lock", lambda: replica.call("LOCK.INFO", "k")["held-by"])[0]["token"]
    # The worst moment for a crash is just before an extension.
    eventually("it is almost due", lambda: master.call("LOCK.INFO", "k")["held-by"][0]["ttl-ms"] < 21_000)
    master.kill()
    eventually("the new master extends the lease", lambda: field(replica, "extends"))
    assert field(replica, "quarantine_cause") == "promotion"
    assert replica.call("LOCK.FENCE", "k", token) == 1
    assert job.program.process.poll() is None
    assert not job.is_gone()
