"""`update` takes two round trips, has the outcomes of a lock with a commit, and leaves no lock behind."""

import signal
import threading
from typing import Any

import pytest
from crowd import Call, Crowd
from processes import within
from proxy import Proxy
from scene import LONG, Scene
from servers import PATIENCE_S, eventually
from setups import Cluster, Sentinel
from test_next_waiter import lengthen_blocks, provoke_block

COUNT = "{k}count"
COMMIT = rb"LOCK\.COMMIT"
# The latest commands of a connection.
READ_BEHIND_BLOCK = rb"\nBLOCK\r\n[^*]*\*6\s+\$10\s+LOCK\.GUARD\s[^*]*\sOWNER\s[^*]*\Z"
ROUND_TRIP_S = 0.1
CALLERS = 16


def update(crowd: Crowd, key: str = "k", **options: object) -> Call:
    return crowd.call(crowd.workers[0], key, 0, **{"ttl": LONG, "update": COUNT, **options})


def start(scene: Scene) -> Crowd:
    """Returns a crowd whose worker has done what only its first lock does."""
    crowd = Crowd(scene.worker())
    first = update(crowd, "{k}first", update="{k}first:count")
    crowd.finish()
    assert first.outcome == "ok"
    scene.record()
    return crowd


def run(crowd: Crowd, **options: Any) -> Call:
    call = update(crowd, **options)
    crowd.expect("result", call)
    return call


def names(scene: Scene) -> list[str]:
    """Returns the commands for `k` since `record`, in their order. A cluster needs an extension for its channel."""
    commands = scene.commands("ACQUIRE", "GUARD", "COMMIT", "RELEASE")
    return [words[0].upper().removeprefix("LOCK.") for _, words in reversed(commands) if words[1] == "k"]


def count(scene: Scene) -> int:
    return int(scene.server.call("GET", COUNT) or 0)


def hold_back_commits(proxy: Proxy) -> tuple[threading.Event, threading.Event]:
    """Returns two events. The first is set when a commit has come, and the second lets it pass."""
    has_come, may_pass = threading.Event(), threading.Event()
    earlier = proxy.rewrite or (lambda words: words)

    def rewrite(words: list[bytes]) -> list[bytes]:
        if words[:2] == [b"LOCK.COMMIT", b"k"]:
            has_come.set()
            may_pass.wait(PATIENCE_S)
        return earlier(words)

    proxy.rewrite = rewrite
    return has_come, may_pass


@pytest.mark.setups("single", "sentinel", "cluster")
def test_update_takes_two_round_trips(scene: Scene) -> None:
    """The read runs before any reply has reached the worker, and no command follows the commit."""
    scene.setup.restrict()
    proxy = scene.setup.reroute()
    crowd = start(scene)

    def takes_two_trips() -> bool:
        before = count(scene)
        scene.server.call("SLOWLOG", "RESET")
        proxy.is_hurried.clear()
        proxy.slow_after, proxy.delay_s = rb"LOCK\.ACQUIRE\s+\$1\s+k\s", PATIENCE_S
        call = update(crowd)
        eventually("the read runs", lambda: "GUARD" in names(scene))
        proxy.is_hurried.set()
        crowd.finish()
        crowd.pause(0.5)
        assert call.outcome == "ok"
        assert "ran" in call.times
        assert count(scene) == before + 1
        return names(scene) == ["ACQUIRE", "GUARD", "COMMIT"]

    # On a busy machine, the package can take the delay for silence, and repeat its request.
    assert any(takes_two_trips() for _ in range(5))
    assert not scene.server.call("EXISTS", "k")
    assert not scene.setup.denials()


