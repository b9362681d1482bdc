"""`redis-lock doctor` finds each fault on a server that has it, and its fix mends the fault."""

import json
import struct
from typing import Any

import pytest
from servers import MODULE, ROOT, eventually, free_port
from site_under_test import Site, url

GOOD = ["appendonly yes", "tcp-keepalive 10", "maxclients 500", "redislock.max-waiters 400"]
CONFIRMED = [*GOOD, "appendonly no", "redislock.confirm-grants yes", "repl-diskless-sync-delay 0"]


def faults(site: Site, key: str = "") -> dict[str, Any]:
    *lines, status = site.shell(f"redis-lock doctor --json {key}; echo $?").stdout.splitlines()
    found = {f"{it['level']} {it['check']}": it for it in map(json.loads, lines) if it["level"] != "PASS"}
    assert int(status) == any(name.startswith("FAIL") for name in found)
    return found


def mend(site: Site, fault: str) -> None:
    found = faults(site)
    assert list(found) == [fault]
    site.server.call(*found[fault]["fix"].split())
    assert faults(site) == {}


@pytest.mark.parametrize(
    ("settings", "fault"),
    [
        ("appendonly no", "WARN appendonly"),
        ("appendfsync no", "WARN appendfsync"),
        ("save 3600 1", "WARN snapshots"),
        ("maxmemory-policy allkeys-lru", "WARN eviction"),
        ("maxmemory-policy allkeys-lru\nmaxmemory 1gb", "FAIL eviction"),
        ("min-replicas-to-write 1", "FAIL failover"),
        ("tcp-keepalive 300", "WARN tcp-keepalive"),
        ("timeout 60", "WARN timeout"),
        ("maxclients 100", "WARN maxclients"),
        ("user default on nopass ~* &* +@all -lock.extend", "FAIL acl"),
        ("user default on nopass ~other &* +@all", "FAIL acl"),
        ("user default on nopass ~* resetchannels +@all", "WARN acl"),
        ("user default on nopass ~* &* +@all -client|tracking", "WARN acl"),
    ],
)
def test_a_setting(site: Site, settings: str, fault: str) -> None:
    site.use(*GOOD, settings)
    mend(site, fault)
    assert site.server.client.info()["rdb_changes_since_last_save"] == 0


def test_sentinel_needs_role(site: Site) -> None:
    site.use(*GOOD, "user default on nopass ~* &* +@all -role")
    site.use_sentinel(replicas=0)
    mend(site, "FAIL acl")


def test_many_waiters(site: Site) -> None:
    site.use(*GOOD, "redislock.max-waiters 1").call("LOCK.ACQUIRE", "k", "other", 600_000)
    site.start("redis-lock", "run", "k", "--", "true")
    eventually("it waits", lambda: site.server.waiters("k"))
    mend(site, "WARN maxclients")


def test_quarantine(site: Site) -> None:
    site.use(*GOOD, "redislock.quarantine yes")
    site.server.call(*faults(site)["FAIL quarantine"]["fix"].split())
    assert "(cause: start)" in faults(site)["WARN quarantine"]["text"]


def test_a_user_without_info_and_config(site: Site) -> None:
    site.use(*GOOD, "user app on >pw ~seat:* &* +@all -@dangerous")
    site.url = site.url.replace("//", "//app:pw@")
    assert list(faults(site, "seat:1")) == ["WARN not checked"]


def test_a_missing_module_and_another_version(site: Site) -> None:
    site.shell(f"cc -shared -fPIC -o other.so {ROOT}/cli/tests/other_version.c")
    site.use(f"loadmodule {site.folder}/other.so", module=False)
    bare, _ = site.add_replica(module=False), site.add_replica()
    found = faults(site)
    assert found["FAIL module"]["server"] == f"127.0.0.1:{bare.port}"
    assert "has 0.1.0" in found["WARN module"]["text"]
    bare.freeze()
    assert "FAIL connection" in faults(site)


