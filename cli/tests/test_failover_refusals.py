"""`redis-lock failover` names what stands in its way, before it changes anything."""

import re

import pytest
from servers import Server, eventually, free_port
from setups import has_recovered
from site_under_test import Site, choose_server, url
from watched_group import LEASE_MS, Group, await_rounds, calls, production

CHANGES = ["client|pause", "client|kill", "config|set", "config|rewrite", "replicaof", "slaveof"]


def refusal(group: Group, status: int, options: str = "") -> str:
    """Returns the error, and checks that no server has got a command that changes it."""

    def changes(server: Server) -> list[int]:
        return [calls(server, command) for command in CHANGES]

    before = list(map(changes, group.servers))
    done = group.site.shell(f"redis-lock failover {options}", status)
    assert list(map(changes, group.servers)) == before
    assert not any("+try-failover" in (it.folder / "log").read_text() for it in group.sentinels)
    assert done.stdout == ""
    assert done.stderr.endswith("; nothing has changed\n")
    return done.stderr


def name(server: Server) -> str:
    return f"127.0.0.1:{server.port}"


def test_each_permission_is_checked_first(site: Site) -> None:
    group = Group(site)
    site.url = site.url.replace("://", "://operator:secret@")
    of_all = ["info", "multi", "discard", "replicaof", "client|list", "config|get", "config|rewrite"]
    of_master = [*of_all, "client|pause", "client|unpause", "client|kill", "client|setname", "config|set"]
    rules = "on", ">secret", "~*", "+@all"
    for server in group.servers:
        server.call("ACL", "SETUSER", "operator", *rules)
    for server, commands in (group.old, of_master), (group.replicas[1], [*of_all, "set"]):
        for command in commands:
            server.call("ACL", "SETUSER", "operator", f"-{command}")
            error = refusal(group, 69)
            assert f"{name(server)}: NOPERM" in error
            assert f"'{command}'" in error
            server.call("ACL", "SETUSER", "operator", *rules)


@pytest.mark.parametrize("command", ["sentinel|failover", "sentinel|reset"])
def test_the_sentinel_forbids_a_command(site: Site, command: str) -> None:
    group = Group(site)
    group.sentinel.call("ACL", "SETUSER", "default", f"-{command}")
    assert f"'{command}'" in refusal(group, 69)


def test_a_command_is_renamed(site: Site) -> None:
    group = Group(site)
    group.replicas[0].kill()
    group.replicas[0] = site.add_replica("redislock.confirm-grants yes", 'rename-command DISCARD ""')
    assert "unknown command 'DISCARD'" in refusal(group, 69)


def test_the_sentinels_user_may_not_promote(site: Site) -> None:
    group = Group(site, "user watcher on >secret ~* &* +@all -slaveof -replicaof")
    group.sentinel.call("SENTINEL", "SET", "main", "auth-user", "watcher", "auth-pass", "secret")
    group.replicas[0].call("CLIENT", "KILL", "USER", "default", "TYPE", "normal")
    eventually("it logs in", lambda: any(it["user"] == "watcher" for it in group.replicas[0].client.client_list()))
    assert "forbids SLAVEOF to the sentinels' user 'watcher'" in refusal(group, 1)


def test_the_master_could_not_log_in_as_a_replica(site: Site) -> None:
    group = Group(site)
    for server in group.servers:
        server.demand_password("secret")
    for replica in group.replicas:
        replica.call("CONFIG", "SET", "masterauth", "secret")
    site.url = site.url.replace("://", "://:secret@")
    error = refusal(group, 1)
    assert f"would refuse {name(group.old)} as its replica" in error
    assert "secret" not in error


