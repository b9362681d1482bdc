"""A start that truncates the AOF can leave an open MULTI in it. OPERATIONS has the cure."""

import re

import pytest
from sales import LEASE_MS, SAFEST, await_rewrite, is_free, restart, sales, sell
from servers import ROOT, Server
from site_under_test import Site, choose_server

OPERATIONS = (ROOT / "docs/OPERATIONS.md").read_text()
# The cases without the cure show that the server has the bug.
with_and_without_cure = pytest.mark.parametrize("is_cured", [True, False])


@pytest.fixture(params=["redis-7.4", "redis-8.8"])
def server(site: Site, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Server:
    """Returns a server that has started after a power failure in the second command of a commit."""
    choose_server(monkeypatch, request.param)
    server = site.use(*SAFEST)
    sell(server)
    server.kill()
    [file] = server.folder.glob("appendonlydir/*.incr.aof")
    file.write_bytes(file.read_bytes().rpartition(b"winners")[0])
    assert server.start()
    assert sales(server) == (0, 0)
    return server


def cure(server: Server) -> None:
    [(command, message)] = re.findall(r"Run `(\w+)` after a start that logs `(.*?)`", OPERATIONS)
    assert message in (server.folder / "log").read_text()
    server.call(command)
    await_rewrite(server)


@with_and_without_cure
def test_the_next_start_tears_a_commit_unless_the_aof_was_rewritten(server: Server, is_cured: bool) -> None:
    sell(server)
    if is_cured:
        cure(server)
    restart(server)
    assert sales(server) == ((1, 1) if is_cured else (2, 1))


@with_and_without_cure
def test_the_next_start_costs_a_holder_its_lock_unless_the_aof_was_rewritten(server: Server, is_cured: bool) -> None:
    if is_cured:
        cure(server)
    token = server.call("LOCK.ACQUIRE", "later", "alice", LEASE_MS)
    restart(server)
    assert server.call("LOCK.FENCE", "later", token) == is_cured
    assert not is_free(server, "later")