def test_confirmed_grants_need_two_replicas_with_the_same_settings(site: Site) -> None:
    servers = [site.use(*CONFIRMED)]
    for replicas in 0, 1:
        assert f"the master has {replicas}" in faults(site)["FAIL failover"]["text"]
        assert "(cause: doubt)" in faults(site)["WARN quarantine"]["text"]
        servers.append(site.add_replica(*CONFIRMED))
    eventually("three new servers need no further step", lambda: faults(site) == {})
    site.server.call("CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", 5)
    mend(site, "WARN failover")
    for server in servers:
        server.call("CONFIG", "SET", "redislock.confirm-grants", "no")
    fix = faults(site)["WARN failover"]["fix"].split()
    servers[0].call(*fix)
    assert "but yes on the master" in faults(site)["FAIL failover"]["text"]
    for server in servers:
        server.call(*fix)
    eventually("nothing is wrong", lambda: faults(site) == {})
    site.add_replica(*CONFIRMED)
    assert "the master has 3" in faults(site)["FAIL failover"]["text"]


@pytest.mark.parametrize(
    ("settings", "reason", "fix"),
    [
        ("rename-command MIGRATE other", "MIGRATE has been renamed", "remove that rename-command"),
        ("rename-command CONFIG other", "CONFIG has been renamed", "remove that rename-command"),
        ("cluster-enabled yes", "cluster-allow-replica-migration is yes", "CONFIG SET cluster-allow-replica-migration"),
    ],
)
def test_a_server_that_cannot_keep_the_promise(site: Site, settings: str, reason: str, fix: str) -> None:
    server = site.use(*CONFIRMED, settings, f"cluster-port {free_port()}")
    if "cluster" in settings:
        server.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    eventually(reason, lambda: server.client.info("redislock")["redislock_one_holder"] == reason)
    found = faults(site)["FAIL failover"]
    assert found["text"].endswith(reason)
    assert found["fix"].startswith(fix)


def test_a_replica_that_cannot_answer(site: Site) -> None:
    master = site.use(*CONFIRMED)
    site.add_replica(*CONFIRMED)
    # Only the connection of the replication stays open. The master asks again when it gets a replica.
    port = free_port()
    master.call("CONFIG", "SET", "port", port)
    master.call("CLIENT", "KILL", "TYPE", "normal")
    master.port = port
    site.url = url(master)
    site.add_replica(*CONFIRMED)
    eventually("doctor names it", lambda: "second connection" in faults(site).get("FAIL failover", {}).get("fix", ""))


def test_independent_servers_need_quarantine(site: Site) -> None:
    site.url = url(site.add(*GOOD), scheme="redis+majority")
    assert "redislock.quarantine yes" in faults(site)["FAIL failover"]["fix"]


@pytest.mark.parametrize("source", ["include", "option"])
def test_a_second_loadmodule_line(site: Site, source: str) -> None:
    (site.folder / "more.conf").write_text(f"loadmodule {MODULE}\n" * (source == "include"))
    server = site.use(f"include {site.folder}/*.conf", module=False)
    if source == "option":
        server.kill()
        assert server.start("--loadmodule", MODULE)
    assert "can add a second line" in faults(site)["WARN loadmodule"]["text"]
    server.call("CONFIG", "REWRITE")
    assert "fails" in faults(site)["FAIL loadmodule" if source == "include" else "WARN loadmodule"]["text"]
    server.kill()
    assert not server.start(*["--loadmodule", MODULE] * (source == "option"))


def test_config_rewrite_alone_is_no_fault(site: Site) -> None:
    site.use(*GOOD).call("CONFIG", "REWRITE")
    assert faults(site) == {}
    assert site.shell("redis-lock doctor").stdout.count("  PASS  ") == 13


def test_a_wrong_clock(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.shell(f"cc -shared -fPIC -o clock.so {ROOT}/tests/faults/wall_clock.c")
    (site.folder / "offset").write_bytes(struct.pack("q", -60))
    with monkeypatch.context() as patch:
        patch.setenv("LD_PRELOAD", str(site.folder / "clock.so"))
        patch.setenv("WALL_CLOCK", str(site.folder / "offset"))
        late = site.add_replica()
    assert faults(site)["WARN clock"]["server"] == f"127.0.0.1:{late.port}"
