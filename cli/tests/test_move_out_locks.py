"""`redis-lock move-out` succeeds only if no client can still work under a lock."""

import pytest
from crashes import crash_machine, field, forget
from doctor_report import follow_advice, report
from moving import is_writable, output, start_copy
from sales import LEASE_MS, is_free
from servers import Server, eventually
from site_under_test import Site, url


def refusal(site: Site, new: Server) -> str:
    """Also checks that the program has changed nothing."""
    site.server.call("SET", "data", "kept")
    site.server.call("CONFIG", "RESETSTAT")
    done = site.shell(f"redis-lock move-out {url(new)}", 1)
    assert (done.stdout, done.stderr.count("\n")) == ("", 1)
    assert "cmdstat_config|set" not in site.server.client.info("commandstats")
    assert new.call("DBSIZE") == 0
    return done.stderr


def assert_moves(site: Site, new: Server) -> None:
    site.shell(f"redis-lock move-out {url(new)}")
    assert new.client.keys() == ["data"]


@pytest.mark.parametrize("is_cooling", [False, True])
def test_a_lock_of_any_database_stops_the_move(site: Site, is_cooling: bool) -> None:
    new = site.add(module=False)
    address = f"{site.url}/5"
    if is_cooling:
        site.shell(f"redis-lock -u {address} run --at-least 10m k -- true")
    else:
        site.shell(f"redis-cli -u {address} LOCK.ACQUIRE k alice {LEASE_MS}")
    assert "has 1 lock," in refusal(site, new)
    assert [it["key"] for it in site.json("list")] == ["k"]
    site.shell(f"redis-lock -u {address} release k --all")
    assert_moves(site, new)


@pytest.mark.parametrize("has_key", [False, True])
def test_a_forgotten_hold_stops_the_move(site: Site, has_key: bool) -> None:
    new = site.add(module=False)
    forget(site.server, k="alice")
    if has_key:
        assert not is_free(site.server, "k")
    assert "has 1 forgotten hold," in refusal(site, new)
    site.shell("redis-lock release k alice")
    assert_moves(site, new)


def test_a_server_that_may_have_lost_holds_stops_the_move(site: Site) -> None:
    new = site.add(module=False)
    site.server.call("LOCK.ACQUIRE", "k", "alice", 60_000)
    crash_machine(site.server)
    site.shell("redis-lock release k alice")
    assert (field(site.server, "locks"), field(site.server, "forgotten")) == (0, 0)
    assert "is in quarantine (crash)" in refusal(site, new)
    [fix] = [it["fix"] for it in report(site) if it["check"] == "quarantine"]
    follow_advice(site.server, fix)
    assert_moves(site, new)


def test_a_lock_that_is_granted_during_the_copy_stops_the_move(site: Site) -> None:
    old, new = site.server, site.add(module=False)
    move = start_copy(site, new)
    old.call("LOCK.ACQUIRE", "late", "alice", LEASE_MS)
    new.call("CLIENT", "UNPAUSE")
    assert move.wait() == 1
    assert "has 1 lock," in output(move)
    assert is_writable(old)
    assert old.call("LOCK.EXTEND", "late", "alice", LEASE_MS)


def test_a_lock_that_is_granted_just_before_the_old_server_refuses_writes_stops_the_move(site: Site) -> None:
    old = site.server

    def grant_first(words: list[bytes]) -> list[bytes]:
        if words[:4] == [b"CONFIG", b"SET", b"min-replicas-to-write", b"1000"]:
            old.call("LOCK.ACQUIRE", "late", "alice", LEASE_MS)
        return words

    address = f"redis://127.0.0.1:{site.add_proxy(grant_first).port}"
    assert "has 1 lock," in site.shell(f"redis-lock -u {address} move-out {url(site.add(module=False))}", 1).stderr
    assert is_writable(old)


def test_a_lock_that_ends_during_the_copy_does_no_harm(site: Site) -> None:
    old, new = site.server, site.add(module=False)
    move = start_copy(site, new)
    old.call("LOCK.ACQUIRE", "short", "alice", 50)
    eventually("the lease ends", lambda: field(old, "locks") == 0)
    new.call("CLIENT", "UNPAUSE")
    assert move.wait() == 0
    assert new.client.keys() == ["k"]
