"""The steps of docs/KUBERNETES.md for a new disk, as typed. Each step can fail."""

import re
import shutil

import pytest
from crashes import field
from pasting import Outcome, Terminal, find_block
from sales import is_free, sales, sell
from servers import ROOT, eventually
from setups import has_recovered
from site_under_test import Site, choose_server, url
from test_helm_values import Release, ReleaseWithSecret, server_lines
from test_replace_disk import await_successor, empty_disk
from test_restore import checker_of_the_servers_version
from test_start_order import cut_off

__all__ = ["checker_of_the_servers_version"]

PAGE = "docs/KUBERNETES.md"
DELETE_CLAIM = find_block(PAGE, "GET-MASTER-ADDR-BY-NAME")
STOP_POD_0 = find_block(PAGE, "--cascade=orphan")
FILL_VOLUME = find_block(PAGE, "appendonly.aof")
IS_READY = "The volume is ready."


class Kubectl(Terminal):
    """A shell whose `kubectl` asks the test, as `systemctl` does. Alice holds `held`, and has made one commit."""

    def __init__(self, site: Site, release: Release, *setup: str) -> None:
        super().__init__(site, release.pods[0], *setup)
        self.release = release
        release.await_grant("held")
        self.token = release.master.call("LOCK.FENCE", "held")
        release.master.call("SET", "ordinary", "kept")
        sell(release.master)
        self.expect_sales(1)

    def expect_sales(self, count: int) -> None:
        """Also checks the ordinary data and Alice's lock."""
        release = self.release
        eventually("the group recovers", lambda: all(map(has_recovered, release.pods)))
        release.await_grant(f"free:{release.master.process.pid}")
        eventually("all pods are level", lambda: len({sales(pod) for pod in release.pods}) == 1)
        assert sales(release.master) == (count, count)
        assert release.master.call("GET", "ordinary") == ("kept" if count else None)
        assert release.master.call("LOCK.FENCE", "held", self.token) == 1
        assert not is_free(release.master, "held")


class Bitnami(Kubectl):
    """One sentinel stands for all three. It fails over only when the test lets it."""

    def __init__(self, site: Site) -> None:
        release = Release(site, "bitnami", server_lines("bitnami"))
        watch = [f"monitor mymaster 127.0.0.1 {release.master.port} 1", "down-after-milliseconds mymaster 30000"]
        self.sentinel = site.add_sentinel(*(f"sentinel {it}" for it in watch))
        site.url = url(self.sentinel, scheme="redis+sentinel") + "/mymaster"
        names = "; ".join(
            f"s/^{pod.port}$/redis-node-{n}.redis-headless.default/" for n, pod in enumerate(release.pods)
        )
        kubectl = f"""kubectl() {{
          if [ $1 = exec ]; then step "$@" && "${{@:6}}" | sed '{names}'; else systemctl "$@"; fi
        }}"""
        super().__init__(site, release, kubectl, "export REDIS_PASSWORD_FILE=/dev/null")
        self.is_claim_deleted = False
        eventually("it knows the replicas", lambda: len(self.sentinel.call("SENTINEL", "REPLICAS", "mymaster")) == 2)

    def localize(self, block: str) -> str:
        return block.replace("26379", str(self.sentinel.port))

    def serve(self, action: str, service: str = "", *rest: str) -> int:
        """A claim goes with its pod. The next pod follows the master that a sentinel names, or is that master."""
        if (action, service, *rest) == ("delete", "pvc", "redis-data-redis-node-0", "--wait=false"):
            self.is_claim_deleted = True
            return 0
        if (action, service, *rest) != ("delete", "pod", "redis-node-0"):
            return 1
        self.server.kill()
        if self.is_claim_deleted:
            empty_disk(self.server)
        port = int(self.sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1])
        self.release.master = next(pod for pod in self.release.pods if pod.port == port)
        self.release.launch(self.server)
        return 0