@pytest.mark.setups("single", "sentinel", "cluster")
def test_update_changes_hands_in_one_round_trip(scene: Scene) -> None:
    """Between the two commits, the server runs only the read that has waited behind the blocked request."""
    proxy = lengthen_blocks(scene)
    has_come, may_pass = hold_back_commits(proxy)
    crowd = start(scene)

    def hand_over() -> bool:
        has_come.clear()
        may_pass.clear()
        before = count(scene)
        first = update(crowd)
        assert has_come.wait(PATIENCE_S)
        second = update(crowd)
        scene.expect_waiters(1)
        provoke_block(scene)
        eventually("the read follows the blocked request", lambda: proxy.working(READ_BEHIND_BLOCK))
        may_pass.set()
        crowd.finish()
        assert (first.outcome, second.outcome, count(scene)) == ("ok", "ok", before + 2)
        commands = [entry for entry in scene.commands("ACQUIRE", "GUARD", "COMMIT", "RELEASE") if entry[1][1] == "k"]
        # A server can log a blocked command when it ends.
        latest = [words for _, words in commands if "BLOCK" not in words][:3]
        return [words[0] for words in latest] == ["LOCK.COMMIT", "LOCK.GUARD", "LOCK.COMMIT"] and "OWNER" in latest[1]

    # A waiter gives its blocked request up after a while, so a busy machine can spoil a try.
    assert any(hand_over() for _ in range(5))
    assert not scene.server.call("EXISTS", "k")
    assert scene.counter("stale_guards") == 0


@pytest.mark.setups("single", "sentinel", "cluster")
def test_endings_of_an_update(scene: Scene) -> None:
    crowd = start(scene)
    for writes, outcome, total in [("none", "ok", 0), ("raise", "error", 0), ("halt", "halted 2", 1)]:
        call = run(crowd, writes=writes)
        assert call.outcome.startswith(outcome)
        assert "done" in call.times
        assert "ran" not in call.times
        assert count(scene) == total
        scene.expect_free()

    scene.server.call("RPUSH", "{k}list", "a")
    call = run(crowd, update="{k}list")
    assert "WRONGTYPE" in call.outcome
    assert "held" not in call.times
    scene.expect_free()

    assert run(crowd, at_least=LONG).outcome == "ok"
    assert count(scene) == 2
    assert scene.hold()["ttl-ms"] > LONG / 2


@pytest.mark.setups("single", "sentinel", "cluster")
def test_update_that_gives_up_its_wait(scene: Scene) -> None:
    crowd = start(scene)
    scene.take()
    for outcome, options in {"taken": {"wait": 300}, "cancelled": {"cancel": 300}}.items():
        call = run(crowd, **options)
        assert call.outcome.startswith(outcome)
        assert "held" not in call.times
        eventually("the caller leaves the queue", lambda: not scene.queue())
    scene.free()
    assert not scene.server.call("EXISTS", "k", COUNT)


@pytest.mark.setups("single", "sentinel", "cluster")
def test_update_with_a_lost_lock_writes_nothing(scene: Scene) -> None:
    has_come, may_pass = hold_back_commits(scene.setup.reroute())
    crowd = start(scene)
    call = update(crowd)
    assert has_come.wait(PATIENCE_S)
    scene.server.call("DEL", "k")
    scene.take()
    may_pass.set()
    crowd.finish()
    assert call.outcome.startswith("lost")
    assert count(scene) == 0
    assert scene.hold()["owner"] == "other"


@pytest.mark.setups("single", "sentinel")
def test_update_with_a_lost_reply_is_unconfirmed(scene: Scene) -> None:
    proxy = scene.setup.reroute()
    crowd = start(scene)
    proxy.lose_replies(COMMIT, 1)
    assert run(crowd).outcome.startswith("unconfirmed")
    assert count(scene) == 1
    scene.expect_free()