@pytest.mark.parametrize("obstacle", ["tls-replication no", "tls-auth-clients no", "tls-auth-clients-user off"])
def test_the_master_has_no_password_and_its_certificate_would_not_count(
    site: Site, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    choose_server(monkeypatch, "valkey-9")
    with production(site) as setup:
        for server in setup.data_servers():
            server.call("CONFIG", "SET", "tls-auth-clients", "optional", "tls-auth-clients-user", "CN")
        setup.server.call("CONFIG", "SET", "masteruser", "", "masterauth", "")
        hindered = setup.server if obstacle == "tls-replication no" else setup.replicas[0]
        hindered.call("CONFIG", "SET", *obstacle.split())
        program = setup.start_failover()
        site.running.append(program)
        error = program.read()
        assert program.wait() == 1
        assert "would refuse" in error
        assert "nothing has changed" in error


def test_the_master_has_a_password_that_the_replicas_do_not_expect(site: Site) -> None:
    group = Group(site)
    group.old.call("CONFIG", "SET", "masterauth", "secret")
    assert f"would refuse {name(group.old)} as its replica" in refusal(group, 1)


def test_a_replica_forbids_replication(site: Site) -> None:
    group = Group(site)
    group.replicas[0].call("ACL", "SETUSER", "default", "-psync")
    assert f"{name(group.replicas[0])} would refuse" in refusal(group, 1)


def test_a_replica_would_be_a_full_master(site: Site) -> None:
    group = Group(site)
    group.replicas[0].call("CONFIG", "SET", "maxmemory", 1)
    assert f"{name(group.replicas[0])} is above its maxmemory" in refusal(group, 1)


def test_a_sentinel_could_promote_a_full_replica_by_its_former_priority(site: Site) -> None:
    group = Group(site, module=False)
    group.sentinel.call("SENTINEL", "DEBUG", "info-period", 600_000)
    group.replicas[0].call("CONFIG", "SET", "replica-priority", 0, "maxmemory", 1)
    assert f"{name(group.replicas[0])} is above its maxmemory" in refusal(group, 1)


def test_hidden_replicas_must_be_connected(site: Site) -> None:
    group = Group(site, module=False)
    group.sentinel.call("SENTINEL", "DEBUG", "info-period", 1000)
    for replica in group.replicas:
        replica.call("CONFIG", "SET", "replica-announced", "no")
    eventually("the sentinel hides both", lambda: not group.sentinel.call("SENTINEL", "REPLICAS", "main"))
    group.replicas[0].call("REPLICAOF", "127.0.0.1", free_port())
    assert "replica-announced no" in refusal(group, 1)
    group.replicas[0].call("REPLICAOF", "127.0.0.1", group.old.port)
    site.shell("redis-lock failover")
    group.expect_new_master()


def test_no_replica_may_be_promoted(site: Site) -> None:
    assert "replica-priority above 0" in refusal(Group(site, "replica-priority 0"), 1)


def test_the_master_has_no_replica(site: Site) -> None:
    group = Group(site)
    for replica in group.replicas:
        replica.kill()
    assert f"{name(group.old)} has no replica" in refusal(group, 1)


def test_the_master_is_down(site: Site) -> None:
    group = Group(site)
    group.old.kill()
    assert name(group.old) in refusal(group, 69)


def test_a_replica_follows_another_server(site: Site) -> None:
    group = Group(site)
    group.replicas[0].call("REPLICAOF", "127.0.0.1", free_port())
    assert f"{name(group.replicas[0])} is no connected replica" in refusal(group, 1)


def test_a_sentinel_watches_another_master(site: Site) -> None:
    group = Group(site)
    stranger = site.add_sentinel(f"sentinel monitor main 127.0.0.1 {site.add().port} 1")
    site.url = url(group.sentinel, stranger, scheme="redis+sentinel") + "/main"
    assert f"the sentinel {name(stranger)} names" in refusal(group, 1)


def test_it_waits_for_a_sentinel_that_takes_a_replica_for_a_second_master(site: Site) -> None:
    """That sentinel would demote the replica just after its promotion."""
    group = Group(site, module=False)
    replica = group.replicas[0]
    group.sentinel.call("SENTINEL", "DEBUG", "info-period", 100, "publish-period", 600_000)
    replica.call("REPLICAOF", "NO", "ONE")
    eventually(
        "it sees that", lambda: "'role-reported': 'master'" in str(group.sentinel.call("SENTINEL", "REPLICAS", "main"))
    )
    group.sentinel.call("SENTINEL", "DEBUG", "info-period", 600_000)
    replica.call("REPLICAOF", "127.0.0.1", group.old.port)
    eventually("it follows again", lambda: has_recovered(replica))
    program = group.start_failover()
    await_rounds(group.old, "discard")
    assert calls(group.old, "client|pause") == 0
    group.sentinel.call("SENTINEL", "DEBUG", "info-period", 1000)
    assert program.wait() == 0


def test_the_sentinel_would_never_demote_a_paused_master(site: Site) -> None:
    group = Group(site, module=False)
    for ms in 5001, 14_999:
        group.suspect_after(ms)
        error = refusal(group, 1)
        assert f"the sentinel {name(group.sentinel)} has down-after-milliseconds {ms}" in error
    [cure] = re.findall("run (SENTINEL .*) on each sentinel", error)
    group.sentinel.call(*cure.split())
    site.shell("redis-lock failover")


def test_from_names_no_server_of_the_group(site: Site) -> None:
    group = Group(site)
    stranger = site.use()
    its_replica = site.add_replica()
    site.url = url(group.sentinel, scheme="redis+sentinel") + "/main"
    for server in stranger, its_replica:
        assert f"{name(server)} is neither the master" in refusal(group, 1, f"--from {name(server)}")
    stranger.kill()
    assert name(stranger) in refusal(group, 69, f"--from {name(stranger)}")


@pytest.mark.parametrize("cause", ["gap", "notes"])
def test_a_server_has_not_recovered(site: Site, cause: str) -> None:
    """A paused master cannot tell a replica that it knows all locks."""
    group = Group(site)
    replica = group.replicas[0]
    group.old.call("CLIENT", "PAUSE", LEASE_MS, "WRITE")
    if cause == "gap":
        replica.kill()
        assert replica.start()
    else:
        replica.call("REPLICAOF", "NO", "ONE")
        replica.call("SET", "own", 1)
        replica.call("REPLICAOF", "127.0.0.1", group.old.port)
    eventually("it follows", lambda: replica.client.info()["master_link_status"] == "up")
    error = refusal(group, 1)
    assert name(replica) in error
    assert cause in error

    # The program waits for an obstacle that ends soon.
    program = group.start_failover()
    await_rounds(group.old, "discard")
    assert not has_recovered(replica)
    group.old.call("CLIENT", "UNPAUSE")
    assert program.wait() == 0
    group.expect_new_master()
