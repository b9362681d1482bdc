"""The procedures of docs/KUBERNETES.md, with the lines of our values files and the restarts of each chart."""

import re
import shutil
import subprocess
import textwrap
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
import redis
from crashes import field
from load import repeating, writing
from pasting import Outcome, Terminal, find_block
from sales import sell
from servers import MODULE, PATIENCE_S, ROOT, Server, eventually
from setups import succeeds
from site_under_test import Site
from watched_group import BUSY_KEYS, LEASE_MS, UNCONFIRMED, BusyKey, call

CHARTS = ["bitnami", "valkey"]
CHANGE_PASSWORD = find_block("docs/KUBERNETES.md", "ACL SAVE")


def server_lines(chart: str) -> list[str]:
    values = (ROOT / f"packaging/{chart}-values.yml").read_text()
    [block] = re.findall(r"^(?:commonConfiguration|valkeyConfig): \|-\n((?:  .*\n)+)", values, re.MULTILINE)
    return textwrap.dedent(block).replace("/redis-lock/libredis_lock.so", MODULE).splitlines()


class Release:
    """Three pods of a StatefulSet. The first one is the master at the start."""

    def __init__(self, site: Site, chart: str, lines: list[str]) -> None:
        self.chart = chart
        self.master = site.use(*lines, module=False)
        self.pods = [self.master, *(site.add_replica(*lines, module=False) for _ in range(2))]

    def find_master(self) -> int:
        return self.master.port

    def update(self) -> None:
        """Replaces each pod with one that has the lines of the values file, the last pod first."""
        for pod in reversed(self.pods):
            if pod is self.master and self.chart == "bitnami":
                self.fail_over()
            self.stop(pod)
            self.start(pod)

    def fail_over(self) -> None:
        """Acts as the preStop hook of Bitnami's chart and its sentinel. The old master stays a paused master."""
        old = self.master
        new, other = (pod for pod in self.pods if pod is not old)
        old.call("CLIENT", "PAUSE", 600_000, "WRITE")
        offset = old.client.info()["master_repl_offset"]
        eventually("a replica has all writes", lambda: new.client.info()["slave_repl_offset"] >= offset)
        new.call("REPLICAOF", "NO", "ONE")
        other.call("REPLICAOF", "127.0.0.1", new.port)
        self.master = new

    def stop(self, pod: Server) -> None:
        pod.stop()

    def launch(self, pod: Server, *more_lines: str) -> None:
        lines = ["bind 127.0.0.1", f"port {pod.port}", *server_lines(self.chart), *more_lines]
        if pod is not self.master:
            lines.append(f"replicaof 127.0.0.1 {self.master.port}")
        (pod.folder / "redis.conf").write_text("\n".join([*lines, ""]))
        assert pod.start()

    def start(self, pod: Server) -> None:
        """Starts a pod with its old volume, and waits as the chart's probes do."""
        self.launch(pod)
        eventually("the pod is ready", lambda: self.is_ready(pod))
        # Both charts then let seconds pass. A failover before the group has settled could block a key.
        eventually("the group settles", self.has_settled)

    def is_ready(self, pod: Server) -> bool:
        return pod is self.master or pod.call("ROLE")[3] == "connected"

    @contextmanager
    def scaled_to_zero(self) -> Iterator[None]:
        for pod in reversed(self.pods):
            self.stop(pod)
        yield
        for pod in self.pods:
            self.launch(pod)
        eventually("all pods are ready", lambda: all(map(self.is_ready, self.pods)))

    def has_settled(self) -> bool:
        """Tells whether no server still remembers locks that it has dropped. A server may lack the module."""
        return not any(pod.client.info("redislock").get("redislock_note_pages") for pod in self.pods)

    def await_grant(self, key: str) -> None:
        eventually("a grant is confirmed", lambda: succeeds(self.master, "LOCK.ACQUIRE", key, "alice", LEASE_MS))