class Valkey(Kubectl):
    """The folder of pod 0 is its volume, which the pod `new-disk` mounts too."""

    def __init__(self, site: Site) -> None:
        release = ReleaseWithSecret(site)
        self.secrets = f"{release.secret.parent}/"
        pods = " ".join(f"valkey-{n}) port={pod.port} data={pod.folder} ;;" for n, pod in enumerate(release.pods))
        kubectl = f"""
        find_pod() {{ case $1 in {pods} new-disk) data={release.master.folder} ;; esac; }}
        path() {{ find_pod "${{1%%:*}}"; echo "${{1/*:\\/data/$data}}"; }}
        kubectl() {{
          case $1 in
            exec) step "$@" && find_pod $2 && shift 3 && PORT=$port "${{@/#\\/data/$data}}" ;;
            cp) step "$@" && cp "$(path $2)" "$(path $3)" ;;
            *) systemctl "$@" ;;
          esac
        }}"""
        cli = site.folder / "valkey-cli"
        cli.write_text('#!/bin/sh\nexec redis-cli -p "$PORT" "$@"\n')
        cli.chmod(0o755)
        # The function of the first block stays in the shell.
        on_pod = self.localize(STOP_POD_0.splitlines()[0])
        super().__init__(site, release, kubectl, f"cd {site.folder}", on_pod)
        self.has_statefulset = True
        self.has_helper = False

    def localize(self, block: str) -> str:
        return block.replace("/valkey-users/", self.secrets).replace("valkey-check-rdb", "redis-check-rdb")

    def serve(self, action: str, service: str = "", *rest: str) -> int:
        match action, service, *rest:
            case "delete", "statefulset", "valkey", "--cascade=orphan", *_:
                self.has_statefulset = False
            case "delete", "pod", "valkey-0", *_:
                if self.server.process.poll() is None:
                    self.release.stop(self.server)
                if self.has_statefulset:
                    self.release.launch(self.server)
            case "delete", "-f", "new-disk.yml", "--ignore-not-found" if self.server.process.poll() is not None:
                empty_disk(self.server)
                self.has_helper = False
            case "create", "-f", "new-disk.yml" if not self.has_helper:
                self.has_helper = True
            case "wait", *_ if self.has_helper:
                pass
            case "delete", "pod", "new-disk":
                self.has_helper = False
            case _:
                return 1
        return 0

    def stop_pod_0(self) -> str:
        """Returns the next block, with the name of the replica that has the larger offset."""
        first, second = map(int, re.findall(r"offset:(\d+)", self.paste(STOP_POD_0).expect_success()))
        return FILL_VOLUME.replace("replica=valkey-1", f"replica=valkey-{1 if first >= second else 2}")

    def upgrade(self, filling: Outcome) -> None:
        assert filling.expect_success().splitlines()[-1] == IS_READY
        assert not self.has_helper
        self.release.launch(self.server)


@pytest.mark.parametrize("chart", [Bitnami, Valkey])
def test_without_the_check_a_masters_pod_with_an_empty_volume_erases_its_replicas(
    site: Site, chart: type[Bitnami | Valkey]
) -> None:
    shell = chart(site)
    shell.server.kill()
    empty_disk(shell.server)
    shell.release.launch(shell.server)
    eventually("both lose the commit", lambda: all(sales(pod) == (0, 0) for pod in shell.release.pods))
    shell.expect_sales(0)


