"""The blocks of docs/FAILOVER.md that change a role, a password or a setting by hand. Each step can fail."""

import pytest
from crashes import field
from failover_page import PageGroup
from pages import PASSWORD, script
from pasting import HURRY, Outcome, Terminal
from servers import eventually
from site_under_test import Site

HAND_OVER = script("FAILOVER TO")
PROMOTE = script("REPLICAOF NO ONE")
END_DOUBT = script("confirm-grants no")
END_STOP = script("allow-second-holder yes")
SENTINEL_PASSWORD = script("user default")


def paste(group: PageGroup, block: str, failing: str = "") -> Outcome:
    terminal = Terminal(group.site, group.servers[0], f"export REDISCLI_AUTH={PASSWORD}")
    return terminal.paste(group.localize(block), group.localize(failing))


def roles(group: PageGroup) -> list[str]:
    return [it.call("ROLE")[0] for it in group.servers if it.process.poll() is None]


def test_a_planned_failover_without_sentinel(site: Site) -> None:
    group = PageGroup(site)
    assert paste(group, HAND_OVER).expect_success().split() == ["OK", "master", *["OK"] * 4]
    group.expect_lock_on(group.servers[1])
    group.type_in(script("has_recovered"))


def test_a_planned_failover_that_is_refused_changes_no_role(site: Site) -> None:
    group = PageGroup(site)
    paste(group, HAND_OVER, "FAILOVER TO").expect_stop_at("FAILOVER TO")
    assert roles(group) == ["master", "slave", "slave"]
    assert group.servers[2].call("ROLE")[2] == group.servers[0].port


def test_a_planned_failover_that_times_out_ends_the_wait(site: Site) -> None:
    group = PageGroup(site)
    group.servers[1].freeze()
    group.servers[0].call("SET", "unconfirmed", 1)
    paste(group, f"{HURRY}\n{HAND_OVER.replace('TIMEOUT 10000', 'TIMEOUT 100')}").expect_stop_at("INFO")
    group.servers[1].thaw()
    group.expect_lock_on(group.servers[0])
    assert group.servers[2].call("ROLE")[2] == group.servers[0].port


def test_a_replica_that_hangs_in_a_planned_failover_ends_the_wait(site: Site) -> None:
    group = PageGroup(site)
    master, replica, _ = group.servers
    # The replica stays level, but its pause holds back the master's request to take over.
    master.call("CONFIG", "SET", "repl-ping-replica-period", 1000)
    master.call("CLIENT", "PAUSE", 600_000, "WRITE")

    def is_level() -> bool:
        _, offset, replicas = master.call("ROLE")
        return all(int(it[2]) == offset for it in replicas)

    eventually("the replicas are level", is_level)
    replica.freeze()
    master.call("CLIENT", "UNPAUSE")
    paste(group, f"{HURRY}\n{HAND_OVER}").expect_stop_at("INFO")
    assert master.client.info()["master_failover_state"] == "failover-in-progress"
    replica.kill()
    if master.client.info()["master_failover_state"] != "no-failover":
        master.call("FAILOVER", "ABORT")
    group.expect_lock_on(master)


def test_the_address_of_the_wrong_replica_leaves_a_master(site: Site) -> None:
    group = PageGroup(site)
    paste(group, HAND_OVER.replace("10.0.0.2", "10.0.0.3")).expect_stop_at("ROLE")
    assert roles(group) == ["slave", "slave", "master"]


@pytest.mark.parametrize("step", ["REPLICAOF", *(f"redis-{number} CONFIG REWRITE" for number in (1, 2, 3))])
def test_a_step_that_fails_after_a_planned_failover_is_reported(site: Site, step: str) -> None:
    group = PageGroup(site)
    paste(group, HAND_OVER, step).expect_stop_at(group.localize(step))
    group.expect_lock_on(group.servers[1])


def test_a_crash_without_sentinel(site: Site) -> None:
    group = PageGroup(site)
    group.servers[0].kill()
    paste(group, PROMOTE).expect_success()
    group.expect_lock_on(group.servers[1])


@pytest.mark.parametrize("step", ["NO ONE", "redis-3 REPLICAOF", "redis-2 CONFIG REWRITE", "redis-3 CONFIG REWRITE"])
def test_a_promotion_that_fails_can_be_repeated(site: Site, step: str) -> None:
    group = PageGroup(site)
    group.servers[0].kill()
    paste(group, PROMOTE, step).expect_stop_at(group.localize(step))
    paste(group, PROMOTE).expect_success()
    group.expect_lock_on(group.servers[1])


@pytest.mark.parametrize("step", ["", "confirm-grants no", "confirm-grants yes"])
def test_the_commands_that_end_a_doubt(site: Site, step: str) -> None:
    group = PageGroup(site)
    for server in group.servers:
        server.kill()
    master = group.servers[0]
    assert master.start()
    master.log_in(PASSWORD)
    assert master.client.info("redislock")["redislock_quarantine_left_ms"] > 0
    if step:
        paste(group, END_DOUBT, step).expect_stop_at(step)
    paste(group, END_DOUBT).expect_success()
    assert master.client.info("redislock")["redislock_quarantine_left_ms"] == 0
    assert master.client.config_get("redislock.confirm-grants") == {"redislock.confirm-grants": "yes"}


@pytest.mark.parametrize("step", ["", "allow-second-holder yes", "allow-second-holder no"])
def test_the_commands_that_end_a_stop(site: Site, step: str) -> None:
    replica = site.add_replica()
    site.server.kill()
    replica.call("REPLICAOF", "NO", "ONE")
    assert field(replica, "quarantine_cause") == "promotion"
    if step:
        Terminal(site, replica).paste(END_STOP, step).expect_stop_at(step)
    assert Terminal(site, replica).paste(END_STOP).expect_success().split() == ["OK", "OK"]
    assert (field(replica, "quarantine_cause"), field(replica, "lease_file")) == ("none", "on")


def test_the_password_of_a_sentinel_creates_no_file_in_a_wrong_folder(site: Site) -> None:
    assert Terminal(site, site.server).paste(SENTINEL_PASSWORD).status != 0
    assert not (site.server.folder / "sentinel.conf").exists()


def test_a_sentinel_keeps_its_password_if_the_disk_is_full(site: Site) -> None:
    sentinel = site.add_sentinel("requirepass old", password="old")
    sentinel.kill()
    block = SENTINEL_PASSWORD.replace("sentinel.conf", "redis.conf")
    assert Terminal(site, sentinel, "ulimit -f 0", "trap '' XFSZ").paste(block).status != 0
    assert sentinel.start()
    assert "NOAUTH" in site.shell(f"redis-cli -p {sentinel.port} PING").stdout
    sentinel.log_in("old")
    assert sentinel.call("PING")
