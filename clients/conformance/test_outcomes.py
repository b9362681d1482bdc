"""The table of guards and commits in clients/DESIGN.md, for writes. The judge is a counter in the data.

Each write increments a counter of its own. test_repeats.py has the column of reads, and the limits of the repeats.
"""

import itertools
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import partial

import pytest
import replies
from proxy import Refusals
from replies import SENTENCES
from scene import CLOSING_S, Scene, acquire, release, send
from servers import Server, eventually
from setups import HOST, SLOT, Cluster, Sentinel, Single, succeeds, wait_for_link

State = Callable[[Single], AbstractContextManager[None]]
WRITE = rb"LOCK\.(GUARD|COMMIT)"
VERBS = "guard", "commit"
# This outlasts the time that the packages give a write.
SILENCE_S = 17


class Writer:
    """A holder of `k`. A proxy counts the tries of its writes, and can act just before the server gets one."""

    def __init__(self, scene: Scene) -> None:
        self.scene = scene
        self.numbers = itertools.count()
        self.counter = ""
        self.refusals = Refusals(b"LOCK.GUARD", b"LOCK.COMMIT")
        self.on_try: Callable[[list[bytes]], object] = lambda words: None
        self.proxy = scene.setup.reroute()
        self.proxy.rewrite = self.rewrite
        self.worker = scene.worker()
        acquire(self.worker)

    def rewrite(self, words: list[bytes]) -> list[bytes]:
        if words[0].upper() in self.refusals.names:
            self.on_try(words)
        return self.refusals(words)

    @property
    def tries(self) -> int:
        return self.refusals.seen

    @property
    def runs(self) -> int:
        return int(self.scene.server.call("GET", self.counter) or 0)

    def begin(self, verb: str, *more: str) -> None:
        self.counter = f"{{k}}count{next(self.numbers)}"
        self.refusals.seen = 0
        self.worker.send(" then ".join([f"send {verb} INCR {self.counter}", *more]))

    def begin_in(self, state: State, verb: str) -> ExitStack:
        """The state begins only when the write is under way. Otherwise, a login or a PING could get its error."""
        stack = ExitStack()
        self.on_try = lambda words: self.tries or stack.enter_context(state(self.scene.setup))
        self.begin(verb)
        eventually("the write is sent", lambda: self.tries)
        self.on_try = lambda words: None
        return stack

    def read(self) -> str:
        return self.worker.read("sent")

    def expect(self, outcome: str | tuple[str, ...], runs: int, seen: str = "") -> None:
        seen = seen or self.read()
        assert self.runs == runs, f"the write has run {self.runs} times, and the caller got: {seen}"
        assert seen.startswith(outcome), f"expected {outcome!r}, got {seen!r}"
        assert outcome == "ok" or self.tries == 1, f"the write was sent {self.tries} times: {seen}"


def count_failures(server: Server, verb: str) -> int:
    stats = server.client.info("commandstats").get(f"cmdstat_lock.{verb}")
    return int(stats["rejected_calls"] + stats["failed_calls"]) if stats else 0


def expect_repeat(writer: Writer, verb: str, code: str, state: State | None) -> None:
    scene = writer.scene
    errors, failures = scene.errors(code), count_failures(scene.server, verb)
    if state:
        with writer.begin_in(state, verb):
            eventually(f"the {verb} gets {code}", lambda: count_failures(scene.server, verb) > failures)
    else:
        writer.refusals.begin(SENTENCES[code], 1)
        writer.begin(verb)
    writer.expect("ok", runs=1)
    assert writer.tries > 1, code
    assert scene.errors(code) > errors


@pytest.mark.setups("sentinel", "single", "cluster")
def test_write_is_repeated_after_a_temporary_refusal(scene: Scene) -> None:
    # With confirmed grants, each of these states would be followed by a quarantine.
    scene.server.call("CONFIG", "SET", "redislock.confirm-grants", "no")
    states: dict[str, State] = {"LOADING": replies.loading}
    if isinstance(scene.setup, Cluster):
        states.update(TRYAGAIN=replies.open_slot)
    else:
        states.update(READONLY=replies.demoted, MASTERDOWN=replies.without_master)
    writer = Writer(scene)
    for code in "LOADING", "MASTERDOWN", "READONLY", "TRYAGAIN":
        for verb in VERBS:
            expect_repeat(writer, verb, code, states.get(code))
    scene.server.call("CONFIG", "SET", "appendonly", "yes")
    expect_repeat(writer, "guard", "QUARANTINE", None)  # test_defaults.py has a real one.
    expect_repeat(writer, "commit", "QUARANTINE", replies.in_doubt)


