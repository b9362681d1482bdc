"""The program follows the sentinel with the largest epoch."""

import pytest
from doctor_report import report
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


def watch(site: Site, master: Server, *settings: str, knows: tuple[Server, ...] = ()) -> Server:
    known = [f"sentinel known-sentinel main 127.0.0.1 {it.port} {it.port:040}" for it in knows]
    return site.add_sentinel(f"sentinel monitor main 127.0.0.1 {master.port} 2", *known, *settings)


def dead_sentinels(site: Site) -> tuple[Server, ...]:
    dead = site.add(sentinel=True), site.add(sentinel=True)
    for sentinel in dead:
        sentinel.kill()
    return dead


def test_run_asks_its_own_list_if_the_announced_addresses_fail(site: Site) -> None:
    new, announced = site.add(), dead_sentinels(site)
    cut_off = watch(site, site.server, knows=announced)
    sound = watch(site, new, "sentinel config-epoch main 1", knows=announced)
    for sentinel in cut_off, sound:
        sentinel.demand_password("secret")
    site.url = url(cut_off, sound, scheme="redis+sentinel") + "/main"
    new.call("LOCK.ACQUIRE", "k", "alice", 600_000)
    line = "REDIS_SENTINEL_PASSWORD=secret redis-lock run -n k -- true; echo $?"
    # On a busy machine, a sentinel can miss its 250 ms.
    eventually("the new master refuses the lock", lambda: site.shell(line).stdout == "75\n")


@pytest.mark.parametrize("is_behind_nat", [False, True])
def test_run_ignores_a_later_address_that_leads_to_another_group(site: Site, is_behind_nat: bool) -> None:
    foreign = watch(site, site.add(), "sentinel config-epoch main 1", knows=dead_sentinels(site))
    first = watch(site, site.server, knows=dead_sentinels(site) if is_behind_nat else (watch(site, site.server),))
    site.url = url(first, foreign, scheme="redis+sentinel") + "/main"
    line = f"redis-lock run -n k -- redis-cli -p {site.server.port} EXISTS k"
    assert site.shell(line).stdout == "1\n"


def test_among_equal_epochs_a_master_that_is_down_loses(site: Site) -> None:
    """A sentinel keeps the old address under the new epoch if it cannot resolve the new master's name."""
    old = site.add()
    sound = watch(site, site.server)
    confused = watch(site, old, knows=(sound,))
    site.url = url(confused, sound, scheme="redis+sentinel") + "/main"
    old.call("LOCK.ACQUIRE", "k", "alice", 600_000)
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    site.start("redis-lock", "run", "k", "--", "true")
    eventually("the job waits at the old master", lambda: old.call("LOCK.INFO", "k")["queue"])
    old.kill()
    confused.call("SENTINEL", "SET", "main", "down-after-milliseconds", 100)
    eventually("the lock is shown", lambda: "bob" in site.shell("redis-lock list || true").stdout)
    eventually("the job waits at the new master", lambda: site.server.call("LOCK.INFO", "k")["queue"])


def failed_promotions(site: Site, *sentinels: Server) -> dict[str, dict[str, str]]:
    site.url = url(*sentinels, scheme="redis+sentinel") + "/main"
    eventually("they reach a master", lambda: all(it.call("SENTINEL", "MASTER", "main")["runid"] for it in sentinels))
    return {it["server"]: it for it in report(site) if (it["check"], it["level"]) == ("promotion", "FAIL")}


@pytest.mark.parametrize("position", [0, 2])
@pytest.mark.parametrize("epoch", [0, 1])
def test_doctor_names_a_sentinel_of_another_group(site: Site, position: int, epoch: int) -> None:
    other = site.add()
    foreign = watch(site, other, f"sentinel config-epoch main {epoch}")
    sentinels = [watch(site, site.server), watch(site, site.server)]
    sentinels.insert(position, foreign)
    name = f"127.0.0.1:{foreign.port}"
    failed = failed_promotions(site, *sentinels)
    assert list(failed) == [name]
    assert f"{name} watches another group" in failed[name]["text"]
    assert failed[name]["fix"].startswith(f"if 127.0.0.1:{other.port} is not your master, remove {name} ")
    sentinels.remove(foreign)
    assert not failed_promotions(site, *sentinels)


def test_doctor_tells_a_missed_failover_from_another_group(site: Site) -> None:
    new = site.add()
    cut_off = watch(site, site.server, f"sentinel known-replica main 127.0.0.1 {new.port}")
    new.call("ACL", "SETUSER", "default", "-slaveof", "-replicaof", "-publish")  # The sentinels stay apart.
    sound = watch(site, new, "sentinel config-epoch main 1")
    failed = failed_promotions(site, cut_off, sound)
    assert failed[f"127.0.0.1:{sound.port}"]["fix"].startswith("wait for the end of the failover")
    assert not any("another group" in it["text"] for it in failed.values())
