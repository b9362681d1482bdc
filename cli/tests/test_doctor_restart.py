"""`redis-lock doctor` shows forgotten holds, a wait and a missing lease file. Each of its fixes works."""

import re

import pytest
from crashes import block_lease_file, crash, crash_machine, evict_all, field, forget, lease_file
from doctor_report import CONFIRMED, GOOD, faults, follow_advice, mend, report
from previous_release import previous_module
from sales import LEASE_MS, is_free
from servers import eventually, free_port
from site_under_test import Site, url

WITHOUT_AOF = [*GOOD, "appendonly no"]
OPT_OUT = "redislock.allow-second-holder yes"


def test_a_server_with_only_the_module_is_told_of_no_second_holder(site: Site) -> None:
    server = site.use("save 3600 1")  # The server has snapshots by default.
    assert not re.search("second holder|two clients|frees (all|held)", str(report(site)))
    assert "WARN appendonly" not in faults(site)
    [passed] = [it for it in report(site) if it["check"] == "lease-file"]
    assert passed["level"] == "PASS"
    forget(server, k="alice")
    assert not is_free(server, "k")


@pytest.mark.parametrize("cause", ["crash", "eviction"])
@pytest.mark.parametrize("cure", ["release", "switch"])
def test_forgotten_holds(site: Site, cause: str, cure: str) -> None:
    server = site.use(*WITHOUT_AOF)
    server.call("LOCK.ACQUIRE", "k", "alice", LEASE_MS)
    (crash if cause == "crash" else evict_all)(server)
    found = faults(site)
    assert list(found) == ["WARN forgotten"]
    assert "1 forgotten hold;" in found["WARN forgotten"]["text"]
    assert not is_free(server, "k")
    fix = found["WARN forgotten"]["fix"]
    if cure == "release":
        [command] = re.findall(r"run (redis-lock .*?);", fix)
        site.shell(command.replace("KEY", "k").replace("OWNER", "alice"))
    else:
        follow_advice(server, fix)
    assert is_free(server, "k")
    assert faults(site) == {}


def test_a_lock_that_a_replica_takes_for_evicted_is_no_finding(site: Site) -> None:
    master = site.use(*GOOD)
    replica = site.add_replica(*GOOD, "maxmemory 1gb", "maxmemory-policy allkeys-lru")
    # The master's greeting replaces the replica's forgotten holds.
    eventually("the master has greeted the replica", lambda: field(master, "counted_replicas"))
    master.call("LOCK.ACQUIRE", "k", "alice", LEASE_MS)
    master.call("DEL", "k")
    eventually("the replica counts it", lambda: field(replica, "forgotten"))
    assert "WARN forgotten" not in faults(site)


@pytest.mark.parametrize("cause", ["machine", "damage"])
@pytest.mark.parametrize("setting", ["redislock.quarantine no", "redislock.quarantine yes"])
def test_the_wait_after_a_crash(site: Site, cause: str, setting: str) -> None:
    server = site.use(*WITHOUT_AOF, "redislock.max-ttl-ms 60000")
    server.call("LOCK.ACQUIRE", "k", "alice", 60_000)
    assert "a crash of the machine would now stop grants for 1m" in str(report(site))
    with (server.folder / "redis.conf").open("a") as file:
        print(setting, file=file)
    if cause == "damage":
        server.kill()
        lease_file(server).write_text("damaged")
    crash_machine(server)
    found = faults(site)
    assert found["FAIL grant"]["fix"] == "see the check quarantine"
    assert re.search(r"for up to \d.* \(cause: crash\)", found["WARN quarantine"]["text"])
    follow_advice(server, found["WARN quarantine"]["fix"])
    assert faults(site) == {}
    assert server.call("LOCK.ACQUIRE", "k", "bob", 1_000)


def test_a_long_quarantine_does_not_hide_the_wait_after_a_crash(site: Site) -> None:
    server = site.use(*WITHOUT_AOF)
    server.call("LOCK.ACQUIRE", "k", "alice", 60_000)
    crash_machine(server)
    server.call("CONFIG", "SET", "redislock.quarantine", "yes")
    found = faults(site)["FAIL quarantine"]
    assert "(cause: crash)" in found["text"]
    follow_advice(server, found["fix"])
    assert "FAIL grant" not in faults(site)


def test_the_wait_after_a_crash_ends_by_itself(site: Site) -> None:
    server = site.use(*WITHOUT_AOF)
    server.call("LOCK.ACQUIRE", "k", "alice", 5_000)
    crash_machine(server)
    eventually("the wait begins", lambda: "nothing is granted for" in (server.folder / "log").read_text())
    site.shell("redis-lock doctor --wait 1m")
    assert "WARN quarantine" not in faults(site)