@pytest.mark.setups("single", "sentinel", "cluster")
def test_write_is_repeated_if_it_was_never_sent(scene: Scene) -> None:
    writer = Writer(scene)
    for verb in VERBS:
        writer.proxy.refuse()
        time.sleep(CLOSING_S)
        writer.begin(verb)
        time.sleep(0.5)
        writer.proxy.listen()
        writer.expect("ok", runs=1)


@pytest.mark.setups("cluster")
@pytest.mark.parametrize("verb", VERBS)
def test_write_is_repeated_after_too_many_redirections(scene: Scene, verb: str) -> None:
    """The keys have left the source of a reshard, but the target has given up the slot. Each names the other."""
    assert isinstance(scene.setup, Cluster)
    writer = Writer(scene)
    scene.settle()
    target = scene.setup.migrate_keys()
    target.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
    writer.begin(verb)
    eventually("the write goes in circles", lambda: writer.tries > 10)
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", scene.server.call("CLUSTER", "MYID"))
    scene.setup.close_slot(target)
    writer.expect("ok", runs=1)


@pytest.mark.setups("cluster")
def test_write_while_the_cluster_is_down(scene: Scene) -> None:
    """A write that waits for its replicas gets the same error."""
    writer = Writer(scene)
    for verb in VERBS:
        with writer.begin_in(replies.cluster_down, verb):
            seen = writer.read()
        writer.expect("unconfirmed", runs=0, seen=seen)


@pytest.mark.setups("cluster", "single", "sentinel")
def test_write_that_the_server_refuses_has_not_run(scene: Scene) -> None:
    writer = Writer(scene)
    states: dict[str, State] = {
        "BUSY": replies.busy,
        "MISCONF": replies.unable_to_save,
        "NOPERM": replies.without_rights,
        "NOREPLICAS": partial(replies.setting, name="min-replicas-to-write", value=3),
        "OOM": partial(replies.setting, name="maxmemory", value=1),
    }
    for verb in VERBS:
        for code, state in states.items():
            before = scene.errors(code)
            with writer.begin_in(state, verb):
                seen = writer.read()
            writer.expect("error", runs=0, seen=seen)
            assert scene.errors(code) > before, seen
        writer.refusals.begin(replies.STOPPED, 1)
        writer.begin(verb)
        writer.expect("error", runs=0)

    writer.begin("commit", "KEYS *")
    writer.expect("error", runs=0)
    if isinstance(scene.setup, Cluster):
        writer.begin("commit", "GET {other}slot")
        writer.expect("error", runs=0)
    if not isinstance(scene.setup, Sentinel):
        writer.begin("commit2")
        writer.expect("error", runs=0)
    writer.on_try = lambda words: scene.server.call("DEL", "k")
    writer.begin("commit")
    writer.expect("lost", runs=0)


@pytest.mark.setups("cluster", "single", "sentinel")  # The client of a cluster has the most repeats of its own.
def test_write_that_may_have_run_is_not_repeated(scene: Scene) -> None:
    writer = Writer(scene)
    for verb in VERBS:
        writer.proxy.lose_replies(WRITE, 1)
        writer.begin(verb)
        writer.expect("unconfirmed", runs=1)

    writer.on_try = lambda words: writer.refusals.left and scene.server.call(*words)
    unknown = "ASKED the server in vain"  # It only begins like a redirection.
    interruptions = SENTENCES["UNBLOCKED"], SENTENCES["CLUSTERDOWN"]
    for verb in VERBS:
        for error in *interruptions, replies.INTERNAL_ERROR, *replies.OF_PROXIES, unknown:
            writer.refusals.begin(error, 1)
            writer.begin(verb)
            # A guard passes on its command's ERR, and Python's libraries remove that word.
            is_clear = verb == "commit" or error not in replies.OF_PROXIES
            writer.expect("unconfirmed" if is_clear else ("unconfirmed", "error"), runs=1)
    release(writer.worker)


@pytest.mark.setups("single", "sentinel", "cluster")
def test_guarded_write_keeps_the_error_of_its_command(scene: Scene) -> None:
    worker = scene.worker()
    acquire(worker)
    send(worker, "guard XGROUP CREATE {k}stream group 0 MKSTREAM", "ok")
    for command, text in {
        "XGROUP CREATE {k}stream group 0": "BUSYGROUP",
        "XGROUP SETID {k}stream other 0": "NOGROUP",
        "RESTORE {k}stream 0 data": "BUSYKEY",
        "INCR {k}stream": "wrong kind of value",
        "RENAME {k}missing {k}new": "no such key",
    }.items():
        seen = send(worker, f"guard {command}", "error")
        assert text in seen
        assert "HALTED" not in seen
    release(worker)


