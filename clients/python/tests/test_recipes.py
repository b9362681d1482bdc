"""The recipes that their caller repeats stay exact through kills and lost replies."""

import re
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import coupons
import payments
import postgres
import postgres_seats
import psycopg
import pytest
import redis
from proxy import Proxy, Refusals
from recipes import Trap, each_fault, environment, kill, post, python, service
from replies import SENTENCES
from servers import PATIENCE_S, Server
from setups import HOST, Sentinel, Single
from test_places import calls

import redislock


def interrupt(command: str, env: dict[str, str], trap: Trap, has_run: Callable[[], object]) -> int:
    """Runs a program into the trap, and returns its exit code."""
    with service(command, env=env) as program:
        trap.spring(has_run, lambda: kill(program))
        return program.wait(PATIENCE_S)


@each_fault
def test_a_user_gets_one_coupon(setup: Single, server: Server, fault: str) -> None:
    server.call("SET", "{sale}:stock", 2)
    trap = Trap(setup.proxy(), fault)
    env = environment(trap.proxy.port)
    status = interrupt("coupons alice", env, trap, lambda: server.call("EXISTS", "{sale}:winners"))
    assert trap.kills or status == 0, "the program settles a broken connection itself"
    trap.end_lease(server, "{sale}:lock")
    assert python("-m", "coupons", "alice", env=env) == "won\n"
    assert server.call("GET", "{sale}:stock") == "1"


@pytest.mark.parametrize("setup", ["sentinel"], indirect=True)
def test_the_coupons_stay_exact_through_refusals_and_a_failover(setup: Single) -> None:
    assert isinstance(setup, Sentinel)
    setup.server.call("SET", "{sale}:stock", 30)
    setup.reroute().rewrite = refusals = Refusals(b"LOCK.COMMIT")
    client = redis.Sentinel([(HOST, setup.sentinel.port)]).master_for("main")
    with closing(redislock.Locks(client)) as locks, ThreadPoolExecutor(4) as threads:
        for error in "NOREPLICAS", "UNBLOCKED":
            refusals.begin(SENTENCES[error], 1)
            assert coupons.claim(locks, error)
        assert refusals.seen == 2 + 2
        claims = {f"user{number}": threads.submit(coupons.claim, locks, f"user{number}") for number in range(40)}
        setup.hand_over()
    winners = {user for user, claim in claims.items() if claim.result()}
    assert len(winners) == 30 - 2
    assert winners == {user for user in setup.server.call("SMEMBERS", "{sale}:winners") if user in claims}
    assert setup.server.call("GET", "{sale}:stock") == "0"


@pytest.fixture
def payment_keys(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Starts a payment service, and yields the idempotency keys of its requests."""
    keys: list[str] = []

    class Payments(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            keys.append(self.headers["Idempotency-Key"])
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"paid")

    with HTTPServer((HOST, 0), Payments) as web:
        monkeypatch.setenv("PAYMENT_URL", f"http://{HOST}:{web.server_port}")
        monkeypatch.setenv("no_proxy", HOST)
        threading.Thread(target=web.serve_forever, args=[0.01]).start()
        yield keys
        web.shutdown()


@each_fault
def test_an_order_is_charged_with_one_key(setup: Single, server: Server, payment_keys: list[str], fault: str) -> None:
    trap = Trap(setup.proxy(), fault)
    env = environment(trap.proxy.port)
    interrupt("payments 7 100", env, trap, lambda: server.call("EXISTS", "order:{7}:receipt"))
    trap.end_lease(server, "order:{7}:lock")
    assert python("-m", "payments", "7", "100", env=env) == "paid\n"
    assert payment_keys == ["order-7"] * (1 if trap.lets_it_run else 2)


@pytest.mark.parametrize("setup", ["cluster"], indirect=True)
def test_parallel_calls_in_a_cluster_charge_once(setup: Single, payment_keys: list[str]) -> None:
    with closing(redislock.Locks(redis.RedisCluster(HOST, setup.server.port))) as locks, ThreadPoolExecutor() as pool:
        assert list(pool.map(lambda _: payments.pay(locks, 7, 100), range(4))) == [b"paid"] * 4
    assert payment_keys == ["order-7"]


@pytest.fixture(scope="module")
def postgres_port() -> Iterator[int]:
    with postgres.running() as port:
        yield port


@pytest.fixture
def db(postgres_port: int, monkeypatch: pytest.MonkeyPatch) -> Iterator[psycopg.Connection[Any]]:
    monkeypatch.setenv("DATABASE_URL", postgres.address(postgres_port))
    [create] = re.findall(r"CREATE TABLE .*", postgres_seats.__doc__)
    with psycopg.connect(postgres.address(postgres_port), autocommit=True) as db:
        db.execute(f"DROP TABLE IF EXISTS seats; {create} INSERT INTO seats (id) VALUES (42)")
        yield db


def guests(db: psycopg.Connection[Any]) -> list[str]:
    return [guest for (guest,) in db.execute("SELECT guest FROM seats WHERE guest IS NOT NULL")]


@each_fault
def test_postgres_confirms_the_seat_of_a_guest_who_asks_again(
    setup: Single, server: Server, db: psycopg.Connection[Any], fault: str
) -> None:
    trap = Trap(Proxy(db.info.port), fault, commit=b"SET guest")
    setup.cleanup.callback(trap.proxy.kill)
    env = environment(server.port, DATABASE_URL=postgres.address(trap.proxy.port))
    interrupt("postgres_seats 42 alice", env, trap, lambda: guests(db))
    trap.end_lease(server, "seat:42")
    assert python("-m", "postgres_seats", "42", "alice", env=env) == "booked\n"
    assert guests(db) == ["alice"]


def test_postgres_refuses_a_former_holder(
    server: Server, db: psycopg.Connection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def find_price_slowly(seat: int, guest: str) -> int:
        if guest == "alice":
            server.call("DEL", "seat:42")
            assert python("-m", "postgres_seats", "42", "bob", env=environment(server.port)) == "booked\n"
        return 100

    monkeypatch.setattr(postgres_seats, "find_price", find_price_slowly)
    with closing(redislock.Locks(server.client)) as locks:
        with pytest.raises(redislock.LockLost):
            postgres_seats.book(locks, 42, "alice")
        assert not postgres_seats.book(locks, 42, "alice")
    assert guests(db) == ["bob"]


@each_fault
def test_fastapi_confirms_the_seat_of_a_guest_who_asks_again(setup: Single, server: Server, fault: str) -> None:
    trap = Trap(setup.proxy(), fault)
    with socket.create_server((HOST, 0)) as listener, ThreadPoolExecutor() as threads:
        command = f"uvicorn --fd {listener.fileno()} fastapi_seats:app"
        options = {"env": environment(trap.proxy.port), "pass_fds": [listener.fileno()]}
        web = setup.cleanup.enter_context(service(command, **options))
        first = threads.submit(post, listener, "/seats/1?guest=alice")
        trap.spring(lambda: server.call("EXISTS", "seat:{1}:guest"), lambda: kill(web))
        trap.end_lease(server, "seat:{1}")
        if trap.kills:
            assert isinstance(first.exception(), ConnectionError)
            setup.cleanup.enter_context(service(command, **options))
        else:
            assert first.result() == 503
        assert [post(listener, f"/seats/1?guest={guest}") for guest in ("alice", "bob")] == [200, 409]
    assert (server.call("GET", "seat:{1}:guest"), calls(server, "lock.commit")) == ("alice", 1)
