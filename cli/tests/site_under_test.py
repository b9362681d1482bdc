"""Servers, and the program that talks to them."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from processes import Process
from proxy import Proxy, Rewrite
from servers import PROGRAM, ROOT, Server, eventually, free_port
from tiers import require

# Some lines compute for seconds, and a busy machine makes them twenty times as slow.
SHELL_LIMIT_S = 300


def url(*servers: Server, scheme: str = "redis") -> str:
    return f"{scheme}://" + ",".join(f"127.0.0.1:{server.port}" for server in servers)


def downloaded(name: str) -> str:
    program = ROOT / "target/servers" / name
    require(program.exists(), f"`make servers` has not downloaded {name}")
    return str(program)


def choose_server(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """Makes the further servers of a test use a program from target/servers."""
    monkeypatch.setenv("REDIS_SERVER", downloaded(name))


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


class Site:
    """Ends all its processes at the end of a test. The program gets the address `url` in REDIS_URL."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.running: list[Server | Process | Proxy] = []
        self.server = self.use()

    @property
    def env(self) -> dict[str, str]:
        path = f"{self.folder}:{Path(PROGRAM).parent}:{os.environ['PATH']}"
        return {**os.environ, "REDIS_URL": self.url, "PATH": path, "TERM": "xterm"}

    def add(self, *settings: str, module: bool = True, sentinel: bool = False) -> Server:
        server = Server(self.folder / str(len(self.running)), *settings, module=module, sentinel=sentinel)
        self.running.append(server)
        return server

    def use(self, *settings: str, **kind: bool) -> Server:
        self.server = self.add(*settings, **kind)
        self.url = url(self.server)
        return self.server

    def add_replica(self, *settings: str, **kind: bool) -> Server:
        replica = self.add(f"replicaof 127.0.0.1 {self.server.port}", *settings, **kind)
        eventually("the replica follows", lambda: replica.client.info()["master_link_status"] == "up")
        return replica

    def add_proxy(self, rewrite: Rewrite | None = None) -> Proxy:
        proxy = Proxy(self.server.port, rewrite)
        self.running.append(proxy)
        return proxy

    def add_sentinel(self, *settings: str, password: str = "") -> Server:
        sentinel = self.add(*settings, sentinel=True)
        if password:
            sentinel.log_in(password)
        sentinel.call("SENTINEL", "DEBUG", "tilt-period", 100)  # A stall of the machine would stop it for 30 s.
        return sentinel

    def use_sentinel(self, replicas: int) -> Server:
        settings = [f"monitor main 127.0.0.1 {self.server.port} 1", "down-after-milliseconds main 2000"]
        sentinel = self.add_sentinel(*(f"sentinel {it}" for it in [*settings, "failover-timeout main 4000"]))
        eventually("it knows the replicas", lambda: len(sentinel.call("SENTINEL", "REPLICAS", "main")) == replicas)
        self.url = url(sentinel, scheme="redis+sentinel") + "/main"
        return sentinel

    def use_cluster(self) -> list[Server]:
        """The key `b` is on the first master, and `a` on the second."""
        buses = [free_port(), free_port()]
        nodes = [self.add("cluster-enabled yes", f"cluster-port {bus}") for bus in buses]
        for first, node in zip([0, 8192], nodes, strict=True):
            node.call("CLUSTER", "ADDSLOTSRANGE", first, first + 8191)
        nodes[0].call("CLUSTER", "MEET", "127.0.0.1", nodes[1].port, buses[1])
        eventually("the cluster works", lambda: all("state:ok" in node.call("CLUSTER", "INFO") for node in nodes))
        self.url = url(*nodes, scheme="redis+cluster")
        return nodes

    def shell(self, line: str, status: int = 0) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-c", line]
        done = subprocess.run(
            command, env=self.env, cwd=self.folder, capture_output=True, input="", text=True, timeout=SHELL_LIMIT_S
        )
        assert done.returncode == status, done
        return done

    def json(self, arguments: str, status: int = 0) -> list[Any]:
        return [json.loads(line) for line in self.shell(f"redis-lock --json {arguments}", status).stdout.splitlines()]

    def start(self, *command: str, own_session: bool = True) -> Process:
        """Linux can give each session an equal share of the CPU. So a crowd of sessions starves all other tests."""
        process = Process(command, env=self.env, cwd=self.folder, start_new_session=own_session)
        self.running.append(process)
        return process


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    yield site
    for process in reversed(site.running):
        process.kill()
