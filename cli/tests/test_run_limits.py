"""The four limits of clients/DESIGN.md in `redis-lock run`. Long connect timeouts make each excess large."""

import signal
import time
from collections.abc import Iterator

import pytest
from processes import Process
from proxy import Proxy
from servers import eventually
from site_under_test import Site

RUN = "redis-lock --connect-timeout 10m run -t 10m"


@pytest.fixture
def proxy(site: Site) -> Iterator[Proxy]:
    proxy = Proxy(site.server.port)
    site.url = f"redis://127.0.0.1:{proxy.port}"
    yield proxy
    proxy.kill()


def start_waiter(site: Site, options: str = "") -> Process:
    site.server.call("LOCK.ACQUIRE", "k", "other", 600_000)
    program = site.start(*f"{RUN} {options} k -- true".split())
    eventually("it waits", lambda: site.server.call("LOCK.INFO", "k")["waiters"])
    return program


def expect_end(program: Process, within_s: float) -> int:
    program.allow_sleep(within_s)
    is_in_time = not program.lines.empty()
    status = program.wait()  # A hang fails here, so that it does not look like a late end.
    assert is_in_time, "the program has ended too late"
    return status


def test_a_wait_ends_if_the_address_goes_silent(site: Site, proxy: Proxy) -> None:
    program = start_waiter(site, "-w 4s")
    eventually("it has had a reply", lambda: proxy.working(b"SUBSCRIBE"))
    proxy.silent_after = b""
    proxy.close_all()
    assert expect_end(program, 4 + 4) == 69


def test_a_wait_ends_if_the_master_of_the_sentinels_freezes(site: Site) -> None:
    site.use_sentinel(replicas=0)
    program = start_waiter(site, "-w 4s")
    # Until the first reply, the connect timeout applies.
    eventually("it has had a reply", lambda: site.server.call("PUBSUB", "CHANNELS", "*:grants:*"))
    site.server.freeze()
    assert expect_end(program, 4 + 4) == 69


def test_a_signal_ends_the_search_for_the_cause_of_a_refusal(site: Site, proxy: Proxy) -> None:
    site.server.call("ACL", "SETUSER", "default", "-lock.acquire")
    proxy.silent_after = plain_hello = rb"\*1\r\n\$5\r\nHELLO"
    program = site.start(*f"{RUN} k -- true".split())
    eventually("it checks the login", lambda: any(link.has_sent(plain_hello) for link in proxy.links))
    program.process.terminate()
    assert expect_end(program, 4) == -signal.SIGTERM


@pytest.mark.parametrize("outage", ["kill", "freeze"])
def test_the_program_ends_before_docker_would_kill_it(site: Site, outage: str) -> None:
    program = site.start("sh", "-c", f"exec {RUN} k -- sh -c 'echo started; exec sleep 600' 2>errors")
    program.read("started")
    getattr(site.server, outage)()
    program.process.terminate()
    assert expect_end(program, 9) == -signal.SIGTERM
    assert "the release failed" in (site.folder / "errors").read_text()


def test_errors_slow_a_waiter_down_and_need_no_release(site: Site, proxy: Proxy) -> None:
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 1)
    start = time.monotonic()
    site.shell(f"{RUN} -w 3s k -- true", 69)
    sent = b"".join(link.sent for link in proxy.links)
    assert sent.count(b"LOCK.ACQUIRE") < 20
    assert b"LOCK.RELEASE" not in sent or time.monotonic() - start > 4  # A busy machine can miss a reply.


def test_a_long_wait_keeps_no_blocker(site: Site, proxy: Proxy) -> None:
    start_waiter(site)
    block = rb"\nBLOCK\r"
    eventually("it blocks", lambda: any(link.has_sent(block) for link in proxy.links))
    eventually("the blocker is closed", lambda: not proxy.working(block))


def test_a_release_after_a_long_grace_is_still_repeated(site: Site, proxy: Proxy) -> None:
    job = "trap '' TERM; echo started; read line"
    program = site.start(*f"{RUN} --grace 10m k -- sh -c".split(), job)
    program.read("started")
    program.process.terminate()
    program.allow_sleep(11, limit_s=15)
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 1)
    program.send("end")
    eventually("it tries for seconds", lambda: sum(link.sent.count(b"LOCK.RELEASE") for link in proxy.links) >= 9)
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 0)
    assert program.wait() == 0
    assert not site.server.call("EXISTS", "k")
