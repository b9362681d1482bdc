"""Each way to end `redis-lock move-out` gives the old servers their writes back, or prints how."""

import json
import os
import signal
import subprocess

import pytest
from moving import DEBUG, add_frozen_replica, is_writable, output, start, start_copy
from servers import PROGRAM, Server
from site_under_test import Site, url


def fence(server: Server) -> list[str]:
    return [str(value) for _, value in sorted(server.client.config_get("min-replicas-*").items())]


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGKILL"])
def test_a_signal(site: Site, name: str) -> None:
    old, new = site.server, site.add(module=False)
    replica = site.add_replica("min-replicas-to-write 2", "min-replicas-max-lag 7")
    add_frozen_replica(site, new)
    move = start(site, new, before="ulimit -c 0;")
    assert not is_writable(old)
    move.process.send_signal(signal.Signals[name])
    assert move.wait() == -signal.Signals[name]
    move.read("redis-lock: the old servers will now refuse writes")
    commands = [move.read(), move.read()]
    if name == "SIGKILL":
        assert "earlier move-out" in site.shell(f"redis-lock move-out {url(site.add(module=False))}", 64).stderr
        site.shell("\n".join(commands))
    else:
        move.read(f"redis-lock: stopped by {name}")
    assert is_writable(old)
    assert fence(replica) == ["7", "2"]


def test_nohup_protects_the_move(site: Site) -> None:
    new = site.add(module=False)
    replica = add_frozen_replica(site, new)
    move = start(site, new, before="trap '' HUP;")
    move.process.send_signal(signal.SIGHUP)
    replica.process.send_signal(signal.SIGCONT)
    assert move.wait() == 0
    assert not is_writable(site.server)


@pytest.mark.parametrize("stream", ["stdout", "stderr"])
def test_a_closed_pipe(site: Site, stream: str) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    command = [PROGRAM, "move-out", url(site.add(module=False))]
    stdout, stderr = (writer, None) if stream == "stdout" else (None, writer)
    status = subprocess.run(command, env=site.env, stdout=stdout, stderr=stderr, timeout=30).returncode
    os.close(writer)
    assert status != 0
    assert is_writable(site.server)


def test_dead_servers(site: Site) -> None:
    old, new, replica = site.server, site.add(module=False), site.add_replica()
    add_frozen_replica(site, new)
    move = start(site, new, after="--json 2>&1")
    # Sentinel does this in a failover.
    old.call("CONFIG", "REWRITE")
    replica.kill()
    new.kill()
    assert move.wait() == 69
    command = json.loads(move.read())["undo"][1]
    assert f"-p {replica.port} " in command
    assert command in json.loads(move.read())["error"]
    assert is_writable(old)
    assert "min-replicas-to-write 1000" not in (old.folder / "redis.conf").read_text()


@pytest.mark.parametrize(
    ("where", "event", "cause"),
    [
        ("old", "FLUSHALL", "FLUSHALL"),
        ("old", "SWAPDB 0 1", "SWAPDB"),
        ("old", "CONFIG RESETSTAT", "RESETSTAT"),
        ("new", "DEBUG POPULATE 1 stray", "differ in the key 'stray:0'"),
    ],
)
def test_an_event_during_the_copy(site: Site, where: str, event: str, cause: str) -> None:
    servers = {"old": site.server, "new": site.add(DEBUG, module=False)}
    move = start_copy(site, servers["new"])
    servers[where].call(*event.split())
    servers["new"].call("CLIENT", "UNPAUSE")
    assert move.wait() == 1
    assert cause in output(move)
    assert is_writable(site.server)


@pytest.mark.parametrize(
    ("where", "events", "cause"),
    [
        ("old", "CONFIG SET maxmemory 1; CONFIG SET maxmemory 0", "has evicted keys"),
        ("new", "CONFIG SET maxmemory 1; CONFIG SET maxmemory 0", "has evicted keys"),
        ("new", "SET k other", "writes from another client"),
        ("old", "CONFIG SET min-replicas-to-write 0", "accepts writes again"),
        ("replica", "REPLICAOF NO ONE", "failover"),
    ],
)
def test_an_event_at_the_last_moment(site: Site, where: str, events: str, cause: str) -> None:
    evicts = "maxmemory-policy allkeys-random"
    servers = {"old": site.use(evicts), "new": site.add(evicts, module=False), "replica": site.add_replica()}
    frozen = add_frozen_replica(site, servers["new"])
    move = start(site, servers["new"])
    for event in events.split(";"):
        servers[where].call(*event.split())
    frozen.process.send_signal(signal.SIGCONT)
    assert move.wait() == 1
    assert cause in output(move)
    assert is_writable(site.server)