@pytest.mark.parametrize("is_lost", [False, True])
def test_bitnamis_master_keeps_its_claim_until_it_is_replaced(site: Site, is_lost: bool) -> None:
    shell = Bitnami(site)
    if is_lost:
        shell.server.kill()
    shell.paste(DELETE_CLAIM).expect_stop_at("exec")
    if is_lost:
        shell.sentinel.call("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 3000)
        await_successor(shell.release.pods[1:])
    else:
        site.shell("redis-lock failover")
    shell.paste(DELETE_CLAIM).expect_success()
    assert shell.release.master is not shell.server
    shell.expect_sales(1)


@pytest.mark.parametrize("step", ["exec", "delete pvc", "delete pod"])
def test_a_failed_step_with_bitnamis_chart_can_be_repeated(site: Site, step: str) -> None:
    shell = Bitnami(site)
    site.shell("redis-lock failover")
    shell.paste(DELETE_CLAIM, step).expect_stop_at(step)
    shell.paste(DELETE_CLAIM).expect_success()
    shell.expect_sales(1)


@pytest.mark.parametrize("program", [None, "valkey-9"])
def test_a_planned_replacement_of_valkeys_pod_0_loses_nothing(
    site: Site, monkeypatch: pytest.MonkeyPatch, program: str | None
) -> None:
    if program:
        choose_server(monkeypatch, program)
    shell = Valkey(site)
    block = shell.stop_pod_0()
    # The machine's checker cannot read the snapshots of a newer server.
    shell.upgrade(shell.paste(block.replace("valkey-check-rdb", "test -s") if program else block))
    shell.expect_sales(1)
    sell(shell.server)
    shell.release.update()
    shell.expect_sales(2)


@pytest.mark.parametrize("behind", [1, 2])
def test_valkeys_pod_0_gets_the_commit_that_only_one_replica_has(site: Site, behind: int) -> None:
    shell = Valkey(site)
    with cut_off(shell.release.pods[behind]):
        sell(shell.server)
        shell.server.kill()
    empty_disk(shell.server)
    assert sales(shell.release.pods[behind]) == (1, 1)
    shell.upgrade(shell.paste(shell.stop_pod_0()))
    shell.expect_sales(2)


def test_each_failed_step_with_valkeys_chart_can_be_repeated(site: Site) -> None:
    shell = Valkey(site)
    for step in "delete statefulset", "delete pod", "exec valkey-1", "exec valkey-2":
        shell.paste(STOP_POD_0, step).expect_stop_at(step)
    block = shell.stop_pod_0()
    for step in "INFO", "SAVE", "dump.rdb", "delete -f", "create", "wait", "cp valkey.rdb", "check-rdb", "delete pod":
        outcome = shell.paste(block, step)
        outcome.expect_stop_at(step)
        assert IS_READY not in outcome.output
    shell.upgrade(shell.paste(block))
    shell.expect_sales(1)


def test_valkeys_pod_0_keeps_its_claim_while_it_runs(site: Site) -> None:
    shell = Valkey(site)
    shell.paste(FILL_VOLUME).expect_stop_at("INFO")
    shell.expect_sales(1)


def test_a_snapshot_that_the_replica_cannot_write_stops_the_steps(site: Site) -> None:
    shell = Valkey(site)
    block = shell.stop_pod_0()
    for pod in shell.release.pods[1:]:
        (pod.folder / "dump.rdb").unlink(missing_ok=True)
        (pod.folder / "dump.rdb").mkdir()
    shell.paste(block).expect_stop_at("SAVE")


def test_a_copy_that_is_cut_short_stops_the_steps(site: Site) -> None:
    shell = Valkey(site)
    # Two copies lose the checksum. A cut inside the module's data can make the checker of Redis 7.0 hang.
    shell.setup.append('cp() { head -c -4 "$1" >"$2"; }')
    shell.paste(shell.stop_pod_0()).expect_stop_at("check-rdb")


def test_the_pod_for_the_copy_mounts_the_claim_of_pod_0() -> None:
    [manifest] = re.findall(r"```yaml\n([^`]*name: new-disk[^`]*)```", (ROOT / PAGE).read_text())
    assert re.findall(r"(?:claimName|name): (valkey-data[\w-]*)", manifest) == ["valkey-data-valkey-0"] * 2
    assert "mountPath: /data}" in manifest


def test_pod_0_can_start_with_a_copy_of_a_replicas_volume(site: Site) -> None:
    shell = Valkey(site)
    first, second, _ = shell.release.pods
    with shell.release.scaled_to_zero():
        shutil.rmtree(first.folder)
        shutil.copytree(second.folder, first.folder)
        (first.folder / "redislock.complete").unlink()
    shell.expect_sales(1)


def test_after_a_crash_of_all_pods_bitnamis_pod_0_erases_the_commits_that_it_lacks(site: Site) -> None:
    release = Bitnami(site).release
    first, *others = release.pods
    site.shell("redis-lock failover")
    with cut_off(first):
        master = await_successor(others)
        eventually("the master drops the replica", lambda: field(master, "counted_replicas") == 1)
        sell(master)
        for pod in others:
            pod.kill()
    first.kill()
    # No sentinel answers, so the first pod is the master.
    for pod in release.pods:
        release.launch(pod)
    eventually("the second commit is gone", lambda: [sales(pod) for pod in release.pods] == [(1, 1)] * 3)
