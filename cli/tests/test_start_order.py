"""What a stop of all servers does to commits, and the order that docs/FAILOVER.md gives for a stop and a start."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis
from sales import LEASE_MS, restart, sales, sell
from servers import MODULE, PATIENCE_S, Server, eventually
from setups import Cluster, has_recovered, is_master, succeeds
from site_under_test import Site, choose_server
from watched_group import CONFIRMED, Group

SALE = (2, "INCR", "sold", 3, "RPUSH", "winners", "somebody")


class Shards(Cluster):
    """A cluster with AOFs. The master of the key `k` has two replicas. Alice holds `k`, and has committed `{k}sold`."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, MODULE, cleanup)
        self.replicas = [self.add_replica() for _ in range(2)]
        eventually("a grant", lambda: succeeds(self.server, "LOCK.ACQUIRE", "k", "alice", LEASE_MS))
        self.token = self.server.call("LOCK.FENCE", "k")
        commit = ("LOCK.COMMIT", "k", self.token, "REPLICAS", 2, 3, "SET", "{k}sold", 1)
        eventually("both replicas have a commit", lambda: succeeds(self.server, *commit))
        eventually("all nodes know the replicas", lambda: all(map(knows_two_replicas, self.data_servers())))
        eventually("the group has recovered", lambda: all(map(has_recovered, [self.server, *self.replicas])))

    def start(self, *settings: str, sentinel: bool = False) -> Server:
        more = [CONFIRMED, "appendonly yes", "cluster-allow-replica-migration no", "cluster-node-timeout 5000"]
        return super().start(*settings, *more, sentinel=sentinel)


def knows_two_replicas(node: Server) -> bool:
    return str(node.call("CLUSTER", "NODES")).count("slave ") == 2


def stop(*servers: Server) -> None:
    for server in servers:
        server.stop()


@contextmanager
def cut_off(replica: Server) -> Iterator[None]:
    login = replica.client.config_get("masterauth")["masterauth"]
    replica.call("CONFIG", "SET", "masterauth", "wrong")
    replica.call("CLIENT", "KILL", "TYPE", "master")
    yield
    replica.call("CONFIG", "SET", "masterauth", login)


def offset(replica: Server) -> int:
    return int(replica.client.info("replication")["slave_repl_offset"])


def stop_one_replica_early(site: Site) -> Group:
    """Stops all servers. The first replica has one of two commits, and only that one has `REPLICAS 2`."""
    group = Group(site, "appendonly yes")
    behind, ahead = group.replicas
    token = group.old.call("LOCK.FENCE", "held")
    sell(group.old)
    eventually(
        "both confirm", lambda: succeeds(group.old, "LOCK.COMMIT", "held", token, "REPLICAS", 2, 2, "GET", "sold")
    )
    stop(group.sentinel, behind)
    with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
        group.old.call("LOCK.COMMIT", "held", token, "REPLICAS", 2, *SALE)
    sell(group.old)
    stop(group.old, ahead)
    return group


def start_sentinel(group: Group) -> None:
    assert group.sentinel.start()
    group.sentinel.call("SENTINEL", "DEBUG", "tilt-period", 100)  # A stall of the machine would stop it for 30 s.
    group.sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", 2000)


@pytest.mark.parametrize("program", [None, "redis-8.8", "valkey-9"])
def test_a_master_that_starts_late_can_lose_the_commits_that_only_one_replica_has(
    site: Site, monkeypatch: pytest.MonkeyPatch, program: str | None
) -> None:
    if program:
        choose_server(monkeypatch, program)
    group = stop_one_replica_early(site)
    behind, ahead = group.replicas
    assert all(replica.start() for replica in group.replicas)
    assert (sales(behind), sales(ahead)) == ((1, 1), (2, 2))
    assert offset(behind) == offset(ahead)

    def has_bad_luck() -> bool:
        """Between equal offsets, Sentinel chooses the smaller run ID. Each start draws a new one."""
        restart(behind, ahead)
        return str(behind.client.info()["run_id"]) < str(ahead.client.info()["run_id"])

    assert any(has_bad_luck() for _ in range(40))
    start_sentinel(group)
    assert group.await_promotion() is behind
    assert group.old.start()
    eventually("the old master loses its commit", lambda: not is_master(group.old) and group.is_whole())
    eventually("the commit with REPLICAS 2 stays", lambda: [sales(it) for it in group.servers] == [(1, 1)] * 3)


def test_a_start_of_the_servers_before_the_sentinels_keeps_all_commits(site: Site) -> None:
    group = stop_one_replica_early(site)
    assert all(server.start() for server in [group.old, *group.replicas])
    eventually("the group has recovered", lambda: all(map(has_recovered, group.servers)))
    start_sentinel(group)
    assert [sales(it) for it in group.servers] == [(2, 2)] * 3
    eventually("Alice holds on", lambda: succeeds(group.master, "LOCK.EXTEND", "held", "alice", LEASE_MS))


def test_a_master_that_stops_first_gives_all_commits_to_a_slow_replica(site: Site) -> None:
    group = Group(site, "appendonly yes")
    slow = group.replicas[0]
    stop(group.sentinel)
    slow.await_aof()
    # A grant behind the large value could be confirmed too late.
    eventually("a grant", lambda: succeeds(group.old, "LOCK.ACQUIRE", "sale", "alice", LEASE_MS))
    slow.freeze()
    # The commit stays in the master's memory, behind a value that no socket has room for.
    group.old.call("SET", "large", "x" * 30_000_000)
    group.old.call("LOCK.COMMIT", "sale", group.old.call("LOCK.FENCE", "sale"), "REPLICAS", 0, *SALE)
    group.old.process.terminate()
    eventually("the master waits", lambda: "Waiting for replicas" in (group.old.folder / "log").read_text())
    slow.thaw()
    assert group.old.process.wait(PATIENCE_S) == 0
    stop(*group.replicas)
    assert all(replica.start() for replica in group.replicas)
    assert [sales(it) for it in group.replicas] == [(1, 1)] * 2


def test_a_cluster_promotes_the_replica_that_has_not_restarted_even_if_it_lacks_a_commit(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        shards = Shards(tmp_path, cleanup)
        behind, ahead = shards.replicas
        with cut_off(behind):
            commit = ("LOCK.COMMIT", "k", shards.token, 3, "SET", "{k}sold", 2)
            eventually("one replica has a commit", lambda: succeeds(shards.server, *commit))
            shards.server.kill()
        stop(ahead)
        assert ahead.start()
        eventually("the other one takes over", lambda: succeeds(behind, "GET", "{k}sold") and is_master(behind))
        assert behind.call("GET", "{k}sold") == "1"


def test_the_restarted_replicas_of_a_cluster_wait_for_their_master(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        shards = Shards(tmp_path, cleanup)
        stop(*shards.replicas, shards.server)
        assert all(replica.start() for replica in shards.replicas)
        logs = [replica.folder / "log" for replica in shards.replicas]
        refusal = "unable to failover: Disconnected from"
        eventually("both refuse to take over", lambda: all(refusal in log.read_text() for log in logs))
        assert not any(map(is_master, shards.replicas))
        assert shards.server.start()
        # A replica may still take over, once it has copied the master's data.
        group = [shards.server, *shards.replicas]
        commit = ("LOCK.COMMIT", "k", shards.token, 2, "GET", "{k}sold")
        eventually("Alice holds on", lambda: any(succeeds(it, *commit) for it in group))
        eventually("all have her lock and her commit", lambda: [it.call("DBSIZE") for it in group] == [2] * 3)
