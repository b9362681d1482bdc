"""list, info, watch, release, and the manual."""

import json
import re

import pytest
from servers import PROGRAM, ROOT, eventually
from site_under_test import Site, url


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
    site.url += "?protocol=3"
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
    make = f"env -u MAKEFLAGS make -C '{ROOT}' PROGRAM='{PROGRAM}' MODULE=$REDIS_LOCK_MODULE PREFIX=$PWD/prefix"
    site.shell(f"{make} install && prefix/bin/redis-lock run k -- true")
    site.shell(". prefix/share/bash-completion/completions/redis-lock; complete -p redis-lock")
    site.shell("grep LOCK_TOKEN prefix/share/man/man1/redis-lock-run.1")
    assert site.shell(f"{make} uninstall >&2 && find prefix -type f").stdout == ""


def test_release_needs_no_replica(site: Site) -> None:
    ask(site, "k", "a")
    site.server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")  # refuses LOCK.EXTEND ... EXACT
    done = site.shell("redis-lock release k a")
    assert done.stdout == "k: ended the hold of a\n"
    assert "a failover can undo it" in done.stderr
    assert site.server.client.info("commandstats")["cmdstat_lock.release"]["calls"] == 2
    assert site.server.call("DBSIZE") == 0


def test_run_reports_no_loss_if_no_replica_confirms_its_release(site: Site) -> None:
    job = f"redis-cli -p {site.server.port} CONFIG SET redislock.confirm-grants yes"
    # The repeat of the release finds the lock free.
    assert "lost" not in site.shell(f"redis-lock run --ttl 10m k -- {job}").stderr
    eventually("the lock is free", lambda: site.server.call("DBSIZE") == 0)


def test_info_points_to_other_databases(site: Site) -> None:
    for db, key in (3, "a[1]*"), (4, "a1"):
        site.shell(f"redis-cli -p {site.server.port} -n {db} LOCK.ACQUIRE '{key}' owner 600000")
    text = site.shell("redis-lock info 'a[1]*'").stdout
    assert text.endswith(": no holder in database 0; database 3 has a lock with this key\n")
    assert [(it["db"], it["other-dbs"]) for it in site.json("info 'a[1]*'")] == [(0, [3])]


def test_info_calls_no_lock_free_in_a_quarantine_or_on_a_replica(site: Site) -> None:
    replica = site.add_replica()
    text = site.shell(f"redis-lock -u {url(replica)} info k").stdout
    assert "replica" in text
    assert "free" not in text
    site.use("redislock.quarantine yes")
    text = site.shell("redis-lock info k").stdout
    assert "quarantine (start)" in text
    assert "free" not in text
    assert site.json("info k")[0]["quarantine-left-ms"] > 0


def test_info_says_what_it_may_not_check(site: Site) -> None:
    site.server.call("ACL", "SETUSER", "default", "-info", "-lock.list")
    text = site.shell("redis-lock info k").stdout
    assert "cannot check for a quarantine" in text
    assert "cannot check other databases" in text
    assert [(it["quarantine-left-ms"], it["other-dbs"]) for it in site.json("info k")] == [(None, None)]


HIDDEN = "a\x1b[2J\n\x7f\x9b\u202e\u200b\u2028\xa0\u3164\U000e0041é"
ESCAPED = r"a\u{1b}[2J\n\u{7f}\u{9b}\u{202e}\u{200b}\u{2028}\u{a0}\u{3164}\u{e0041}é"


def test_hidden_characters_are_escaped_in_output_and_errors(site: Site) -> None:
    ask(site, HIDDEN, HIDDEN)
    for arguments, status in [
        ("list", 0),
        (f"info '{HIDDEN}'", 0),
        (f"run -n '{HIDDEN}' -- true", 75),
        (f"run k -- '{HIDDEN}'", 127),
        (f"--password-file '{HIDDEN}' list", 64),
        (f"release --owner '{HIDDEN[:2]}*'", 0),
    ]:
        done = site.shell(f"redis-lock {arguments}", status)
        assert ESCAPED in done.stdout + done.stderr
        assert (done.stdout + done.stderr).replace("\n", "").isprintable()


@pytest.mark.parametrize(("key", "spelled"), [(HIDDEN.encode(), HIDDEN), (b"\xff\n", "\\xff\n")])
def test_json_spells_a_name_in_one_way(site: Site, key: bytes, spelled: str) -> None:
    watch = site.start("redis-lock", "watch", "--enable", "--json")
    eventually("it listens", lambda: site.server.call("PUBSUB", "NUMPAT"))
    site.server.call("LOCK.ACQUIRE", key, key, 600_000)
    word = "$'" + "".join(f"\\x{byte:02x}" for byte in key) + "'"
    commands = ["list", f"info {word}", "top", f"release {word} --all"]
    lines = [watch.read(), *(site.shell(f"redis-lock --json {it}").stdout.removesuffix("\n") for it in commands)]
    assert all(line.isprintable() for line in lines)
    event, listed, info, top, released = map(json.loads, lines)
    assert {it["key"] for it in (event, listed, info, top["locks"][0], released)} == {spelled}
    assert {listed["oldest-owner"], info["held-by"][0]["owner"], released["owner"]} == {spelled}


def test_the_releases_of_the_manual(site: Site) -> None:
    lines = re.findall(r"^redis-lock release .*", (ROOT / "docs/CLI.md").read_text(), re.MULTILINE)
    owner = lines[0].split()[3]
    for line in lines:
        assert site.server.call("LOCK.ACQUIRE", "report", owner, 600_000)
        site.shell(line)
        assert not site.server.call("EXISTS", "report")
