"""The blocks of docs/REMOVE.md with a step that fails. test_remove.py follows the page when all steps succeed."""

import pytest
from pasting import HURRY, Terminal
from sales import SAFEST
from servers import Server, eventually, free_port
from site_under_test import Site
from test_remove import (
    CLUSTER_FAILOVER,
    EDIT,
    RETIRE,
    SENTINEL_FAILOVER,
    SLOW_SENTINEL,
    START,
    STOP,
    WAIT,
    for_sentinel,
)


def conf(server: Server) -> str:
    return (server.folder / "redis.conf").read_text()


@pytest.mark.parametrize("step", ["CONFIG SET", "tee -a"])
def test_a_retirement_that_fails_is_not_saved(site: Site, step: str) -> None:
    Terminal(site, site.server).paste(RETIRE, step).expect_stop_at(step)
    assert "retire" not in conf(site.server)


@pytest.mark.parametrize("failing", ["", "INFO"], ids=["not retired", "error"])
def test_the_wait_for_the_holders_ends_if_it_cannot_succeed(site: Site, failing: str) -> None:
    Terminal(site, site.server).paste(WAIT, failing).expect_stop_at("INFO")


@pytest.mark.parametrize("step", ["INFO", "BGREWRITEAOF", "CONFIG SET", "systemctl stop"])
def test_a_step_that_fails_stops_no_server(site: Site, step: str) -> None:
    server = site.use(*SAFEST)
    Terminal(site, server).paste(STOP, step).expect_stop_at(step)
    assert server.call("PING")


def test_a_terminal_without_the_password_stops_no_server(site: Site) -> None:
    site.server.demand_password("secret")
    outcome = Terminal(site, site.server).paste(STOP)
    outcome.expect_stop_at("INFO")
    assert "NOAUTH" in outcome.output
    assert site.server.call("PING")


def test_a_rewrite_that_fails_stops_no_server(site: Site) -> None:
    server = site.use(*SAFEST)
    # The server cannot give the new AOF its name.
    (server.folder / "appendonlydir/appendonly.aof.2.base.rdb").mkdir()
    outcome = Terminal(site, server).paste(STOP)
    assert outcome.status != 0
    assert server.client.info()["aof_last_bgrewrite_status"] == "err"


@pytest.mark.parametrize("fault", ["refused", "timed out"])
def test_a_failover_of_a_cluster_that_fails_ends_the_wait(site: Site, fault: str) -> None:
    buses = [free_port(), free_port()]
    master, replica = [site.add("cluster-enabled yes", f"cluster-port {bus}") for bus in buses]
    master.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    master.call("CLUSTER", "MEET", "127.0.0.1", replica.port, buses[1])
    eventually("the cluster works", lambda: all("state:ok" in it.call("CLUSTER", "INFO") for it in [master, replica]))
    replica.call("CLUSTER", "REPLICATE", master.call("CLUSTER", "MYID"))
    if fault == "refused":
        Terminal(site, master).paste(CLUSTER_FAILOVER).expect_stop_at("CLUSTER FAILOVER")
    else:
        master.freeze()
        Terminal(site, replica, HURRY).paste(CLUSTER_FAILOVER).expect_stop_at("ROLE")
    assert replica.call("ROLE")[0] == "slave"


def test_a_sentinel_that_refuses_the_delay_fails_the_block(site: Site) -> None:
    block = for_sentinel(SLOW_SENTINEL, site.use_sentinel(replicas=0))
    Terminal(site, site.server).paste(block, "SENTINEL SET").expect_stop_at("SENTINEL SET")


@pytest.mark.parametrize("fault", ["still runs", "no failover", "no login", "unknown group"])
def test_an_old_master_follows_nobody_without_a_new_master(site: Site, fault: str) -> None:
    sentinel = site.use_sentinel(replicas=0)
    if fault != "still runs":
        site.server.kill()
    if fault == "no login":
        sentinel.demand_password("secret")
    if fault == "unknown group":
        sentinel.call("SENTINEL", "REMOVE", "main")
    assert Terminal(site, site.server, HURRY).paste(for_sentinel(SENTINEL_FAILOVER, sentinel)).status != 0
    assert "replicaof" not in conf(site.server)


def test_a_server_that_keeps_the_module_keeps_its_file(site: Site) -> None:
    file = site.server.folder / "redislock.complete"
    file.touch()
    Terminal(site, site.server).paste(EDIT, "sed -i").expect_stop_at("sed -i")
    assert file.exists()


@pytest.mark.parametrize("step", ["systemctl start", "ROLE", "MODULE LIST"])
def test_a_start_that_fails_ends_the_wait(site: Site, step: str) -> None:
    site.server.kill()
    Terminal(site, site.server).paste(START, step).expect_stop_at(step)


def test_the_wait_allows_for_a_server_that_listens_late(site: Site) -> None:
    """A service can report its start before its server accepts connections. Here, the first pause starts the server."""
    site.server.kill()
    late_start = ["sudo() { :; }", "sleep() { systemctl start redis-server; }"]
    assert "redislock" in Terminal(site, site.server, *late_start).paste(START).expect_success()
