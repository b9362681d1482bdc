"""Callers on different keys. With confirmed grants, a withheld reply holds up all commands on its connection."""

import time
from collections import defaultdict
from itertools import pairwise

import pytest
from network import Network
from processes import Process
from scene import LONG, Scene, expect_crowd, start_crowd
from servers import PATIENCE_S, eventually
from setups import Sentinel

CONNECTIONS = 8  # of a pool
ROUND_TRIP_S = 0.2


def withholds_on_all_connections(scene: Scene) -> bool:
    """The server counts each connection whose reply it withholds as blocked."""
    return int(scene.server.client.info("clients")["blocked_clients"]) >= CONNECTIONS


def keep_busy(worker: Process, callers: int) -> None:
    start_crowd(worker, callers=callers, turns=1_000_000, key="key:#")


@pytest.mark.setups("sentinel")  # Only this setup has confirmed grants.
def test_requests_do_not_wait_for_each_other(scene: Scene) -> None:
    assert isinstance(scene.setup, Sentinel)
    scene.setup.distance_replicas(ROUND_TRIP_S)
    scene.setup.restrict()
    keep_busy(scene.worker(), CONNECTIONS)
    eventually("all grants are withheld at the same time", lambda: withholds_on_all_connections(scene))
    assert not scene.setup.denials()


@pytest.mark.setups("sentinel")
def test_extensions_do_not_wait_for_each_other(scene: Scene) -> None:
    assert isinstance(scene.setup, Sentinel)
    scene.setup.distance_replicas(ROUND_TRIP_S)
    worker = scene.worker()
    worker.send(f"keep count={CONNECTIONS} key=key:# ttl={LONG}")
    worker.read("kept ok")
    owners = [scene.hold(key)["owner"] for key in scene.server.call("KEYS", "key:*")]

    def extend_together() -> bool:
        scene.notify(*owners)
        # The worker needs a moment to react, and the server then withholds each reply for a round trip.
        end = time.monotonic() + ROUND_TRIP_S
        while time.monotonic() < end:
            if withholds_on_all_connections(scene):
                return True
            time.sleep(ROUND_TRIP_S / 10)
        return False

    eventually("all extensions are withheld at the same time", extend_together)


@pytest.mark.setups("sentinel")
def test_releases_keep_pace_without_a_replica(scene: Scene) -> None:
    """Each release then waits for the other replica. On one connection, they would fall behind the grants."""
    assert isinstance(scene.setup, Sentinel)
    scene.setup.distance_replicas(ROUND_TRIP_S / 10)
    scene.setup.replicas[0].kill()
    scene.record()
    keep_busy(scene.worker(), 5 * CONNECTIONS)

    def are_spread() -> bool:
        latest = scene.commands("RELEASE")[: 10 * CONNECTIONS]
        return len({address for address, _ in latest}) >= CONNECTIONS / 2

    eventually("the releases use several connections", are_spread)


@pytest.mark.setups("single")
def test_few_callers_share_a_connection_without_confirmed_grants(scene: Scene) -> None:
    """That is for packages with a pipeline. The others need a connection for each command that is under way."""
    network = Network(scene.setup)
    network.master.round_trip_s = ROUND_TRIP_S
    worker = scene.worker()
    start_crowd(worker, key="first")
    expect_crowd(worker, 1)
    # Fewer callers than CONNECTIONS leave room for releases that go on in the background.
    start_crowd(worker, callers=4, turns=5, key="key:#")
    expect_crowd(worker, 20, 2 * PATIENCE_S)

    times = defaultdict(list)
    for command in network.commands:
        if command.name == "LOCK.ACQUIRE" and command.words[1] != "first":
            times[id(command.link)].append(command.at)
    has_pipeline = any(later - earlier < ROUND_TRIP_S / 2 for row in times.values() for earlier, later in pairwise(row))
    assert len(times) == 1 or not has_pipeline
    assert sum(command.name == "INFO" and "redislock" in command.words for command in network.commands) <= 1


@pytest.mark.setups("sentinel")
def test_no_info(scene: Scene) -> None:
    """A user without INFO cannot learn that grants are confirmed. That costs only time."""
    assert isinstance(scene.setup, Sentinel)
    scene.setup.distance_replicas(ROUND_TRIP_S / 10)
    scene.setup.restrict()
    scene.server.call("ACL", "SETUSER", scene.setup.user, "-info")
    worker = scene.worker()
    start_crowd(worker, callers=CONNECTIONS, turns=5, key="key:#")
    expect_crowd(worker, 5 * CONNECTIONS)
    assert sum(entry["count"] for entry in scene.server.call("ACL", "LOG") if entry["object"] == "info") <= 2