@pytest.mark.setups("single", "sentinel")
def test_own_release_is_no_loss_of_an_update(scene: Scene) -> None:
    """The hold has ended while the commit's reply is on its way, so an extension gets 0."""
    proxy = scene.setup.reroute()
    has_come, may_pass = hold_back_commits(proxy)
    crowd = start(scene)
    call = update(crowd)
    assert has_come.wait(PATIENCE_S)
    scene.settle()  # A package may subscribe only for a hold that lasts.
    owner = scene.hold()["owner"]
    proxy.slow_after, proxy.delay_s = COMMIT, PATIENCE_S
    may_pass.set()
    scene.expect_free()
    scene.notify(owner)
    crowd.pause(1)
    proxy.is_hurried.set()
    crowd.finish()
    assert (call.outcome, count(scene)) == ("ok", 1)
    assert not scene.logged("(?i)lost")


@pytest.mark.setups("cluster")
def test_update_waits_through_a_reshard(scene: Scene) -> None:
    """The refused commit keeps the hold, so the function need not run again."""
    assert isinstance(scene.setup, Cluster)
    crowd = start(scene)
    scene.server.call("SET", COUNT, 41)
    # The lock and the counter are both here, so only the commit is refused.
    scene.take()
    call = update(crowd)
    scene.expect_waiters(1)
    target = scene.setup.open_slot()
    scene.free()
    crowd.expect("held", call)
    began = call.times["held"]
    eventually("the commit is refused", lambda: scene.calls("commit") > 1 and scene.errors("TRYAGAIN"))
    assert count(scene) == 41
    scene.setup.migrate(target, scene.server.call("KEYS", "*"))
    scene.setup.close_slot(target)
    crowd.finish()
    assert (call.outcome, count(scene), call.times["held"]) == ("ok", 42, began)
    assert not scene.server.call("EXISTS", "k")


@pytest.mark.setups("sentinel")
def test_update_goes_on_after_a_failover(scene: Scene) -> None:
    """The master dies while the function runs. A package may notice that only when it has sent the commit."""
    assert isinstance(scene.setup, Sentinel)
    crowd = start(scene)
    call = crowd.call(crowd.workers[0], "k", 3000, ttl=LONG, update=COUNT)
    crowd.expect("held", call)
    began = call.times["held"]
    scene.setup.fail_over()
    crowd.finish()
    assert call.times["held"] == began
    assert (call.outcome, count(scene)) == ("ok", 1) or call.outcome.startswith("unconfirmed")
    scene.expect_free()
    assert run(crowd).outcome == "ok"


@pytest.mark.setups("sentinel")
def test_update_whose_master_dies_with_the_commit_is_unconfirmed(scene: Scene) -> None:
    assert isinstance(scene.setup, Sentinel)
    crowd = start(scene)
    call = crowd.call(crowd.workers[0], "k", 1000, ttl=LONG, update=COUNT)
    crowd.expect("held", call)
    for replica in scene.setup.replicas:
        replica.process.send_signal(signal.SIGSTOP)
    eventually("the commit runs", lambda: count(scene) == 1)
    scene.server.kill()
    for replica in scene.setup.replicas:
        replica.process.send_signal(signal.SIGCONT)
    scene.setup.promote()
    crowd.finish()
    # On a busy machine, the replicas can have confirmed the commit before they were stopped.
    assert call.outcome.startswith("unconfirmed") or (call.outcome, count(scene)) == ("ok", 1)
    assert count(scene) <= 1
    scene.expect_free()


@pytest.mark.setups("single")
@pytest.mark.timed
def test_round_trips_of_updates_on_a_delayed_link(scene: Scene) -> None:
    scene.setup.announce(scene.setup.wire(ROUND_TRIP_S).port)
    crowd = start(scene)

    def time_of_a_job() -> float:
        call = run(crowd)
        return call.times["result"] - call.times["asks"]

    def time_between_holders() -> float:
        calls = [update(crowd) for _ in range(CALLERS)]
        crowd.finish()
        grants = sorted(call.times["held"] for call in calls)
        return (grants[-1] - grants[0]) / (CALLERS - 1)

    within(2.5 * ROUND_TRIP_S, time_of_a_job)
    within(1.4 * ROUND_TRIP_S, time_between_holders)
    assert all(call.outcome == "ok" for call in crowd.calls)
    assert count(scene) == len(crowd.calls) - 1
