"""What every example promises: one holder, and a clear error."""

import signal
import threading
from collections.abc import Callable

import pytest
from proxy import Rewrite
from scene import LOSS_TIMEOUT_S, SHORT_S, Holder, Settings, ask, holders, share_locks
from servers import PATIENCE_S, Server, eventually
from site_under_test import Site

pytestmark = pytest.mark.parametrize("holder", holders("php", "symfony", "laravel", "ruby"), ids=str)


def test_it_waits_works_and_releases(site: Site, holder: Holder) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    alice = holder.start(site, site.server.port, Settings(wait=20))
    alice.send("lock k")
    eventually("she waits", lambda: site.server.waiters("k"))
    site.server.call("LOCK.RELEASE", "k", "bob")
    assert int(alice.read("held")) == site.server.call("LOCK.FENCE", "k")
    assert ask(alice, "guard GET data", "ok") == "null"
    assert ask(alice, "guard LPOP data 2", "ok") == "null"
    assert ask(alice, "guard SET data 7", "ok") == '"OK"'
    assert ask(alice, "guard MGET data other", "ok") == '["7",null]'
    assert "WRONGTYPE" in ask(alice, "guard LPOP data", "error")
    ask(alice, "check", "ok")
    ask(alice, "done", "ok")
    assert site.server.call("KEYS", "*") == ["data"]

    ask(alice, "lock k", "held")
    ask(alice, "fail", "failed")
    assert not site.server.call("EXISTS", "k"), "an exception also releases the lock"


def test_a_taken_key_starts_no_work(site: Site, holder: Holder) -> None:
    alice = holder.start(site, site.server.port, Settings())
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    ask(alice, "lock k", "taken")
    site.server.call("SET", "old", "a lock from SET NX")
    assert "WRONGTYPE" in ask(alice, "lock old", "error")
    assert site.server.call("GET", "old") == "a lock from SET NX"
    ask(alice, "lock k", "taken")


def test_a_quarantine_starts_no_work(site: Site, holder: Holder) -> None:
    site.use("redislock.quarantine yes", "redislock.max-ttl-ms 600000")
    assert "has failed: QUARANTINE" in ask(holder.start(site, site.server.port, Settings()), "lock k", "error")


def test_a_missing_module_is_named(site: Site, holder: Holder) -> None:
    site.use(module=False)
    assert "loaded redis-lock?" in ask(holder.start(site, site.server.port, Settings()), "lock k", "error")


def test_a_late_grant_is_released_and_starts_no_later_work(site: Site, holder: Holder) -> None:
    proxy = site.add_proxy()
    proxy.slow_after, proxy.delay_s = rb"LOCK\.ACQUIRE", PATIENCE_S
    alice = holder.start(site, proxy.port, Settings(timeout=SHORT_S, db=5))
    assert "LOCK.ACQUIRE on k got no reply" in ask(alice, "lock k", "error")
    proxy.is_hurried.set()
    site.server.call("SWAPDB", 0, 5)
    assert site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000), "she has released the grant"
    site.server.call("SWAPDB", 0, 5)
    ask(alice, "lock k", "taken")


def test_a_late_request_gets_no_lock(site: Site, holder: Holder) -> None:
    has_given_up = threading.Event()

    def delay_acquire(words: list[bytes]) -> list[bytes]:
        if words[0] == b"LOCK.ACQUIRE":
            has_given_up.wait(PATIENCE_S)
        return words

    alice = holder.start(site, site.add_proxy(delay_acquire).port, Settings(timeout=SHORT_S))
    ask(alice, "lock k", "error")
    has_given_up.set()
    eventually("the request arrives", lambda: "cmdstat_lock.acquire" in site.server.call("INFO", "commandstats"))
    assert not site.server.call("EXISTS", "k")


def test_lost_replies(site: Site, holder: Holder) -> None:
    proxy = site.add_proxy()
    alice = holder.start(site, proxy.port, Settings(timeout=LOSS_TIMEOUT_S, db=5))
    proxy.lose_replies(rb"LOCK\.ACQUIRE", 1)
    assert "got no reply" in ask(alice, "lock k", "error")
    assert site.server.call("INFO", "keyspace") == {}, "she has released the grant"

    proxy.lose_replies(rb"LOCK\.EXTEND", 1)
    ask(alice, "lock k", "held")
    proxy.lose_replies(rb"INCR", 1)
    ask(alice, "guard INCR n", "unconfirmed")
    assert ask(alice, "guard GET n", "ok") == '"1"', "she has not repeated the write, and is still in her database"
    proxy.lose_replies(rb"LOCK\.RELEASE", 1)
    ask(alice, "done", "ok")
    assert proxy.replies_to_lose == 0
    assert site.server.call("INFO", "keyspace")["db5"]["keys"] == 1