@pytest.mark.setups("single", "sentinel", "cluster")
@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.load
def test_write_that_meets_silence_is_not_repeated(scene: Scene, verb: str) -> None:
    writer = Writer(scene)
    writer.proxy.slow_after = WRITE
    writer.proxy.delay_s = 10 * SILENCE_S
    writer.begin(verb)
    eventually("the write runs", lambda: writer.runs)
    time.sleep(SILENCE_S)
    writer.proxy.close(WRITE)  # Rust waits for as long as another connection answers.
    writer.expect("unconfirmed", runs=1)


@pytest.mark.setups("cluster", "single", "sentinel")
def test_write_whose_error_quotes_another_error_is_not_repeated(scene: Scene) -> None:
    def quote(words: list[bytes]) -> None:
        """The words of a worker have no spaces."""
        words[-1] = f"-{sentence}".encode()

    writer = Writer(scene)
    writer.on_try = quote
    for sentence in [*SENTENCES.values(), f"MOVED {SLOT} {HOST}:{scene.server.port}", "ERR unknown command"]:
        writer.begin("commit", "XPENDING {k}stream group")
        writer.expect("halted 2", runs=1)
        writer.worker.send("send guard EXPIRE {k}data 1 option")
        assert sentence.lower().rstrip(".") in writer.worker.read("sent error").lower()
        assert writer.tries == 2, sentence


def add_replicas(scene: Scene) -> list[Server]:
    """Makes sure that the master of `k` has confirmed grants and two replicas."""
    setup = scene.setup
    if isinstance(setup, Sentinel):
        return setup.replicas
    if isinstance(setup, Cluster):
        replicas = [setup.add_replica() for _ in range(2)]
    else:
        replicas = [setup.start(f"replicaof {HOST} {scene.server.port}") for _ in range(2)]
    for replica in replicas:
        wait_for_link(replica)
    for server in *replicas, scene.server:
        server.call("CONFIG", "SET", "cluster-allow-replica-migration", "no", "appendonly", "yes")
        server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")
    return replicas


@pytest.mark.setups("sentinel", "single", "cluster")
def test_commit_that_awaits_a_replica_is_not_repeated(scene: Scene) -> None:
    """First the wait times out. Then a demotion ends it, with another sentence, unless the machine is too busy."""
    prompt, late = add_replicas(scene)
    writer = Writer(scene)
    probe = "LOCK.COMMIT", "k", scene.server.call("LOCK.FENCE", "k"), "REPLICAS", 2, 2, "INCR", "{k}probe"
    eventually("both replicas confirm a commit", lambda: succeeds(scene.server, *probe))
    late.freeze()
    writer.begin("commit2")
    writer.expect("unconfirmed", runs=1)

    writer.begin("commit2")
    eventually("one replica has the commit", lambda: prompt.call("KEYS", writer.counter))
    if isinstance(scene.setup, Cluster):
        scene.setup.take_over(prompt)
    else:
        scene.demote_for_a_moment()
    writer.expect("unconfirmed", runs=1)


@pytest.mark.setups("sentinel")
@pytest.mark.server("valkey-9")
def test_commits_run_once_in_a_coordinated_failover(scene: Scene) -> None:
    """The failover waits only for the near replica, so it meets a commit that still awaits the distant one."""
    setup = scene.setup
    assert isinstance(setup, Sentinel)
    near, distant = setup.replicas
    setup.exclude(distant)
    # The sentinel promotes no replica whose INFO is older than three periods.
    setup.sentinel.call("SENTINEL", "DEBUG", "info-period", 10_000)
    distant.call("REPLICAOF", HOST, setup.wire(0.7).port)
    wait_for_link(distant)
    setup.sentinel.call("SENTINEL", "SET", "main", "quorum", 1)
    worker = scene.worker()
    acquire(worker)
    outcomes: list[str] = []

    def commit(during: Callable[[], object] = lambda: None) -> bool:
        worker.send(f"send commit2 INCR count{len(outcomes)}")
        during()
        outcomes.append(worker.read("sent"))
        return outcomes[-1] == "ok"

    def fail_over() -> None:
        eventually("the commit runs", lambda: near.call("EXISTS", f"count{len(outcomes)}"))
        eventually("it begins", lambda: succeeds(setup.sentinel, "SENTINEL", "FAILOVER", "main", "COORDINATED"))

    eventually("both replicas confirm a commit", commit)
    commit(during=fail_over)
    eventually("the new master commits", lambda: commit() and "cmdstat_lock.commit" in near.client.info("commandstats"))
    possible_runs = {"ok": [1], "unconfirmed": [0, 1], "error": [0]}
    for number, outcome in enumerate(outcomes):
        assert int(near.call("GET", f"count{number}") or 0) in possible_runs[outcome.split()[0]], outcome
    release(worker)
