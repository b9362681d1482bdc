"""The stop hooks of docs/KUBERNETES.md. Kubernetes sends SIGTERM to each container when its own hook has ended."""

import re

import pytest
from servers import PATIENCE_S, ROOT, Server, eventually
from setups import succeeds
from site_under_test import Site, choose_server
from watched_group import Group, keeping_writes

PAGE = (ROOT / "docs/KUBERNETES.md").read_text()


def hook_and_sigterm(server: Server) -> str:
    [words] = re.findall(r"command: \[/redis-lock/(redis-lock, failover.*)\]", PAGE)
    hook = words.replace(",", "").replace("6379", str(server.port))
    return f"{hook}; status=$?; kill {server.process.pid}; exit $status"


@pytest.mark.parametrize("program", [None, "valkey-9"])
@pytest.mark.parametrize("sentinel_stops", ["at once", "with the server"])
def test_the_masters_pod_stops(
    site: Site, monkeypatch: pytest.MonkeyPatch, program: str | None, sentinel_stops: str
) -> None:
    if program:
        choose_server(monkeypatch, program)
    group = Group(site, "appendonly yes", sentinels=3)
    own_sentinel = group.sentinels[0].process
    token = group.old.call("LOCK.FENCE", "held")
    with keeping_writes(group):
        hook = site.start("sh", "-c", hook_and_sigterm(group.old))
        if sentinel_stops == "at once":
            own_sentinel.terminate()
        assert hook.wait() == 0
        own_sentinel.terminate()
        assert [group.old.process.wait(PATIENCE_S), own_sentinel.wait(PATIENCE_S)] == [0, 0]
        new = group.expect_new_master()
    eventually("it commits", lambda: succeeds(new, "LOCK.COMMIT", "held", token, 3, "SET", "after", 1))


def test_a_replicas_pod_stops(site: Site) -> None:
    group = Group(site)
    site.shell(hook_and_sigterm(group.replicas[0]))
    assert group.replicas[0].process.wait(PATIENCE_S) == 0
    assert group.expect_one_master() is group.old
