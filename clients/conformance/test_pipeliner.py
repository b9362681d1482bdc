"""What only Go's worker with the pipeliner does. clients/LIMITS.md warns of each of these."""

import re
import time

import pytest
from scene import CLOSING_S, EXPIRING, Scene, acquire, expect_crowd, expect_loss, send, start_crowd
from servers import eventually
from test_jobs import prepare_restart, work_through
from test_outdated import prepare_failover
from test_repeats import MAX_REPEAT_TIME_S

pytestmark = pytest.mark.pipeliner


@pytest.mark.setups("single")
def test_pipeliner_polls_on_one_connection(scene: Scene) -> None:
    callers = 50
    proxy = scene.setup.reroute()
    worker = scene.worker()
    scene.take()
    start_crowd(worker, callers=callers)
    scene.expect_waiters(callers)
    eventually("the waiters poll", lambda: scene.calls("acquire") > 10 * callers)
    assert not scene.channels()
    scene.free()
    expect_crowd(worker, callers)
    # The pipeliner takes a connection from its pool every 5 s, and that pool has a spare one.
    assert sum(link.has_sent(rb"LOCK\.") for link in proxy.links) <= 2


@pytest.mark.setups("single")
def test_pipeliner_stays_with_a_demoted_master(scene: Scene) -> None:
    """A pool drops its connection after READONLY."""
    fail_over = prepare_failover(scene, scene.setup.reroute())
    worker = scene.holder(ttl=EXPIRING)
    fail_over()
    assert "READONLY" in expect_loss(worker)


@pytest.mark.setups("distant")
def test_pipeliner_writes_to_a_closed_tls_connection(scene: Scene) -> None:
    """With a pool, the package sends PING first."""
    worker = scene.worker()
    acquire(worker)
    scene.server.call("CLIENT", "KILL", "USER", scene.setup.user)
    time.sleep(CLOSING_S)
    send(worker, "commit INCR {k}count", "unconfirmed")
    send(worker, "commit INCR {k}count", "ok")
    assert scene.server.call("GET", "{k}count") == "1"


@pytest.mark.setups("single")
def test_pipeliner_fails_a_read_but_no_commit_behind_a_proxy(scene: Scene) -> None:
    """The pipeliner looks at each command before it has a connection. So a failed login counts toward MAX_BREAKS."""
    proxy = scene.setup.reroute()
    worker = scene.worker()
    acquire(worker)
    proxy.target = 0
    proxy.close_all()
    time.sleep(CLOSING_S)
    start = time.monotonic()
    send(worker, "guard GET {k}count", "error")
    assert worker.at - start < MAX_REPEAT_TIME_S - 3
    worker.send("send commit INCR {k}count")
    time.sleep(3)
    proxy.target = scene.server.port
    worker.read("sent ok")
    assert scene.server.call("GET", "{k}count") == "1"


@pytest.mark.setups("single")
@pytest.mark.load
def test_pipeliner_keeps_the_coupons_exact_in_a_restart_behind_a_proxy(scene: Scene) -> None:
    restart = prepare_restart(scene)
    scene.setup.reroute()
    failed_read = "(a reader has failed: )?error .*(EOF|connection reset|broken pipe)"
    assert not [fault for fault in work_through(scene, restart) if not re.match(failed_read, fault)]
