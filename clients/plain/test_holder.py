"""Runs the holder at the top of docs/CLIENTS.md."""

import re
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
import redis
from group import Group
from proxy import Rewrite
from scene import SHORT_S, blocks, count_calls, output, share_locks
from servers import ROOT, eventually
from site_under_test import Site

Send = Callable[..., Any]
Check = Callable[[], None]


def program(port: int) -> str:
    (code,) = blocks("docs/CLIENTS.md", "Clients", "python")
    return code.replace('"localhost", 6379', f'"127.0.0.1", {port}')


def load_hold(port: int, ttl_s: int = 600) -> Any:
    code = program(port).replace("TTL_MS = 30_000", f"TTL_MS = {ttl_s * 1000}")
    names: dict[str, Any] = {}
    exec(code.partition("def count_visit")[0], names)
    return names["hold"]


def no_work(guard: Send, commit: Send, check: Check) -> None:
    raise AssertionError("the work has started")


def test_it_runs_as_typed(site: Site) -> None:
    lines = [output(sys.executable, "-c", program(site.server.port)) for _ in range(2)]
    assert lines == ["You are visitor 1", "You are visitor 2"]
    assert site.server.call("KEYS", "*") == ["page:{7}:visits"]
    assert count_calls(site.server, "lock.commit") == 2


def test_it_sends_a_commit_once(site: Site) -> None:
    proxy = site.add_proxy()

    def work(guard: Send, commit: Send, check: Check) -> None:
        assert commit(("SET", "n", 5), ("INCR", "n")) == [b"OK", 6]
        proxy.lose_replies(rb"LOCK\.COMMIT", 1)
        commit(("INCR", "n"))

    with pytest.raises(redis.ConnectionError):
        load_hold(proxy.port)("k", work)
    assert site.server.call("GET", "n") == "7"


def test_only_a_token_starts_the_work(site: Site) -> None:
    def shorten(words: list[bytes]) -> list[bytes]:
        return [*words[:-1], b"1"] if b"BLOCK" in words else words

    proxy = site.add_proxy(shorten)
    hold = load_hold(proxy.port)
    site.server.call("LOCK.ACQUIRE", "taken", "bob", 600_000)
    with pytest.raises(TimeoutError):
        hold("taken", no_work)
    site.server.call("SET", "old", "a lock from SET NX")
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        hold("old", no_work)
    proxy.lose_replies(rb"LOCK\.ACQUIRE", 1)
    with pytest.raises(redis.ConnectionError):
        hold("k", no_work)
    assert not site.server.call("EXISTS", "k")


def test_it_extends_the_lease_and_stops_by_its_own_clock(site: Site) -> None:
    proxy = site.add_proxy()

    def work(guard: Send, commit: Send, check: Check) -> None:
        proxy.lose_replies(rb"LOCK\.EXTEND", 2)
        assert site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000, "BLOCK", 3 * SHORT_S * 1000) is None
        check()
        proxy.refuse()
        assert site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000, "BLOCK", 20_000)
        check()

    with pytest.raises(RuntimeError, match="lost"):
        load_hold(proxy.port, 2 * SHORT_S)("k", work)
    assert site.server.call("LOCK.INFO", "k")["held-by"][0]["owner"] == "bob"


def test_it_reports_a_lock_that_was_broken_during_the_work(site: Site) -> None:
    with pytest.raises(RuntimeError, match="lost"):
        load_hold(site.server.port)("k", lambda guard, commit, check: site.server.call("DEL", "k"))


def test_an_overwritten_key_ends_the_lease_at_the_next_extension(site: Site) -> None:
    def work(guard: Send, commit: Send, check: Check) -> None:
        site.server.call("SET", "k", "data")
        eventually("the check fails", check)

    with pytest.raises(RuntimeError, match="lost"):
        load_hold(site.server.port, SHORT_S)("k", work)
    assert site.server.call("INFO", "errorstats")["errorstat_WRONGTYPE"]["count"] <= 2, "one EXTEND, and the RELEASE"


