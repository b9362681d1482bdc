"""Runs the recipe that hands work over to a job, with real workers of Celery."""

import base64
import json
import os
import runpy
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import Any

import pytest
from proxy import Refusals
from replies import SENTENCES
from servers import Server, eventually
from setups import HOST, Single
from test_programs import RECIPES, program, service, snippet

import redislock

# A report begins, and then waits while the key `pause` exists. With a short ttl, a killed worker's lock and job
# return soon.
ADDITIONS = """
import os, time
from celery import signals

app.conf.broker_transport_options = {"visibility_timeout": 1 if TTL < 30 else 3600}
app.Task.retry_backoff_max = 1
locks = redislock.Locks(redis.from_url("redis://PROXY"), ttl=TTL)

ERRORS = {
    "for good": lambda: OSError("the database is down"),
    "redis": lambda: redis.ConnectionError("the cache is down"),
    "lost": lambda: redislock.LockLost("the lock is lost"),
    "retry": lambda: write_report.retry(countdown=0.1),
    "reject": lambda: celery.exceptions.Reject("later", requeue=True),
}

def make_report(account):
    client.rpush("begun", os.getpid())
    if error := client.getdel("raises"):
        raise ERRORS[error.decode()]()
    for _ in range(6000):
        if not client.exists("pause"):
            break
        time.sleep(0.01)
    return f"the report of {account}"

@signals.task_failure.connect
@signals.task_success.connect
def count_job(**_):
    client.incr("ended")

@signals.task_failure.connect
def store_error(exception, **_):
    client.set("error", str(exception))
"""
LOCK = "report:{7}"
TICKET = "report:{7}:ticket"


class Shop:
    """The recipe, with its requests in this process. Its locks go through a proxy. Its broker is another server."""

    def __init__(self, setup: Single, folder: Path, ttl: float) -> None:
        self.server = setup.server
        self.broker = setup.start()
        self.folder = folder
        self.proxy = setup.proxy()
        self.proxy.rewrite = self.refusals = Refusals(b"LOCK.COMMIT")
        additions = ADDITIONS.replace("PROXY", f"{HOST}:{self.proxy.port}").replace("TTL", str(ttl))
        head = program(RECIPES, "## A Celery task", self.server)
        head = head.replace(f'broker="redis://{HOST}:{self.server.port}', f'broker="redis://{HOST}:{self.broker.port}')
        parts = head, additions, snippet(RECIPES, "## Hand work over")
        (folder / "tasks.py").write_text("".join(parts))
        self.names: dict[str, Any] = runpy.run_path(str(folder / "tasks.py"), run_name="tasks")

    def request(self) -> Any:
        return self.names["request_report"](7)

    def worker(self) -> AbstractContextManager[subprocess.Popen[bytes]]:
        return service("celery -A tasks worker -c 2 --without-mingle --without-gossip", cwd=self.folder)

    def await_ends(self, jobs: int) -> None:
        eventually(f"{jobs} jobs end", lambda: int(self.server.call("GET", "ended") or 0) >= jobs)

    def await_starts(self, reports: int) -> None:
        eventually(f"{reports} reports begin", lambda: self.server.call("LLEN", "begun") >= reports)

    def await_free_lock(self) -> None:
        """On a busy machine, a release can end after its block."""
        eventually("the lock is free", lambda: not self.server.call("EXISTS", LOCK))

    def count_reports(self) -> int:
        return int(self.server.call("LLEN", "report:{7}:texts"))

    def count_queued_jobs(self) -> int:
        return len(self.queued_tickets())

    def queued_tickets(self) -> list[str]:
        bodies = (json.loads(job)["body"] for job in self.broker.call("LRANGE", "celery", 0, -1))
        return [json.loads(base64.b64decode(body))[0][1] for body in bodies]


