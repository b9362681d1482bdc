"""Runs the programs of examples/python, and lets their commits go wrong."""

import http.client
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Generator
from contextlib import closing, contextmanager
from typing import Any

import pytest
from proxy import Proxy
from servers import ROOT, Server, eventually
from setups import HOST

EXAMPLES = ROOT / "examples/python"
each_fault = pytest.mark.parametrize("fault", ["kill before", "kill after", "lost request", "lost reply"])


def environment(redis_port: int, **variables: str) -> dict[str, str]:
    path = os.pathsep.join([str(EXAMPLES), *os.environ.get("PYTHONPATH", "").split(os.pathsep)])
    return {**os.environ, "PYTHONPATH": path, "REDIS_URL": f"redis://{HOST}:{redis_port}", **variables}


def python(*arguments: str, **options: Any) -> str:
    return str(subprocess.check_output([sys.executable, *arguments], text=True, timeout=60, **options))


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kills a service with its children."""
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextmanager
def service(command: str, **options: Any) -> Generator[subprocess.Popen[bytes]]:
    process = subprocess.Popen([sys.executable, "-m", *command.split()], start_new_session=True, **options)
    try:
        yield process
    finally:
        kill(process)


def post(listener: socket.socket, path: str) -> int:
    with closing(http.client.HTTPConnection(HOST, listener.getsockname()[1], timeout=60)) as connection:
        connection.request("POST", path)
        return connection.getresponse().status


class Trap:
    """Holds back the next commit or its reply. `spring` then kills the sender, or breaks its connection."""

    def __init__(self, proxy: Proxy, fault: str, commit: bytes = rb"LOCK\.COMMIT") -> None:
        self.proxy, self.commit = proxy, commit
        self.kills = fault.startswith("kill")
        self.lets_it_run = fault in ("kill after", "lost reply")
        if self.lets_it_run:
            proxy.slow_after, proxy.delay_s = commit, 600
        else:
            proxy.silent_after = commit

    def spring(self, has_run: Callable[[], object], kill_sender: Callable[[], None]) -> None:
        links = eventually("the commit is sent", lambda: [it for it in self.proxy.links if it.has_sent(self.commit)])
        eventually("it is trapped", has_run if self.lets_it_run else lambda: links[0].is_cut)
        assert bool(has_run()) == self.lets_it_run
        self.proxy.slow_after = self.proxy.silent_after = None
        if self.kills:
            kill_sender()
        links[0].close()
        self.proxy.is_hurried.set()

    def end_lease(self, server: Server, key: str) -> None:
        """Spares the test the wait for a dead holder's lease."""
        if self.kills:
            server.call("DEL", key)
