"""`redis-lock doctor` passes no server whose last snapshot, rewrite or write has failed. Its fixes end the finding."""

import resource
from contextlib import suppress

import pytest
import redis
from containers import wrapper
from doctor_report import GOOD, faults, use_confirmed
from servers import Server, eventually
from site_under_test import Site

SNAPSHOTS = ["save 3600 1", "stop-writes-on-bgsave-error no"]
CHILDREN = ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"]


def finish(server: Server, command: str) -> None:
    server.call(*command.split())
    eventually("the child has ended", lambda: not any(map(server.client.info().get, CHILDREN)))


def limit_files(server: Server, size: int = resource.RLIM_INFINITY) -> None:
    resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


def fail(server: Server, command: str) -> None:
    limit_files(server, 0)
    with suppress(redis.ResponseError):  # A rewrite can fail before it has a child.
        finish(server, command)
    limit_files(server)


@pytest.fixture(autouse=True)
def survive_the_limit(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REDIS_SERVER", wrapper(site.folder / "server", "trap '' XFSZ; exec"))


@pytest.mark.parametrize(
    ("settings", "command", "fault"),
    [
        (SNAPSHOTS, "BGSAVE", "WARN snapshots"),
        ([], "BGSAVE", "SKIP snapshots"),
        ([], "BGREWRITEAOF", "WARN appendonly"),
    ],
)
def test_a_child_that_has_failed(site: Site, settings: list[str], command: str, fault: str) -> None:
    server = site.use(*GOOD, *settings)
    fail(server, command)
    found = faults(site)
    assert list(found) == [fault]
    assert f"run {command}" in found[fault]["fix"]
    finish(server, command)
    assert faults(site) == {}


def test_a_failed_snapshot_hides_no_other_warning(site: Site) -> None:
    fail(site.use(*GOOD, "save 3600 1"), "BGSAVE")
    fix = faults(site)["WARN snapshots"]["fix"]
    assert "run BGSAVE" in fix
    assert "stop-writes-on-bgsave-error no" in fix


def test_failures_are_found_without_config(site: Site) -> None:
    server = site.use(*GOOD, "rename-command CONFIG other")
    fail(server, "BGSAVE")
    fail(server, "BGREWRITEAOF")
    assert {"WARN snapshots", "WARN appendonly"} < set(faults(site))


def test_a_first_aof_that_fails(site: Site) -> None:
    server = site.use(*GOOD, "appendonly no")
    limit_files(server, 0)
    server.call("CONFIG", "SET", "appendonly", "yes")
    eventually("it has failed", lambda: server.client.info()["aof_last_bgrewrite_status"] == "err")
    text = faults(site)["WARN appendonly"]["text"]
    assert "has failed" in text
    assert "loses the keys" in text


def test_a_failed_rewrite_is_no_warning_if_the_server_needs_no_aof(site: Site) -> None:
    master = use_confirmed(site)[0]
    fail(master, "BGREWRITEAOF")
    found = faults(site)
    assert list(found) == ["SKIP appendonly"]
    assert "run CONFIG SET appendonly yes" in found["SKIP appendonly"]["fix"]
    finish(master, "CONFIG SET appendonly yes")
    assert list(faults(site)) == ["WARN saved"]


def test_a_replica_that_cannot_write_its_aof(site: Site) -> None:
    master = site.use(*GOOD)
    replica = site.add_replica(*GOOD)
    eventually("the replica has its AOF", lambda: faults(site).get("WARN appendonly") is None)
    finish(replica, "PING")
    limit_files(replica, 0)
    master.call("SET", "k", "v")
    eventually("it has failed", lambda: replica.client.info()["aof_last_write_status"] == "err")
    # A further write, such as the lock of doctor, would end this replica.
    master.call("ACL", "SETUSER", "default", "resetkeys")
    assert faults(site)["WARN appendonly"]["server"] == f"127.0.0.1:{replica.port}"
    limit_files(replica)
    eventually("the warning ends", lambda: "WARN appendonly" not in faults(site))


@pytest.mark.parametrize(
    ("start", "stop"), [("BGSAVE", "FLUSHALL"), ("BGREWRITEAOF", "CONFIG SET appendonly no")], ids=["rdb", "aof"]
)
def test_a_child_that_the_server_has_stopped_is_no_failure(site: Site, start: str, stop: str) -> None:
    server = site.use(*GOOD, "rdb-key-save-delay 20000000")
    server.call("SET", "k", "v")
    server.call(start)
    finish(server, stop)
    info = server.client.info()
    assert (info["rdb_last_bgsave_status"], info["aof_last_bgrewrite_status"]) == ("ok", "ok")
    assert "SKIP snapshots" not in faults(site)


def test_a_diskless_synchronization_that_breaks_is_no_failure(site: Site) -> None:
    master = site.use(*GOOD, *SNAPSHOTS, "repl-diskless-sync yes", "rdbcompression no", "rdb-key-save-delay 100000")
    master.client.mset({str(key): "v" * 20_000 for key in range(200)})
    replica = site.add(f"replicaof 127.0.0.1 {master.port}")
    eventually("the master sends", lambda: master.client.info()["rdb_bgsave_in_progress"])
    replica.kill()
    finish(master, "CLIENT KILL TYPE replica")
    assert faults(site) == {}