@pytest.fixture
def shop(request: pytest.FixtureRequest, setup: Single, tmp_path: Path) -> Iterator[Shop]:
    shop = Shop(setup, tmp_path, ttl=getattr(request, "param", 30))
    with closing(shop.names["locks"]), closing(shop.names["app"]):
        yield shop


def test_parallel_requests_a_duplicate_job_and_an_expired_ticket(shop: Shop, server: Server) -> None:
    assert shop.request()
    server.call("PEXPIRE", TICKET, 1)
    eventually("the first ticket expires", lambda: not server.call("EXISTS", TICKET))
    shop.await_free_lock()
    with ThreadPoolExecutor(20) as threads:
        assert sum(threads.map(lambda _: shop.request(), range(20))) == 1
    shop.await_free_lock()
    assert not shop.request(), "the ticket reserves the work while the job is queued"
    shop.broker.call("LPUSH", "celery", shop.broker.call("LINDEX", "celery", 0))  # The broker delivers this job twice.
    assert shop.count_queued_jobs() == 3, "a refused request queues no job"

    server.call("SET", "pause", 1)
    with shop.worker():
        shop.await_starts(1)
        eventually("another job waits for the lock", lambda: server.waiters(LOCK))
        assert not shop.request(), "the lock reserves the work while the job runs"
        server.call("DEL", "pause")
        shop.await_ends(3)
        assert (server.call("LLEN", "begun"), shop.count_reports()) == (1, 1)
        eventually("the next request is accepted", shop.request)
        eventually("it gets its own report", lambda: shop.count_reports() == 2)


def test_a_job_whose_ticket_has_expired_does_nothing(shop: Shop, server: Server) -> None:
    assert shop.request()
    assert server.call("TTL", TICKET) > 3600, "it outlasts Celery's visibility_timeout"
    server.call("PEXPIRE", TICKET, 1)
    with shop.worker():
        shop.await_ends(1)
    assert not server.call("EXISTS", "begun", "report:{7}:texts")


@pytest.mark.parametrize("shop", [3], indirect=True)
def test_killed_workers_and_an_unconfirmed_result(shop: Shop, server: Server) -> None:
    server.call("SET", "pause", 1)
    assert shop.request()
    with shop.worker():
        shop.await_starts(1)
        os.kill(int(server.call("LINDEX", "begun", 0)), signal.SIGKILL)  # a child of our worker
        shop.await_starts(2)
    # The whole worker has got SIGKILL. The next one finds the job after the visibility_timeout.
    shop.await_free_lock()
    assert server.call("EXISTS", TICKET), "the ticket still reserves the work"
    server.call("DEL", "pause")
    shop.refusals.begin(SENTENCES["UNBLOCKED"], 1)  # This commit does not run,
    shop.proxy.lose_replies(rb"RPUSH", 1)  # and the next one runs without a reply.
    with shop.worker():
        shop.await_ends(1)
    assert (shop.refusals.left, shop.proxy.replies_to_lose) == (0, 0)
    assert shop.count_reports() == 1
    assert not server.call("EXISTS", TICKET)


def expect_one_report_for_the_next_request(shop: Shop, ended_jobs: int) -> None:
    """Needs a running worker."""
    assert shop.count_reports() == 0
    assert not shop.server.call("EXISTS", TICKET)
    shop.await_free_lock()
    assert shop.request()
    shop.await_ends(ended_jobs + 1)
    assert (shop.count_reports(), shop.count_queued_jobs()) == (1, 0)
    assert not shop.server.call("EXISTS", TICKET)


def test_the_next_request_replaces_a_job_that_has_raised(shop: Shop, server: Server) -> None:
    server.call("SET", "raises", "for good")
    assert shop.request()
    with shop.worker():
        shop.await_ends(1)
        expect_one_report_for_the_next_request(shop, ended_jobs=1)
    assert server.call("LLEN", "begun") == 2


