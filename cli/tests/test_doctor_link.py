"""`redis-lock doctor` finds a replica that has skipped a write, and a master that sends too few pings."""

import shutil

import pytest
from doctor_report import CONFIRMED, GOOD, faults, mend, use_three
from sales import LEASE_MS, sales, sell
from servers import eventually
from setups import succeeds
from site_under_test import Site

PERIOD = "repl-ping-replica-period"


@pytest.mark.parametrize("files", ["appendonly yes", "save 3600 1"])
def test_a_replica_that_lacks_a_committed_command(site: Site, files: str) -> None:
    settings = [*CONFIRMED, files, "stop-writes-on-bgsave-error no"]
    master = site.use(*settings, "appendonly yes")
    site.add_replica(*settings)
    replica = site.add_replica(*settings, 'rename-command INCR ""')
    eventually("nothing is wrong", lambda: faults(site) == {})
    eventually("a grant", lambda: succeeds(master, "LOCK.ACQUIRE", "sale", "alice", LEASE_MS))
    sell(master)
    found = eventually("it is found", lambda: faults(site).get("WARN failed-writes", {}))
    assert found["server"] == f"127.0.0.1:{replica.port}"
    assert sales(replica) != sales(master)
    assert "CRITICAL" in (replica.folder / "log").read_text()

    replica.call("CONFIG", "SET", "redislock.deadlock-check", "no")
    assert {"WARN failed-writes", "WARN replication"} <= set(faults(site)), "neither hides the other"

    # These are the steps of docs/DOCTOR.md.
    replica.stop()
    file = replica.folder / "redis.conf"
    file.write_text(file.read_text().replace('rename-command INCR ""', ""))
    shutil.rmtree(replica.folder / "appendonlydir", ignore_errors=True)
    for name in "dump.rdb", "redislock.complete":
        (replica.folder / name).unlink(missing_ok=True)
    assert replica.start()
    eventually("the link is up", lambda: replica.client.info()["master_link_status"] == "up")
    assert sales(replica) == (1, 1)
    eventually("it is mended", lambda: faults(site) == {})
    assert master.call("LOCK.ACQUIRE", "sale", "bob", LEASE_MS) is None


@pytest.mark.parametrize("position", [0, 1], ids=["master", "replica"])
def test_a_ping_period_that_a_failover_has_left(site: Site, position: int) -> None:
    server = use_three(site, *GOOD)[position]
    server.call("CONFIG", "SET", PERIOD, 1_000_000)
    server.call("CONFIG", "REWRITE")
    found = faults(site)["WARN ping-period"]
    assert found["server"] == f"127.0.0.1:{server.port}"
    assert "may have been killed" in found["text"]
    server.call(*found["fix"].split())
    found = faults(site)
    assert "WARN ping-period" not in found
    assert found["WARN saved"]["fix"].endswith(f"{PERIOD} 10"), "a restart would bring the value back"


@pytest.mark.parametrize(
    ("setting", "value", "warning"),
    [(PERIOD, 1_000_000, "WARN ping-period"), ("no-appendfsync-on-rewrite", "yes", "WARN appendfsync")],
)
def test_no_advice_saves_a_value_that_a_warning_rejects(site: Site, setting: str, value: object, warning: str) -> None:
    site.use(*GOOD).call("CONFIG", "SET", setting, value)
    assert list(faults(site)) == [warning]


def test_an_idle_replica_times_out_unless_the_period_is_below_its_timeout(site: Site) -> None:
    master = site.use(*GOOD, f"{PERIOD} 30")
    site.add_replica(*GOOD, f"{PERIOD} 1", "repl-timeout 4")
    eventually("the replica connects again", lambda: master.client.info()["sync_partial_ok"] > 0)
    found = eventually("it is found", lambda: faults(site).get("WARN ping-period", {}))
    assert "failover" not in found["text"]
    master.call(*found["fix"].split())
    assert "WARN ping-period" not in faults(site)


def test_a_period_that_equals_the_timeout(site: Site) -> None:
    site.use(*GOOD, f"{PERIOD} 59")
    assert faults(site) == {}
    site.use(*GOOD, f"{PERIOD} 60")
    mend(site, "WARN ping-period")


def test_a_timeout_that_no_period_is_below(site: Site) -> None:
    server = site.use(*GOOD, "repl-timeout 1")
    place, command = faults(site)["WARN ping-period"]["fix"].split(": ")
    assert place == "on each server of the group"
    server.call(*command.split())
    assert "WARN ping-period" not in faults(site)
