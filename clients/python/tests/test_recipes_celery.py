"""The recipes for Celery stay exact through kills and lost replies, with real workers."""

import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import celery
import pytest
from proxy import Refusals
from recipes import Trap, each_fault, environment, kill, python, service
from replies import SENTENCES
from servers import Server, eventually
from setups import HOST, Single

# A new worker takes over the tasks of a dead one at its start. A failed call to the broker is not repeated.
SETTINGS = """
broker_transport_options = {"visibility_timeout": 0.01}
worker_lost_wait = 0.1
task_publish_retry = False
"""
REQUEST = "from celery_reports import request_report; print(request_report(7), end='')"


class Shop:
    """Its workers reach the server through a proxy."""

    def __init__(self, setup: Single) -> None:
        self.setup, self.proxy = setup, setup.proxy()
        self.env = environment(self.proxy.port)
        self.log = setup.folder / "worker.log"
        self.log.touch()
        (setup.folder / "settings.py").write_text(SETTINGS)

    def deposit(self, payment: str = "payment-1") -> None:
        with celery.Celery(broker=f"redis://{HOST}:{self.setup.server.port}") as app:
            app.send_task("celery_deposits.deposit", (7, 100, payment))

    def request_report(self) -> str:
        return python("-c", REQUEST, env=environment(self.setup.server.port))

    def start_worker(self) -> subprocess.Popen[bytes]:
        options = f"-I celery_reports -c 1 -l info -f {self.log.name} --without-mingle --without-gossip"
        worker = service(
            f"celery -A celery_deposits --config settings worker {options}", cwd=self.log.parent, env=self.env
        )
        return self.setup.cleanup.enter_context(worker)

    def await_successes(self, count: int) -> None:
        eventually(f"{count} tasks succeed", lambda: self.log.read_text().count(" succeeded in ") >= count)

    def interrupt_task(self, fault: str, lock: str, has_run: Callable[[], object]) -> None:
        trap = Trap(self.proxy, fault)
        worker = self.start_worker()
        trap.spring(has_run, lambda: kill(worker))
        trap.end_lease(self.setup.server, lock)
        if trap.kills:
            self.start_worker()


@pytest.fixture
def shop(setup: Single) -> Shop:
    return Shop(setup)


def balance(server: Server) -> int:
    return int(server.call("GET", "account:{7}:balance") or 0)


def reports(server: Server) -> list[str]:
    """Returns their tickets."""
    return sorted(server.call("HKEYS", "report:{7}:texts"))


@each_fault
def test_a_deposit_counts_once(shop: Shop, server: Server, fault: str) -> None:
    shop.deposit()
    shop.interrupt_task(fault, "account:{7}", lambda: balance(server))
    shop.await_successes(1)
    assert balance(server) == 100


def test_a_deposit_survives_the_death_of_a_child_process(shop: Shop, server: Server) -> None:
    def kill_child() -> None:
        [holder] = server.call("LOCK.INFO", "account:{7}")["held-by"]
        children = Path(f"/proc/{worker.pid}/task/{worker.pid}/children").read_text().split()
        [child] = set(children) & set(holder["owner"].split(":"))
        os.kill(int(child), signal.SIGKILL)

    shop.deposit()
    trap = Trap(shop.proxy, "kill before")
    worker = shop.start_worker()
    trap.spring(lambda: balance(server), kill_child)
    trap.end_lease(server, "account:{7}")
    shop.await_successes(1)
    assert balance(server) == 100


def test_a_deposit_survives_a_retry_that_the_broker_refuses(shop: Shop, server: Server) -> None:
    shop.proxy.rewrite = refusals = Refusals(b"LOCK.COMMIT", b"LPUSH")
    refusals.begin(SENTENCES["NOREPLICAS"], 2)
    shop.deposit()
    shop.start_worker()
    shop.await_successes(1)
    assert (balance(server), refusals.left) == (100, 0)


def test_a_deposit_that_is_sent_twice_counts_once(shop: Shop, server: Server) -> None:
    for payment in "payment-1", "payment-1", "payment-2":
        shop.deposit(payment)
    shop.start_worker()
    shop.await_successes(3)
    assert balance(server) == 200


@each_fault
def test_a_ticket_gets_one_report(shop: Shop, server: Server, fault: str) -> None:
    ticket = shop.request_report()
    shop.interrupt_task(fault, "report:{7}", lambda: reports(server))
    shop.await_successes(1)
    assert reports(server) == [ticket]
    assert not server.call("EXISTS", "report:{7}:ticket")


@each_fault
def test_the_repeat_of_a_failed_request_gets_the_report(shop: Shop, server: Server, fault: str) -> None:
    trap = Trap(shop.proxy, fault)
    (shop.setup.folder / "request.py").write_text(REQUEST)
    with service("request", cwd=shop.setup.folder, env=shop.env) as request:
        trap.spring(lambda: server.call("EXISTS", "report:{7}:ticket"), lambda: kill(request))
        assert request.wait() != 0
    trap.end_lease(server, "report:{7}")
    ticket = shop.request_report()
    shop.start_worker()
    shop.await_successes(1)
    assert reports(server) == [ticket]


def test_requests_share_a_ticket_until_its_report_is_stored(shop: Shop, server: Server) -> None:
    first = shop.request_report()
    assert shop.request_report() == first
    assert server.call("TTL", "report:{7}:ticket") == -1, "a job can stay in the queue for any time"
    shop.start_worker()
    shop.await_successes(2)
    assert reports(server) == [first]
    second = shop.request_report()
    shop.await_successes(3)
    assert reports(server) == sorted([first, second])