def test_an_unconfirmed_deletion_does_not_hide_the_error_of_the_job(shop: Shop, server: Server) -> None:
    server.call("SET", "raises", "for good")
    assert shop.request()
    shop.proxy.lose_replies(rb"LOCK\.COMMIT", 1)
    with shop.worker():
        eventually("the job fails", lambda: server.call("EXISTS", "error"))
    assert (server.call("GET", "error"), shop.proxy.replies_to_lose) == ("the database is down", 0)


@pytest.mark.parametrize("error", ["redis", "lost", "retry", "reject"])
def test_a_job_that_is_retried_keeps_its_ticket(shop: Shop, server: Server, error: str) -> None:
    server.call("SET", "raises", error)
    assert shop.request()
    with shop.worker():
        shop.await_ends(1)
    assert (server.call("LLEN", "begun"), shop.count_reports()) == (2, 1)


@pytest.mark.parametrize("lost_replies", [0, 1])
def test_the_next_request_replaces_a_job_that_has_not_reached_the_broker(shop: Shop, lost_replies: int) -> None:
    shop.proxy.lose_replies(rb"LOCK\.COMMIT", lost_replies)
    shop.broker.kill()
    with pytest.raises(shop.names["write_report"].OperationalError):
        shop.request()
    assert shop.broker.start()
    with shop.worker():
        expect_one_report_for_the_next_request(shop, ended_jobs=0)


def test_an_outage_of_broker_and_locks_raises_the_error_of_the_broker(shop: Shop, server: Server) -> None:
    assert shop.names["reserve"](LOCK, "a ticket", wait=0)
    shop.broker.kill()
    server.kill()
    start = time.monotonic()
    with pytest.raises(shop.names["write_report"].OperationalError):
        shop.names["enqueue"](7, "a ticket")
    assert time.monotonic() - start < 30, "the request does not wait for a failover"


def test_a_ticket_without_a_job_can_be_deleted_by_hand(shop: Shop, server: Server) -> None:
    assert shop.names["reserve"](LOCK, "a ticket", wait=0)
    shop.await_free_lock()
    assert not shop.request()
    server.call("DEL", TICKET)
    with shop.worker():
        expect_one_report_for_the_next_request(shop, ended_jobs=0)


@pytest.mark.parametrize("has_run", [True, False])
def test_an_unconfirmed_reservation_is_settled(shop: Shop, server: Server, has_run: bool) -> None:
    if has_run:
        shop.proxy.lose_replies(rb"LOCK\.COMMIT", 1)
    else:
        shop.refusals.begin(SENTENCES["UNBLOCKED"], 1)
    assert shop.request()
    assert shop.refusals.seen == 2
    assert shop.queued_tickets() == [server.call("GET", TICKET)]


def test_an_unconfirmed_reservation_does_not_replace_another(shop: Shop, server: Server) -> None:
    assert shop.request()
    shop.await_free_lock()
    first_ticket = server.call("GET", TICKET)
    shop.proxy.lose_replies(rb"LOCK\.COMMIT", 1)
    assert not shop.request()
    assert server.call("GET", TICKET) == first_ticket


def test_a_reservation_that_stays_unconfirmed_still_gets_its_job(shop: Shop) -> None:
    shop.proxy.lose_replies(rb"LOCK\.COMMIT", 2)
    with pytest.raises(redislock.Unconfirmed):
        shop.request()
    with shop.worker():
        shop.await_ends(1)
    assert shop.count_reports() == 1


def test_a_request_that_finds_the_lock_taken_queues_nothing(shop: Shop, server: Server) -> None:
    server.call("LOCK.ACQUIRE", LOCK, "other", 600_000)
    assert not shop.request()
    assert (shop.count_queued_jobs(), server.call("EXISTS", TICKET)) == (0, 0)


def test_cancel_leaves_the_ticket_of_another_request(shop: Shop, server: Server) -> None:
    assert shop.request()
    shop.names["cancel"](7, "an expired ticket")
    assert server.call("EXISTS", TICKET)
