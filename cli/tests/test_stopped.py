"""`redis-lock run` does not take its own standstill for a silent server."""

import signal
import threading
import time

import pytest
from proxy import Proxy
from servers import PATIENCE_S
from site_under_test import Site


def expect_job(site: Site, arguments: str, command: bytes, stop_s: float) -> None:
    """Stops the program just before the server gets this command. The job must run, without a warning."""
    is_started, is_stopped = threading.Event(), threading.Event()

    def stop_once(words: list[bytes]) -> list[bytes]:
        if words[0] == command and not is_stopped.is_set() and is_started.wait(PATIENCE_S):
            program.process.send_signal(signal.SIGSTOP)
            is_stopped.set()
        return words

    proxy = Proxy(site.server.port, stop_once)
    try:
        site.url = f"redis://127.0.0.1:{proxy.port}"
        program = site.start("sh", "-c", f"exec redis-lock {arguments} k -- sh -c 'sleep 0.2; echo ran' 2>&1")
        is_started.set()
        assert is_stopped.wait(PATIENCE_S)
        time.sleep(stop_s)
        program.process.send_signal(signal.SIGCONT)
        program.read("ran")
        program.read("(end of output)")
        assert program.wait() == 0
        assert not site.server.call("EXISTS", "k")
    finally:
        proxy.kill()


@pytest.mark.parametrize("wait", ["-n", "-w 1s"])
def test_a_grant_arrives_during_a_stop(site: Site, wait: str) -> None:
    expect_job(site, f"run {wait}", b"LOCK.ACQUIRE", 3)


def test_a_stop_uses_up_most_of_the_first_lease(site: Site) -> None:
    """Less than the short grace is left, which would end a running job."""
    expect_job(site, "run -t 15s", b"LOCK.ACQUIRE", 10)


def test_a_connection_opens_during_a_stop(site: Site) -> None:
    expect_job(site, "--connect-timeout 3s run -n", b"HELLO", 5)


def test_a_release_is_confirmed_during_a_stop(site: Site) -> None:
    expect_job(site, "--connect-timeout 3s run", b"LOCK.RELEASE", 5)