def test_the_release_outlasts_a_short_outage(site: Site) -> None:
    proxy = site.add_proxy()

    def work(guard: Send, commit: Send, check: Check) -> None:
        proxy.refuse()
        threading.Timer(0.5, proxy.listen).start()

    with suppress(redis.ConnectionError):
        load_hold(proxy.port)("k", work)
    assert not site.server.call("EXISTS", "k")


def test_the_release_is_repeated_after_loading(site: Site) -> None:
    refusals = [[b"EVAL", b"return redis.error_reply('LOADING Redis is loading the dataset in memory')", b"0"]] * 3

    def refuse_release(words: list[bytes]) -> list[bytes]:
        return refusals.pop() if words[0] == b"LOCK.RELEASE" and refusals else words

    load_hold(site.add_proxy(refuse_release).port)("k", lambda guard, commit, check: None)
    assert not refusals
    assert not site.server.call("EXISTS", "k")


@pytest.mark.parametrize("old_role", ["master", "replica"])
def test_the_release_reaches_the_new_master(site: Site, old_role: str) -> None:
    group = Group(site)

    def work(guard: Send, commit: Send, check: Check) -> None:
        group.fail_over()
        if old_role == "replica":
            group.old.call("REPLICAOF", "127.0.0.1", group.new.port)
        raise LookupError  # After a failed work, the release is the first command.

    with pytest.raises(LookupError):
        load_hold(group.proxy.port)("k", work)
    assert not group.new.call("EXISTS", "k")


def test_the_commands_with_a_mark_run_as_typed(site: Site) -> None:
    read, write = re.findall(r"`((?:guard|commit)\(.*?\))`", (ROOT / "docs/CLIENTS.md").read_text())

    def work(guard: Send, commit: Send, check: Check) -> list[Any]:
        return [eval(step, {"guard": guard, "commit": commit}) for step in (read, write, read)]

    assert load_hold(site.server.port)("page:{7}", work) == [[None, None], [b"OK"], [b"8", b"done"]]


@pytest.mark.parametrize(("ending", "is_held"), [("sys.exit", 0), ("os._exit", 1)])
def test_a_forked_process_must_skip_the_release(site: Site, ending: str, is_held: int) -> None:
    work = f"""
import os, sys
def work(guard, commit, check):
    if os.fork() == 0:
        {ending}(0)
    os.wait()
    print(send("EXISTS", "k"), flush=True)
    os._exit(0)
hold("k", work)"""
    code = program(site.server.port).partition("def count_visit")[0] + work
    assert int(output(sys.executable, "-c", code)) == is_held


def count_through_a_crash(site: Site, fault: Rewrite | None = None) -> int:
    """Each of 400 jobs adds 1 to a counter. Returns the counter."""
    server = site.use("appendonly yes", "appendfsync always")
    proxy = site.add_proxy(fault)
    proxy.lose_replies(rb"MSET", 5)
    hold = load_hold(proxy.port, SHORT_S)

    def count(mark: str, guard: Send, commit: Send, check: Check) -> None:
        visits, is_done = guard("MGET", "page:{7}:visits", mark)
        if not is_done:
            commit(("MSET", "page:{7}:visits", int(visits or 0) + 1, mark, "done"))

    def do_job(number: int) -> None:
        for _ in range(1000):
            try:
                hold("page:{7}", partial(count, f"page:{{7}}:job-{number}"))
                return
            except redis.RedisError, RuntimeError:
                time.sleep(0.05)

    with ThreadPoolExecutor(8) as workers:
        jobs = workers.map(do_job, range(400))
        eventually("they count", lambda: int(server.call("GET", "page:{7}:visits") or 0) >= 50)
        server.kill()
        assert server.start()
        assert len(list(jobs)) == 400
    return int(server.call("GET", "page:{7}:visits"))


def test_a_mark_makes_the_count_exact_through_lost_replies_and_a_crash(site: Site) -> None:
    assert count_through_a_crash(site) == 400


def test_control_with_several_holders_loses_counts(site: Site) -> None:
    assert count_through_a_crash(site, fault=share_locks) < 400
