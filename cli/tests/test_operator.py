"""list, info, watch, release, and the manual."""

import json

from servers import ROOT, eventually
from site_under_test import PROGRAM, Site


def ask(site: Site, key: str | bytes, *owners: str, mode: tuple[str, ...] = ()) -> None:
    for owner in owners:
        site.server.call("LOCK.ACQUIRE", key, owner, 600_000, "QUEUE", 600_000, *mode)


def owners(site: Site, key: str) -> list[str]:
    [lock] = site.json(f"info {key}")
    return [entry["owner"] for entry in lock["held-by"] + lock["queue"]]


def test_list_and_info_show_all_locks(site: Site) -> None:
    site.server.call("EVAL", "for n = 1, 2500 do redis.call('LOCK.ACQUIRE', 'seat:' .. n, 'x', 600000) end", 0)
    ask(site, "report", "alice", "bob")
    assert len(site.json("list")) == 2501
    assert len(site.json("list 'seat:?'")) == 9
    heading, row = site.shell("redis-lock list --waiting").stdout.splitlines()
    assert row.split()[:4] == ["report", "0", "exclusive", "1"]
    assert row.index("alice") == heading.index("OLDEST OWNER")
    assert "bob     1 of 1" in site.shell("redis-lock info report").stdout
    assert site.shell("redis-lock info other").stdout.endswith(": free\n")
    assert site.shell("set -o pipefail; redis-lock list | head -1").stderr == ""
    [top] = site.json("top")
    assert (top["held"], top["locks"][0]["key"]) == (2501, "report")


def test_names_cannot_control_the_terminal(site: Site) -> None:
    ask(site, b"\xff\x1b[2J\n\xc3\xa9", "a\tb")
    assert "\\xff\\u{1b}[2J\\né" in site.shell("redis-lock list").stdout
    site.shell("redis-lock release --owner 'a*'")
    assert site.server.call("DBSIZE") == 0


def test_release_ends_only_what_it_is_asked_for(site: Site) -> None:
    ask(site, "k", "a", "b", "c", mode=("SHARED",))
    ask(site, "k", "d", "e")
    for arguments, status in ("", 64), ("k", 64), ("--all", 64), ("k a --all", 64), ("k nobody", 1):
        site.shell(f"redis-lock release {arguments}", status)
    assert site.shell("redis-lock release k b").stdout == "k: ended the hold of b\n"
    assert site.shell("redis-lock release k d").stdout == "k: ended the wait of d\n"
    assert owners(site, "k") == ["a", "c", "e"]
    site.shell("redis-lock release k --all")
    assert owners(site, "k") == ["e"]
    site.server.call("SET", "data", "precious")
    assert "another value" in site.shell("redis-lock release data --all", 1).stderr
    assert site.server.call("GET", "data") == "precious"


def test_release_frees_all_of_a_dead_host(site: Site) -> None:
    ask(site, "a", "web-3:1", "web-3:2", "web-30:1")
    ask(site, "b", "web-4:1", "web-3:3")
    site.shell(f"redis-cli -p {site.server.port} -n 5 LOCK.ACQUIRE c web-3:4 600000")
    assert [it["ended"] for it in site.json("release --owner 'web-3:*'")] == ["wait", "wait", "hold", "hold"]
    assert sorted((it["oldest-owner"], it["waiters"]) for it in site.json("list")) == [("web-30:1", 0), ("web-4:1", 0)]


def test_a_released_holder_hears_of_it(site: Site) -> None:
    listener = site.start("redis-cli", "-p", str(site.server.port), "SUBSCRIBE", "losses")
    assert [listener.read() for _ in range(3)] == ["subscribe", "losses", "1"]
    site.server.call("LOCK.ACQUIRE", "k", "alice", 600_000, "COOLDOWN", 600_000, "NOTIFY", "losses")
    site.shell("redis-lock release k alice")
    assert [listener.read() for _ in range(3)] == ["message", "losses", "alice"]
    assert not site.server.call("EXISTS", "k")


def test_watch_prints_the_events_of_a_prefix(site: Site) -> None:
    assert "--enable" in site.shell("redis-lock watch", 1).stderr
    watch = site.start("redis-lock", "watch", "--enable", "--json", "a[1]")
    eventually("it listens", lambda: site.server.call("PUBSUB", "NUMPAT"))
    site.shell("redis-lock run a1 -- true; redis-lock run 'a[1]:x' -- true")
    events = []
    while ("a[1]:x", "release") not in events:
        event = json.loads(watch.read())
        events.append((event["key"], event["event"]))
    assert events[0] == ("a[1]:x", "acquire")
    site.server.kill()
    assert watch.wait() == 69


def test_watch_names_a_missing_permission(site: Site) -> None:
    site.server.call("ACL", "SETUSER", "default", "resetchannels")
    assert "NOPERM" in site.shell("redis-lock watch --enable", 69).stderr


def test_install_brings_completions_and_man_pages(site: Site) -> None:
    make = f"env -u MAKEFLAGS make -C {ROOT} PROGRAM={PROGRAM} PREFIX=$PWD/prefix"
    site.shell(f"{make} install && prefix/bin/redis-lock run k -- true")
    site.shell(". prefix/share/bash-completion/completions/redis-lock; complete -p redis-lock")
    site.shell("grep LOCK_TOKEN prefix/share/man/man1/redis-lock-run.1")
    assert site.shell(f"{make} uninstall >&2 && find prefix -type f").stdout == ""


def test_release_needs_no_replica(site: Site) -> None:
    ask(site, "k", "a")
    site.server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")  # refuses LOCK.EXTEND ... EXACT
    assert site.shell("redis-lock release k a").stdout == "k: ended the hold of a\n"
    assert site.server.call("DBSIZE") == 0
