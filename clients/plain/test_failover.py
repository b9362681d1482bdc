"""A holder leaves an old master, and its key becomes free on the new one."""

import pytest
from group import CONFIRMED, Group
from scene import Holder, Settings, ask, holders
from site_under_test import Site

each_php_client = pytest.mark.parametrize("holder", holders("php"), ids=str)
each_client = pytest.mark.parametrize("holder", holders("php"), ids=str)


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
