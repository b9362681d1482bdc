"""The planned failover of docs/FAILOVER.md, as typed."""

import re
import socket

import pytest
import redis
from servers import PATIENCE_S, ROOT, eventually
from setups import succeeds
from site_under_test import Site

CONFIRMED = "redislock.confirm-grants yes"


def test_no_release_is_lost(site: Site) -> None:
    old = site.use(CONFIRMED)
    replicas = [site.add_replica(CONFIRMED) for _ in range(2)]
    sentinel = site.use_sentinel(2)
    sentinel.call("SENTINEL", "DEBUG", "tilt-period", 100)  # A stall of the machine would stop it for 30 s.
    sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", 30_000, "failover-timeout", 30_000)
    eventually("a grant is confirmed", lambda: succeeds(old, "LOCK.ACQUIRE", "k", "alice", 600_000))
    eventually(
        "the sentinel can promote the replicas",
        lambda: all(it["master-link-status"] == "ok" for it in sentinel.call("SENTINEL", "REPLICAS", "main")),
    )

    section = (ROOT / "docs/FAILOVER.md").read_text().partition("## Planned failover")[2]
    commands = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[0].replace("mymaster", "main")
    with socket.create_connection(("127.0.0.1", old.port), PATIENCE_S) as idle:
        site.shell(commands.replace("-h redis-1 -p 26379", f"-p {sentinel.port}"))
        assert idle.recv(1) == b"", "an idle client must ask the sentinels again"

    with pytest.raises(redis.ReadOnlyError):
        old.call("LOCK.RELEASE", "k", "alice")
    (new,) = [replica for replica in replicas if replica.call("ROLE")[0] == "master"]
    assert new.call("LOCK.RELEASE", "k", "alice") == 1
    eventually("the next owner gets the lock", lambda: succeeds(new, "LOCK.ACQUIRE", "k", "bob", 600_000))
    assert f"replicaof 127.0.0.1 {new.port}" in (old.folder / "redis.conf").read_text()