class ReleaseWithSecret(Release):
    """Valkey's chart with its secret, and with the readiness probe of our values."""

    def __init__(self, site: Site) -> None:
        super().__init__(site, "valkey", server_lines("valkey"))
        self.site = site
        self.secret = site.folder / "default"
        with self.scaled_to_zero():
            self.secret.write_text("old")

    def launch(self, pod: Server, *more_lines: str) -> None:
        """Reads the secret once, as the chart's init container does."""
        password = self.secret.read_text()
        (pod.folder / "users.acl").write_text(f"user default on >{password} ~* &* +@all\n")
        super().launch(pod, "aclfile users.acl", "masteruser default", f"masterauth {password}", *more_lines)
        pod.client = redis.Redis("127.0.0.1", pod.port, password=password, decode_responses=True, protocol=3)

    def localize(self, script: str) -> str:
        return script.replace("/valkey-users/", f"{self.secret.parent}/").replace("valkey-cli", "redis-cli -p $PORT")

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs a script as in a pod. The variable PORT says in which one."""
        script = self.localize(script)
        return subprocess.run(["sh", "-c", script], capture_output=True, text=True, timeout=PATIENCE_S)

    def is_ready(self, pod: Server) -> bool:
        values = (ROOT / "packaging/valkey-values.yml").read_text()
        [probe] = re.findall(r"- \|\n((?: {10}.*\n)+)", values)
        # In place of the probe's pause, `start` waits until the group has settled.
        return self.run(f"PORT={pod.port}\nsleep() {{ :; }}\n{probe}").returncode == 0

    def accept_password(self, block: str = CHANGE_PASSWORD, failing: str = "") -> Outcome:
        """Pastes the page's block for the password `new`. A step is the name of a pod and a command for its server."""
        ports = " ".join(f"valkey-{number}) port={pod.port} ;;" for number, pod in enumerate(self.pods))
        kubectl = f"""kubectl() {{
          case $3 in {ports} esac
          while read -r line; do step "$3 $line" && echo "$line" || echo FAILING; done | PORT=$port "${{@:5}}"
        }}"""
        terminal = Terminal(self.site, self.master, kubectl, "openssl() { step openssl && echo new; }")
        return terminal.paste(self.localize(block), failing)


class UnconfirmedRelease(Release):
    """Our values, with confirmed grants switched off."""

    def __init__(self, site: Site, chart: str) -> None:
        super().__init__(site, chart, [*server_lines(chart), UNCONFIRMED])

    def launch(self, pod: Server, *more_lines: str) -> None:
        super().launch(pod, UNCONFIRMED, *more_lines)


@contextmanager
def locking(release: Release) -> Iterator[None]:
    """Keeps keys busy, and lets Bob try for Alice's lock. Checks that no key is blocked, and that Alice holds on."""
    keys = [BusyKey(f"busy:{number}") for number in range(BUSY_KEYS)]
    release.await_grant("held")
    token = release.master.call("LOCK.FENCE", "held")
    extensions: set[int] = set()
    tokens_of_bob: set[int | None] = set()

    def compete(client: redis.Redis, _: int) -> None:
        tokens_of_bob.add(call(client, "LOCK.ACQUIRE", "held", "bob", LEASE_MS))
        extensions.add(call(client, "LOCK.EXTEND", "held", "alice", LEASE_MS))

    def expect_grants() -> None:
        # The first grant may be older than this call.
        goals = {key: key.grants + 2 for key in keys}
        eventually("no key is blocked", lambda: all(key.grants >= goal for key, goal in goals.items()))

    with ExitStack() as clients:
        for step in compete, *(key.step for key in keys):
            clients.enter_context(repeating(release.find_master, step, 0.02))
        expect_grants()
        eventually("Alice extends her lease", lambda: extensions)
        yield
        expect_grants()
    assert tokens_of_bob == {None}
    assert extensions == {1}
    assert release.master.call("LOCK.FENCE", "held", token) == 1


@pytest.mark.parametrize("chart", CHARTS)
def test_an_update_blocks_no_key_and_costs_no_holder(site: Site, chart: str) -> None:
    release = Release(site, chart, server_lines(chart))
    with locking(release):
        release.update()


@pytest.mark.parametrize("chart", CHARTS)
def test_without_confirmed_grants_an_update_pauses_only_until_the_masters_pod_is_back(site: Site, chart: str) -> None:
    release = UnconfirmedRelease(site, chart)
    with locking(release):
        release.update()
        eventually("the pause ends", lambda: field(release.master, "quarantine_cause") == "none", 10)


@pytest.mark.parametrize("chart", CHARTS)
def test_our_values_accept_commits_and_guarded_writes(site: Site, chart: str) -> None:
    release = Release(site, chart, server_lines(chart))
    release.await_grant("sale")
    sell(release.master)
    assert release.master.call("LOCK.GUARD", "sale", release.master.call("LOCK.FENCE", "sale"), "INCR", "sold") == 2


@pytest.mark.parametrize("chart", CHARTS)
def test_a_release_with_data_gets_the_module_and_keeps_its_data(site: Site, chart: str) -> None:
    release = Release(site, chart, ["appendonly yes"])
    with writing(release.find_master) as written:
        eventually("the client writes", lambda: written)
        release.update()
    assert set(map(str, written)) <= release.master.call("SMEMBERS", "{b}written")
    release.await_grant("first")


