"""The init container `check-volume` of both values files keeps a master with an empty volume from starting."""

import os
import subprocess
from typing import Any

import pytest
import yaml
from sales import sell
from servers import PATIENCE_S, ROOT, Server, eventually
from site_under_test import Site
from test_helm_values import CHARTS, Release, server_lines
from test_replace_disk import empty_disk

PASSWORD = "secret"


def init_container(chart: str) -> Any:
    values = yaml.safe_load((ROOT / f"packaging/{chart}-values.yml").read_text())
    containers = values["replica"]["initContainers"] if chart == "bitnami" else values["extraInitContainers"]
    [check] = [it for it in containers if it["name"] == "check-volume"]
    return check


class Pods:
    """Stands in for the names of Kubernetes. Pod N is called `node-N.headless`, as long as it exists."""

    def __init__(self, site: Site, chart: str) -> None:
        self.site = site
        self.release = Release(site, chart, server_lines(chart))
        self.existing = dict(enumerate(self.release.pods))
        self.has_dns = True
        self.bin = site.folder / "bin"
        self.bin.mkdir()
        (self.bin / "redis-lock-check-volume").symlink_to(ROOT / "packaging/check-volume")
        self.install("hostname", "echo headless")

    def install(self, name: str, script: str) -> None:
        (self.bin / name).write_text(f"#!/bin/bash\n{script}\n")
        (self.bin / name).chmod(0o755)

    def install_names(self) -> None:
        names = {f"node-{number}.headless": pod.port for number, pod in self.existing.items()}
        known = " ".join([*names, "kubernetes.default"]) if self.has_dns else ""
        self.install("getent", f'[[ " {known} " == *" $2 "* ]]')
        to_ports = "".join(f'set -- "${{@/{name}/127.0.0.1:{port}}}"\n' for name, port in names.items())
        master = self.release.pods.index(self.release.master)
        to_name = f"s/^master_host:127.0.0.1/master_host:node-{master}.headless.default.svc/"
        self.install("redis-cli", f"{to_ports}PATH=${{PATH#*:}} redis-cli \"$@\" | sed '{to_name}'")

    def check(self, number: int, **env: str) -> str:
        """Runs the container's command in a pod. Returns its refusal, or nothing if the pod may start."""
        self.install_names()
        container = init_container(self.release.chart)
        [mount] = container["volumeMounts"]
        folder = self.release.pods[number].folder
        command = [word.replace(mount["mountPath"], str(folder)) for word in container["command"] + container["args"]]
        env |= {"HOSTNAME": f"node-{number}", "PATH": f"{self.bin}:{os.environ['PATH']}"}
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=PATIENCE_S)
        assert bool(done.returncode) == bool(done.stderr), done
        return done.stderr

    def lose_disk(self, number: int) -> Server:
        pod = self.release.pods[number]
        pod.kill()
        empty_disk(pod)
        return pod


def pods_with_data(site: Site, chart: str = "valkey") -> Pods:
    pods = Pods(site, chart)
    release = pods.release
    release.await_grant("held")
    sell(release.master)
    eventually("both replicas have the data", lambda: all(it.call("GET", "sold") for it in release.pods))
    for pod in release.pods:
        pod.await_aof()
    return pods


@pytest.mark.parametrize("chart", CHARTS)
def test_an_empty_master_starts_only_after_a_failover(site: Site, chart: str) -> None:
    pods = pods_with_data(site, chart)
    first, second, third = pods.release.pods
    first.kill()
    assert not pods.check(0)
    pods.lose_disk(0)
    assert "node-1.headless has data and follows this pod" in pods.check(0)
    second.call("REPLICAOF", "NO", "ONE")
    assert "node-2.headless has data" in pods.check(0)
    third.call("REPLICAOF", "127.0.0.1", second.port)
    pods.release.master = second
    assert not pods.check(0)


def test_an_empty_master_waits_for_replicas_that_restart(site: Site) -> None:
    pods = pods_with_data(site)
    pods.lose_disk(0)
    for replica in pods.release.pods[1:]:
        replica.kill()
    assert "Connection refused" in pods.check(0)
    pods.release.launch(pods.release.pods[2])
    assert "node-2.headless has data" in pods.check(0)


def test_an_empty_master_waits_for_a_replica_that_has_loaded_no_key_yet(site: Site) -> None:
    pods = Pods(site, "valkey")
    first = pods.lose_disk(0)
    replica = pods.release.pods[1]
    pods.existing = {0: first, 1: replica}
    replica.kill()
    empty_disk(replica, f"replicaof 127.0.0.1 {first.port}", "key-load-delay 1000")
    # The server answers after each 1,024 commands. These leave no key.
    (replica.folder / "appendonly.aof").write_bytes(b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n" * 100_000)
    with (replica.folder / "log").open("w") as log:
        command = [replica.find_program(), "redis.conf"]
        replica.process = subprocess.Popen(command, cwd=replica.folder, stdout=log)
    eventually("the check sees it load", lambda: "has data" in pods.check(0))


def test_an_empty_master_needs_the_password(site: Site) -> None:
    pods = pods_with_data(site)
    pods.lose_disk(0)
    for replica in pods.release.pods[1:]:
        replica.demand_password(PASSWORD)
    [variable] = init_container("valkey")["env"]
    assert "NOAUTH" in pods.check(0, **{variable["name"]: "wrong"})
    assert "has data and follows" in pods.check(0, **{variable["name"]: PASSWORD})
    assert "has data and follows" in pods.check(0, **{variable["name"]: f"{PASSWORD}\n"})
    assert "has data and follows" in pods.check(0, REDIS_CLI_OPTIONS=f"--no-auth-warning -a {PASSWORD}")


def test_the_modules_own_files_are_no_data_but_a_copied_snapshot_is(site: Site) -> None:
    pods = pods_with_data(site)
    first = pods.lose_disk(0)
    (first.folder / "redislock.complete").write_text("running")
    assert pods.check(0)
    second = pods.release.pods[1]
    second.call("SAVE")
    (second.folder / "dump.rdb").copy(first.folder / "appendonly.aof")
    assert not pods.check(0)


def test_an_empty_replica_starts_beside_its_master_even_if_the_third_pod_is_down(site: Site) -> None:
    pods = pods_with_data(site)
    pods.lose_disk(1)
    pods.release.pods[2].kill()
    assert not pods.check(1)


def test_the_first_pod_of_a_new_release_starts(site: Site) -> None:
    pods = Pods(site, "valkey")
    pods.existing = {0: pods.lose_disk(0)}
    assert not pods.check(0)
    pods.has_dns = False
    assert "DNS does not answer" in pods.check(0)
