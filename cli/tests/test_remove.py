"""Removes the module by the commands of docs/REMOVE.md while a client writes. KEYS=1000000 sets the amount of data."""

import os
from collections.abc import Callable

from load import writing
from pasting import Terminal, blocks
from servers import ROOT, Server, eventually, free_port
from setups import succeeds
from site_under_test import Site

KEYS = int(os.environ.get("KEYS", "20000"))
RETIRE, WAIT, CLUSTER_FAILOVER, SLOW_SENTINEL, STOP, SENTINEL_FAILOVER, EDIT, START = blocks("docs/REMOVE.md")
FILL = "for i = ARGV[1], ARGV[2] do redis.call('SET', '{b}' .. i, i, 'PXAT', 4e12 + i) end"
COUNT = """local n = 0
for i = ARGV[1], ARGV[2] do
  local key = '{b}' .. i
  if redis.call('GET', key) == tostring(i) and redis.call('PEXPIRETIME', key) == 4e12 + i then n = n + 1 end
end
return n"""


def on_all_keys(server: Server, script: str) -> int:
    parts = [(first, min(first + 10_000, KEYS) - 1) for first in range(0, KEYS, 10_000)]
    return sum(server.call("EVAL", script, 1, "{b}", *part) or 0 for part in parts)


def for_sentinel(block: str, sentinel: Server) -> str:
    return block.replace("26379", str(sentinel.port)).replace("mymaster", "main")


def type_in(site: Site, server: Server, *steps: str) -> str:
    """Pastes blocks of the page on this server's machine, and returns their output. Each must succeed."""
    return "".join(Terminal(site, server).paste(it).expect_success() for it in steps)


def master_of(servers: list[Server]) -> Server:
    def find() -> Server | None:
        masters = [server for server in servers if server.client.info()["role"] == "master"]
        return masters[0] if len(masters) == 1 else None

    master = eventually("one server is the master", find)
    assert master
    eventually("the replicas follow", lambda: str(master.client.info()).count("'online'") == len(servers) - 1)
    return master


def remove(
    site: Site, servers: list[Server], find_master: Callable[[], int], restart: Callable[[Server, list[str]], None]
) -> None:
    """Follows the page. `restart` takes the master through the given steps."""
    master = master_of(servers)
    on_all_keys(master, FILL)
    for server in servers:
        server.call("ACL", "SETUSER", "app", "on", "nopass", "+lock.acquire", "+get", "(+lock.info +lock.fence ~k)")
        server.call("CONFIG", "REWRITE")
    # Replicas confirm no grant while they catch up with the keys.
    eventually("a lock is granted", lambda: succeeds(master, "LOCK.ACQUIRE", "{b}renamed", "alice", 60000))
    assert master.call("RENAME", "{b}renamed", "{b}dead")
    assert master.call("LOCK.ACQUIRE", "{b}held", "alice", 60000)

    def restart_all(*steps: str) -> None:
        master = master_of(servers)
        for replica in set(servers) - {master}:
            type_in(site, replica, *steps)
        restart(master, list(steps))

    with writing(find_master) as written:
        for server in servers:
            type_in(site, server, RETIRE)
        assert master.call("LOCK.EXTEND", "{b}held", "alice", 500, "EXACT") == 1
        if "restart" in [type_in(site, server, WAIT).strip().split(":")[1] for server in servers]:
            restart_all(STOP, START)
        assert all("done" in type_in(site, server, WAIT) for server in servers)
        restart_all(STOP, EDIT, START)
        master, before = master_of(servers), len(written)
        eventually("the client writes again", lambda: len(written) > before)
    assert set(map(str, written)) <= master.call("SMEMBERS", "{b}written")
    assert on_all_keys(master, COUNT) == KEYS
    eventually("each has all keys, and no other", lambda: all(it.call("DBSIZE") == KEYS + 1 for it in servers))
    for server in servers:
        assert "redislock" not in str(server.call("MODULE", "LIST"))
        assert "+get" in str(server.call("ACL", "GETUSER", "app"))
        assert "CRITICAL" not in (server.folder / "log").read_text()


def test_one_server_without_persistence_loses_only_the_module(site: Site) -> None:
    server = site.server
    server.call("CONFIG", "SET", "redislock.stats-patterns", "seat:* order:*:pay")

    def restart(master: Server, steps: list[str]) -> None:
        type_in(site, master, *steps)

    remove(site, [server], lambda: server.port, restart)


def test_a_group_with_sentinel_confirmed_grants_and_another_module_loses_only_ours(site: Site) -> None:
    site.shell(f"cc -shared -fPIC -o other.so '{ROOT}/cli/tests/other_state.c'")
    settings = ["appendonly yes", "redislock.confirm-grants yes", f"loadmodule {site.folder}/other.so"]
    servers = [site.use(*settings), site.add_replica(*settings), site.add_replica(*settings)]
    sentinel = site.use_sentinel(2)
    servers[0].call("NUMBER.ADD")
    type_in(site, sentinel, for_sentinel(SLOW_SENTINEL, sentinel))

    def restart(master: Server, steps: list[str]) -> None:
        eventually("Sentinel sees both replicas", lambda: "down" not in flags() and "disconnected" not in flags())
        type_in(site, master, steps[0], for_sentinel(SENTINEL_FAILOVER, sentinel), *steps[1:])

    def flags() -> str:
        return str([it["flags"] for it in sentinel.call("SENTINEL", "REPLICAS", "main")])

    remove(site, servers, lambda: int(sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")[1]), restart)
    assert [server.call("NUMBER.GET") for server in servers] == [1, 1, 1]


def test_a_cluster_loses_only_the_module(site: Site) -> None:
    buses = [free_port(), free_port()]
    settings = ["cluster-enabled yes", "appendonly yes", "aof-use-rdb-preamble no"]
    first, second = servers = [site.add(*settings, f"cluster-port {bus}") for bus in buses]
    first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    first.call("CLUSTER", "MEET", "127.0.0.1", second.port, buses[1])
    eventually("the cluster works", lambda: all("state:ok" in it.call("CLUSTER", "INFO") for it in servers))
    second.call("CLUSTER", "REPLICATE", first.call("CLUSTER", "MYID"))

    def restart(master: Server, steps: list[str]) -> None:
        master_of(servers)
        type_in(site, second if master is first else first, CLUSTER_FAILOVER)
        type_in(site, master, *steps)

    def find_master() -> int:
        return int(first.call("CLUSTER", "SLOTS")[0][2][1])

    remove(site, servers, find_master, restart)


def test_the_rules_of_a_role_are_removed_too(site: Site) -> None:
    """Only Valkey 9.2 and newer have roles, so this test starts no server with the file."""
    file = site.server.folder / "redis.conf"
    file.write_text("role locker ~* +get +lock.acquire\n  USER app on +@redislock +set\n")
    type_in(site, site.server, EDIT)
    assert file.read_text().split() == ["role", "locker", "~*", "+get", "USER", "app", "on", "+set"]