@pytest.mark.parametrize("chart", CHARTS)
def test_new_servers_stop_locks_for_minutes_and_not_for_a_day(site: Site, chart: str) -> None:
    alone = site.use(*server_lines(chart), module=False)
    assert 0 < alone.client.info("redislock")["redislock_quarantine_left_ms"] <= 602_000


def test_the_pages_change_of_the_password_costs_no_holder(site: Site) -> None:
    release = ReleaseWithSecret(site)
    release.await_grant("held")
    assert release.accept_password().expect_success().split() == ["OK"] * 9
    release.secret.write_text("new")
    # A drain can stop the master before the rollout does.
    release.stop(release.master)
    release.start(release.master)
    release.await_grant("after the drain")
    release.update()
    release.await_grant("after the rollout")
    assert release.master.call("LOCK.EXTEND", "held", "alice", LEASE_MS) == 1


@pytest.mark.parametrize("step", ["openssl", "valkey-0 ACL SETUSER", "valkey-2 ACL SAVE", "valkey-1 CONFIG SET"])
def test_a_change_of_the_password_that_fails_opens_no_server_and_cuts_no_link(site: Site, step: str) -> None:
    release = ReleaseWithSecret(site)
    release.accept_password(failing=step).expect_stop_at(step)
    for pod in release.pods:
        with pytest.raises(redis.AuthenticationError):
            pod.call("AUTH", "default", "")
    assert release.master.call("CLIENT", "KILL", "TYPE", "replica") == 2
    eventually("both replicas log in again", lambda: len(release.master.call("ROLE")[2]) == 2)


def test_a_new_password_in_the_secret_alone_leaves_the_pods_ready(site: Site) -> None:
    release = ReleaseWithSecret(site)
    release.secret.write_text("new")
    assert all(map(release.is_ready, release.pods))

    last = release.pods[2]
    release.stop(last)
    release.launch(last)
    eventually("the master refuses the replica", lambda: "WRONGPASS" in (last.folder / "log").read_text())
    assert not release.is_ready(last)
    release.await_grant("while the rollout waits")

    recovery = CHANGE_PASSWORD.replace(" valkey-2;", ";").replace("$(cat /valkey-users/default)", "old")
    release.accept_password(recovery).expect_success()
    eventually("the rollout goes on", lambda: release.is_ready(last))
    release.secret.unlink()
    assert not release.is_ready(release.master)


def restore(site: Site, count: int) -> tuple[Release, int]:
    """Restores the first volumes from before Alice's grant, without redislock.complete. Also returns her token."""
    release = Release(site, "valkey", server_lines("valkey"))
    release.await_grant("first")
    with release.scaled_to_zero():
        for pod in release.pods:
            shutil.copytree(pod.folder, pod.folder.with_suffix(".snapshot"))
    release.await_grant("second")
    token = release.master.call("LOCK.ACQUIRE", "held", "alice", 600_000)
    with release.scaled_to_zero():
        for pod in release.pods[:count]:
            shutil.rmtree(pod.folder)
            pod.folder.with_suffix(".snapshot").rename(pod.folder)
            (pod.folder / "redislock.complete").unlink()
    return release, token


def test_a_holder_outlasts_the_restore_of_the_masters_volume(site: Site) -> None:
    release, token = restore(site, 1)
    release.await_grant("third")
    assert release.master.call("LOCK.ACQUIRE", "held", "bob", LEASE_MS) is None
    assert release.master.call("LOCK.FENCE", "held", token) == 1


def test_the_master_waits_after_the_restore_of_two_volumes(site: Site) -> None:
    release, _ = restore(site, 2)
    eventually(
        "it knows why", lambda: release.master.client.info("redislock")["redislock_doubt_reason"] == "new-server"
    )
    assert release.master.client.info("redislock")["redislock_quarantine_left_ms"] > 500_000
    assert not succeeds(release.master, "LOCK.ACQUIRE", "held", "bob", LEASE_MS)
    # Early in a doubt, a request still waits for a replica, and then gets NOREPLICAS.
    with pytest.raises(redis.ResponseError, match=r"QUARANTINE|NOREPLICAS"):
        release.master.call("LOCK.ACQUIRE", "free", "bob", LEASE_MS)


def test_three_restored_volumes_forget_a_lease_so_the_operator_must_wait(site: Site) -> None:
    release, token = restore(site, 3)
    release.await_grant("third")
    assert release.master.call("LOCK.ACQUIRE", "held", "bob", LEASE_MS) > token
    assert release.master.call("LOCK.FENCE", "held", token) == 0