@pytest.mark.parametrize("cause", ["start", "promotion"])
def test_the_wait_of_timed_quarantine(site: Site, cause: str) -> None:
    settings = [*WITHOUT_AOF, "redislock.quarantine yes", "redislock.max-ttl-ms 600000"]
    server = site.use(*settings)
    if cause == "promotion":
        server = site.add_replica(*settings)
        server.call("REPLICAOF", "NO", "ONE")
        site.url = url(server)
    found = faults(site)["WARN quarantine"]
    assert f"(cause: {cause})" in found["text"]
    follow_advice(server, found["fix"])
    site.shell("redis-lock doctor --wait 20s")


@pytest.mark.parametrize("cure", ["directory", "opt-out"])
def test_a_missing_lease_file(site: Site, cure: str) -> None:
    server = site.use(*WITHOUT_AOF)
    obstacle = block_lease_file(server)
    found = faults(site)
    assert list(found) == ["FAIL grant", "FAIL lease-file"]
    assert found["FAIL grant"]["fix"] == "see the check lease-file"
    advice, command = found["FAIL lease-file"]["fix"].split(": ")
    if cure == "directory":
        assert "writable dir" in advice
        obstacle.rmdir()
    else:
        server.call(*command.split())
    site.shell("redis-lock doctor --wait 20s")
    assert list(faults(site)) == ([] if cure == "directory" else ["WARN lease-file", "WARN saved"])


def test_a_server_that_loads_its_data_does_not_lack_its_lease_file(site: Site) -> None:
    server = site.use(*WITHOUT_AOF, "rdbcompression no", "loading-process-events-interval-bytes 1024")
    server.client.mset({str(key): "v" * 2_000 for key in range(1_200)})
    server.call("SAVE")
    server.kill()
    folder = str(server.folder)
    slow = ["--dir", folder, "--logfile", "log", "--key-load-delay", "50000"]
    site.start(server.find_program(), f"{folder}/redis.conf", *slow)
    eventually("it loads", lambda: "Loading RDB" in (server.folder / "log").read_text())
    found = faults(site)
    assert "LOADING" in found["FAIL writes"]["text"]
    assert "FAIL lease-file" not in found


def test_the_opt_out(site: Site) -> None:
    server = site.use(*WITHOUT_AOF, OPT_OUT, "redislock.quarantine yes")
    assert "two clients" in faults(site)["WARN lease-file"]["text"]
    assert "FAIL quarantine" not in faults(site), "that setting has no effect now"
    server.call("LOCK.ACQUIRE", "k", "alice", LEASE_MS)
    crash(server)
    assert is_free(server, "k")
    server.call("CONFIG", "SET", "redislock.quarantine", "no")
    server.call("CONFIG", "REWRITE")
    mend(site, "WARN lease-file")
    crash(server)
    assert server.call("LOCK.ACQUIRE", "k", "carol", LEASE_MS) is None


def test_the_opt_out_of_a_replica(site: Site) -> None:
    site.use(*GOOD)
    site.add_replica(*GOOD)
    assert "WARN lease-file" not in faults(site)
    replica = site.add_replica(*GOOD, OPT_OUT)
    assert faults(site)["WARN lease-file"]["server"] == f"127.0.0.1:{replica.port}"


def test_a_user_without_config_sees_the_same(site: Site) -> None:
    server = site.use(*WITHOUT_AOF, "user app on >pw ~* &* +@all -config")
    site.url = site.url.replace("//", "//app:pw@")
    server.call("LOCK.ACQUIRE", "k", "alice", 60_000)
    crash_machine(server)
    block_lease_file(server)
    assert {"FAIL lease-file", "WARN forgotten", "WARN quarantine"} < set(faults(site))
    server.call("CONFIG", "SET", *OPT_OUT.split())
    assert list(faults(site)) == ["WARN lease-file", "SKIP not checked"]


@pytest.mark.parametrize("setup", ["cluster", "confirmed"])
def test_where_an_eviction_can_give_a_second_holder(site: Site, setup: str) -> None:
    settings = ["cluster-enabled yes", f"cluster-port {free_port()}"] if setup == "cluster" else CONFIRMED
    server = site.use(*settings, "maxmemory 1gb", "maxmemory-policy allkeys-lru")
    if setup == "cluster":
        server.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    assert "second holder" in faults(site)["FAIL eviction"]["text"]


def test_servers_with_lease_files_can_share_a_directory(site: Site) -> None:
    settings = [*WITHOUT_AOF, "redislock.quarantine yes", "redislock.max-ttl-ms 60000"]
    master = site.use(*settings)
    site.add_replica(*settings, f"dir {master.folder}")
    assert "FAIL directory" not in faults(site)


def test_a_module_without_a_lease_file(site: Site) -> None:
    module = previous_module()
    server = site.use(*GOOD, f"loadmodule {module}", module=False)
    has_file = "redislock_lease_file" in server.client.info("redislock")
    assert list(faults(site)) == ([] if has_file else ["WARN lease-file"])
    server.call("LOCK.ACQUIRE", "k", "alice", LEASE_MS)
    for arguments in "list", "info k", "--json top", "release --owner 'a*'":
        assert site.shell(f"redis-lock {arguments}").stderr == ""