def test_a_paused_holder_learns_of_its_loss_and_writes_nothing(site: Site, holder: Holder) -> None:
    alice = holder.start(site, site.server.port, Settings(ttl=SHORT_S))
    ask(alice, "lock k", "held")
    alice.process.send_signal(signal.SIGSTOP)
    token = site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000, "BLOCK", 20_000)
    alice.process.send_signal(signal.SIGCONT)
    ask(alice, "guard SET data alice", "lost")
    ask(alice, "check", "lost")
    ask(alice, "done", "lost")
    assert site.server.call("KEYS", "*") == ["k"]
    assert site.server.call("LOCK.FENCE", "k", token) == 1


@pytest.mark.parametrize("command", ["acquire", "extend"])
def test_a_grant_that_has_expired_on_its_way_starts_no_work(site: Site, holder: Holder, command: str) -> None:
    proxy = site.add_proxy()
    proxy.slow_after, proxy.delay_s = rb"LOCK\." + command.upper().encode(), PATIENCE_S
    alice = holder.start(site, proxy.port, Settings(ttl=0.2, wait=20))
    alice.send("lock k")
    eventually("she asks", lambda: f"cmdstat_lock.{command}" in site.server.call("INFO", "commandstats"))
    assert site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000, "BLOCK", 20_000)
    proxy.is_hurried.set()
    alice.read("taken" if holder.example == "laravel" else "lost")


def crash(server: Server) -> None:
    server.kill()
    assert server.start()


@pytest.mark.parametrize("fault", [crash, Server.evict_all])
def test_one_holder_without_an_aof(site: Site, holder: Holder, fault: Callable[[Server], None]) -> None:
    alice = holder.start(site, site.server.port, Settings())
    ask(alice, "lock k", "held")
    fault(site.server)
    # Her first guard can meet the closed connection.
    eventually("she hears of her loss", lambda: ask(alice, "guard GET data", "") == "lost")
    ask(alice, "guard SET data alice", "lost")
    assert site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000, "QUEUE", 600_000) is None, "she still works"
    ask(alice, "done", "lost")
    assert site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000), "she has released the lock"
    assert not site.server.call("EXISTS", "data")


def test_a_release_after_a_restart_finds_the_loss_and_frees_the_key(site: Site, holder: Holder) -> None:
    alice = holder.start(site, site.server.port, Settings())
    ask(alice, "lock k", "held")
    crash(site.server)
    ask(alice, "done", "lost")
    assert site.server.call("LOCK.INFO", "k")["held-by"] == []

    site.server.kill()
    ask(alice, "lock k", "error")
    assert site.server.start()
    ask(alice, "lock k", "held")


def count_through_a_restart(site: Site, holder: Holder, fault: Rewrite | None = None) -> int:
    """Three workers add 1 to a counter, 20 times each. Returns the counter."""
    server = site.use("appendonly yes", "appendfsync always")
    proxy = site.add_proxy(fault)
    proxy.lose_replies(rb"MSET", 3)
    proxy.round_trip_s = 0.005  # The workers must not finish before the restart.
    settings = Settings(ttl=SHORT_S, wait=LOSS_TIMEOUT_S / 2, timeout=LOSS_TIMEOUT_S)
    workers = [holder.start(site, proxy.port, settings) for _ in range(3)]
    # Workers that start one after the other would need no lock, so they all begin in the queue.
    server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    for worker in workers:
        worker.send("count 20")
    eventually("they all wait", lambda: server.waiters("k") == len(workers))
    server.call("LOCK.RELEASE", "k", "bob")
    eventually("they count", lambda: int(server.call("GET", "{k}:count") or 0) >= 10)
    crash(server)
    for worker in workers:
        worker.read("ok", limit_s=4 * PATIENCE_S)
    return int(server.call("GET", "{k}:count"))


def test_workers_count_exactly_through_a_restart(site: Site, holder: Holder) -> None:
    assert count_through_a_restart(site, holder) == 60


def test_control_with_several_holders_loses_counts(site: Site, holder: Holder) -> None:
    assert count_through_a_restart(site, holder, fault=share_locks) < 60
