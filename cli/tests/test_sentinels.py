"""The program follows the sentinel with the largest epoch."""

from servers import Server, eventually
from site_under_test import Site, url


def use_cut_off_sentinel(site: Site) -> tuple[Server, Server]:
    """Returns the new master and its sentinel. The first sentinel of the address names the old master."""
    new = site.add()
    cut_off = site.add_sentinel(f"sentinel monitor main 127.0.0.1 {site.server.port} 2")
    sound = site.add_sentinel(f"sentinel monitor main 127.0.0.1 {new.port} 2", "sentinel config-epoch main 1")
    site.url = url(cut_off, sound, scheme="redis+sentinel") + "/main"
    return new, sound


def test_an_operator_sees_the_locks_of_the_new_master(site: Site) -> None:
    new, _ = use_cut_off_sentinel(site)
    new.call("LOCK.ACQUIRE", "k", "alice", 600_000)
    # On a busy machine, a sentinel can miss its 250 ms.
    eventually("the lock is shown", lambda: "alice" in site.shell("redis-lock list").stdout)


def test_without_an_epoch_the_first_sentinel_counts(site: Site) -> None:
    _, sound = use_cut_off_sentinel(site)
    sound.call("ACL", "SETUSER", "default", "-sentinel|master")
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    eventually("the lock is shown", lambda: "bob" in site.shell("redis-lock list").stdout)


def test_run_warns_once_if_it_cannot_find_the_other_sentinels(site: Site) -> None:
    sentinel = site.use_sentinel(replicas=0)
    sentinel.call("ACL", "SETUSER", "default", "-sentinel|sentinels")
    done = site.shell("redis-lock run k -- echo done")
    assert done.stdout == "done\n"
    assert done.stderr.count("cut off") == 1
