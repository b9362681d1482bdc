"""A holder leaves an old master, and its key becomes free on the new one."""

import time

import pytest
from group import CONFIRMED, Group
from scene import SHORT_S, Holder, Settings, ask, count_extensions, holders
from servers import eventually
from site_under_test import Site

# This version remembers its master. That of bookworm asks the sentinels for each connection.
REDIS_RB = Holder("trixie", "ruby", "redis-rb")
each_php_client = pytest.mark.parametrize("holder", holders("php"), ids=str)
each_client = pytest.mark.parametrize("holder", holders("php", "ruby"), ids=str)


@each_client
@pytest.mark.parametrize("setting", [CONFIRMED, "min-replicas-to-write 1"], ids=["UNBLOCKED", "NOREPLICAS"])
def test_a_release_reaches_the_new_master(site: Site, holder: Holder, setting: str) -> None:
    group = Group(site, setting)
    alice = holder.start(site, group.sentinel.port, Settings(sentinel=True, session=setting == CONFIRMED))
    ask(alice, "lock k", "held")
    group.fail_over()
    assert group.new.call("EXISTS", "k")
    ask(alice, "done", "ok")
    assert not group.new.call("EXISTS", "k")


@each_php_client
def test_an_extension_of_php_reaches_the_new_master(site: Site, holder: Holder) -> None:
    group = Group(site)
    alice = holder.start(site, group.sentinel.port, Settings(sentinel=True))
    ask(alice, "lock k", "held")
    group.fail_over()
    ask(alice, "check", "ok")
    ask(alice, "guard SET data 7", "ok")
    assert group.new.call("GET", "data") == "7"


def test_php_cancels_on_the_new_master(site: Site) -> None:
    group = Group(site)

    def fail_over_after_the_grant(words: list[bytes]) -> list[bytes]:
        if words[0] == b"LOCK.EXTEND" and group.proxy.target == group.old.port:
            group.fail_over()
        return words

    group.proxy.rewrite = fail_over_after_the_grant
    alice = holders("php")[0].start(site, group.proxy.port, Settings(session=True))
    assert "LOCK.EXTEND on k has failed" in ask(alice, "lock k", "error")
    assert not group.new.call("EXISTS", "k")


def let_ruby_idle() -> None:
    """Lets MAX_IDLE pass. It is a time on the holder's clock, so no server shows it."""
    time.sleep(1.1)


@pytest.mark.parametrize(
    ("holder", "fate"),
    [*((holder, "dead") for holder in holders("ruby")), (REDIS_RB, "replica")],
    ids=str,
)
def test_the_first_write_of_ruby_reaches_the_new_master(site: Site, holder: Holder, fate: str) -> None:
    group = Group(site)
    alice = holder.start(site, group.sentinel.port, Settings(sentinel=True))
    ask(alice, "lock k", "held")
    group.fail_over()
    if fate == "dead":
        group.old.kill()
    else:
        group.old.call("REPLICAOF", "127.0.0.1", group.new.port)
    let_ruby_idle()
    ask(alice, "guard INCR n", "ok")
    assert group.new.call("GET", "n") == "1"


def test_the_release_of_ruby_leaves_a_frozen_master(site: Site) -> None:
    group = Group(site)
    alice = REDIS_RB.start(site, group.sentinel.port, Settings(sentinel=True, timeout=SHORT_S))
    ask(alice, "lock k", "held")
    group.fail_over()
    ask(alice, "guard GET data", "ok")  # The connection is not idle now, so no ROLE precedes the release.
    group.old.freeze()
    ask(alice, "fail", "failed")
    assert not group.new.call("EXISTS", "k")


def test_ruby_renews_on_the_new_master(site: Site) -> None:
    group = Group(site)
    alice = REDIS_RB.start(site, group.sentinel.port, Settings(sentinel=True, ttl=2 * SHORT_S))
    ask(alice, "lock k", "held")
    # The thread for renewals looks for the master only when it first renews.
    eventually("the thread renews", lambda: count_extensions(group.old) >= 2)
    group.fail_over()
    eventually("it renews on the new master", lambda: count_extensions(group.new))
    ask(alice, "check", "ok")


def test_ruby_keeps_a_healthy_master_without_its_sentinels(site: Site) -> None:
    sentinel = site.use_sentinel(replicas=0)
    alice = REDIS_RB.start(site, sentinel.port, Settings(sentinel=True))
    ask(alice, "lock k", "held")
    sentinel.kill()
    let_ruby_idle()
    ask(alice, "guard SET data 7", "ok")
    ask(alice, "done", "ok")
    assert not site.server.call("EXISTS", "k")


def test_ruby_keeps_its_master_after_an_error_while_the_sentinels_are_down(site: Site) -> None:
    sentinel = site.use_sentinel(replicas=0)
    alice = REDIS_RB.start(site, sentinel.port, Settings(sentinel=True))
    ask(alice, "lock k", "held")
    sentinel.kill()
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 1)
    assert "NOREPLICAS" in ask(alice, "guard SET data 7", "error")
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 0)
    ask(alice, "guard SET data 7", "ok")
