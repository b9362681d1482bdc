"""`redis-lock doctor` counts each replica, also a hidden one, but no backup tool."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from doctor_report import CONFIRMED, GOOD, faults, report, use_three
from servers import Server, eventually
from site_under_test import Site

HIDDEN = "replica-announced no"
# These tests have only one sentinel, and slow snapshots down.
USUAL = {"WARN quorum", "WARN full-sync"}


def watch(site: Site, replicas: int) -> Server:
    """Returns a sentinel that notices changes at once."""
    sentinel = site.add_sentinel(f"sentinel monitor main 127.0.0.1 {site.server.port} 1")
    sentinel.call("SENTINEL", "DEBUG", "info-period", 100)
    sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", 5000, "failover-timeout", 10_000)
    await_count(sentinel, replicas)
    site.url = f"redis+sentinel://127.0.0.1:{sentinel.port}/main"
    return sentinel


def await_count(sentinel: Server, replicas: int) -> None:
    eventually("it counts them", lambda: int(sentinel.call("SENTINEL", "MASTER", "main")["num-slaves"]) == replicas)


def await_promotion(site: Site, expected: str) -> None:
    def promotion() -> list[str]:
        return [f"{it['level']} {it['text']}" for it in report(site) if it["check"] == "promotion"]

    eventually(expected, lambda: promotion() == [expected])


@contextmanager
def backup(site: Site, server: Server) -> Iterator[None]:
    before = server.client.info()["connected_slaves"]
    server.call("CONFIG", "SET", "rdb-key-save-delay", 1_000_000)
    tool = site.start("redis-cli", "-p", str(server.port), "--rdb", "backup.rdb")
    try:
        eventually("the backup runs", lambda: server.client.info()["connected_slaves"] == before + 1)
        yield
        assert server.client.info()["connected_slaves"] == before + 1
    finally:
        tool.kill()
        eventually("the backup ends", lambda: not server.client.info()["rdb_bgsave_in_progress"])


@pytest.mark.parametrize("settings", [GOOD, CONFIRMED], ids=["default", "confirmed"])
def test_a_backup_is_no_replica(site: Site, settings: list[str]) -> None:
    # A server ends a snapshot for its disk as soon as the backup tool is gone.
    master, replica, _ = use_three(site, *settings, "repl-diskless-sync no")
    master.call("MSET", *range(200))
    sentinel = watch(site, replicas=2)

    def await_health() -> None:
        eventually("nothing is wrong", lambda: set(faults(site)) <= USUAL)

    await_health()
    with backup(site, master), backup(site, replica):
        await_count(sentinel, 3)
        await_health()
    await_health()
    await_promotion(site, "PASS can promote 2 of 2 replicas")


def test_a_hidden_replica_counts_while_it_can_be_promoted(site: Site) -> None:
    listed, hidden = site.add_replica(), site.add_replica(HIDDEN)
    sentinel = watch(site, replicas=2)
    eventually("it hides one", lambda: len(sentinel.call("SENTINEL", "REPLICAS", "main")) == 1)
    await_promotion(site, "PASS can promote 2 of 2 replicas")

    listed.call("CONFIG", "SET", *HIDDEN.split())
    eventually("it hides both", lambda: sentinel.call("SENTINEL", "REPLICAS", "main") == [])
    await_promotion(site, "PASS can promote 2 of 2 replicas")

    hidden.call("CONFIG", "SET", "replica-priority", 0)
    await_promotion(site, "WARN can promote 1 of 2 replicas")
    hidden.kill()
    await_promotion(site, "WARN can promote 1 of 2 replicas")
    listed.kill()
    await_promotion(site, "FAIL can promote 0 of 2 replicas")


def test_hidden_replicas_are_not_judged_without_the_masters_info(site: Site) -> None:
    site.add_replica(HIDDEN)
    site.server.call("ACL", "SETUSER", "app", "on", "nopass", "~*", "&*", "+@all", "-info")
    watch(site, replicas=1)
    site.url = site.url.replace("//", "//app@")
    await_promotion(site, "SKIP knows replicas with replica-announced no")
