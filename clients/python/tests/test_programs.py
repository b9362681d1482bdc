"""Runs the recipes."""

import http.client
import os
import re
import signal
import socket
import sqlite3
import subprocess
import sys
import time
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import redis
from proxy import Refusals
from replies import SENTENCES
from servers import ROOT, Server, eventually
from setups import HOST, Sentinel, Single

import redislock

RECIPES = Path(os.environ.get("RECIPES", ROOT / "docs/RECIPES.md"))
MOVING = ROOT / "docs/MOVING.md"


def snippet(page: Path, heading: str, number: int = 0) -> str:
    return str(re.findall(r"```python\n(.*?)```", page.read_text().partition(heading)[2], re.DOTALL)[number])


def program(page: Path, heading: str, server: Server, number: int = 0) -> str:
    text = snippet(page, heading, number)
    assert "localhost:6379" in text
    return text.replace("localhost:6379", f"{HOST}:{server.port}")


def count_calls(server: Server, command: str) -> int:
    return int(server.call("INFO", "commandstats").get(f"cmdstat_{command}", {}).get("calls", 0))


def count_guards(server: Server) -> int:
    return count_calls(server, "lock.guard")


def count_commits(server: Server) -> int:
    return count_calls(server, "lock.commit")


def python(*arguments: str, **options: Any) -> str:
    return str(subprocess.check_output([sys.executable, *arguments], text=True, timeout=60, **options))


@contextmanager
def service(command: str, **options: Any) -> Generator[subprocess.Popen[bytes]]:
    process = subprocess.Popen([sys.executable, "-m", *command.split()], start_new_session=True, **options)
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.mark.parametrize("setup", ["single", "cluster"], indirect=True)
def test_recipe_charges_once(setup: Single) -> None:
    names: dict[str, Any] = {"charge": (charge := Mock(return_value="receipt"))}
    exec(snippet(RECIPES, "## Charge a customer once"), names)
    client_class = redis.RedisCluster if setup.name == "cluster" else redis.Redis
    client = client_class(HOST, setup.server.port, decode_responses=True)
    with closing(redislock.Locks(client)) as locks, ThreadPoolExecutor() as threads:
        assert list(threads.map(lambda _: names["pay"](locks, 7, 100), range(4))) == ["receipt"] * 4
    charge.assert_called_once_with(100, idempotency_key="order-7")
    assert sum(map(count_guards, setup.data_servers())) == 4, "each call reads with guard"
    assert sum(map(count_commits, setup.data_servers())) == 1, "the first call writes with commit"


@pytest.mark.parametrize("setup", ["sentinel"], indirect=True)
def test_recipe_hands_out_each_coupon_once(setup: Single) -> None:
    """The first commits meet each error that the recipe settles, and the later ones a planned failover."""
    assert isinstance(setup, Sentinel)
    names: dict[str, Any] = {"redis": redis, "redislock": redislock, "time": time}
    exec(snippet(RECIPES, "## Hand out coupons"), names)
    setup.server.call("SET", "{sale}:stock", 30)
    proxy = setup.reroute()
    proxy.rewrite = refusals = Refusals(b"LOCK.COMMIT")
    client = redis.Sentinel([(HOST, setup.sentinel.port)]).master_for("main")
    with closing(redislock.Locks(client)) as locks, ThreadPoolExecutor(4) as threads:
        proxy.lose_replies(rb"LOCK\.COMMIT", 1)
        assert names["claim"](locks, "lost reply")
        for error in "NOREPLICAS", "UNBLOCKED":
            refusals.begin(SENTENCES[error], 1)
            assert names["claim"](locks, error)
        assert refusals.seen == 1 + 2 + 2
        claims = {f"user{number}": threads.submit(names["claim"], locks, f"user{number}") for number in range(40)}
        setup.hand_over()
    winners = {user for user, claim in claims.items() if claim.result()}
    assert len(winners) == 30 - 3
    assert winners == {user for user in setup.server.call("SMEMBERS", "{sale}:winners") if user in claims}
    assert setup.server.call("GET", "{sale}:stock") == "0"


def sql(page: Path) -> str:
    return str(re.findall(r"```sql\n(.*?)```", page.read_text(), re.DOTALL)[0])


def test_recipe_for_sql_refuses_a_former_holder(server: Server) -> None:
    """SQLite stands in for PostgreSQL. It runs the same statements, with other placeholders."""

    def pay_slowly(guest: str) -> None:
        if guest == "alice":
            server.call("DEL", "seat:42")
            with ThreadPoolExecutor() as threads:
                threads.submit(names["book"], db, other_locks, 42, "bob").result()

    names: dict[str, Any] = {"ask_for_payment": pay_slowly}
    exec(snippet(RECIPES, "## Write to PostgreSQL").replace("%s", "?"), names)
    with (
        closing(sqlite3.connect(":memory:", check_same_thread=False)) as db,
        closing(redislock.Locks(server.client)) as locks,
        closing(redislock.Locks(server.client)) as other_locks,
    ):
        db.executescript(sql(RECIPES) + "INSERT INTO seats (id) VALUES (42)")
        with pytest.raises(redislock.LockLost) as loss:
            names["book"](db, locks, 42, "alice")
        assert "refund" in str(loss.value.__cause__)
        with pytest.raises(ValueError, match="taken"):
            names["book"](db, locks, 42, "carol")
        assert db.execute("SELECT guest FROM seats").fetchall() == [("bob",)]


@pytest.mark.parametrize(("old_fence", "guest"), [(17, "alice"), (18, "bob")])
def test_the_second_column_for_tokens(old_fence: int, guest: str) -> None:
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute("CREATE TABLE seats AS SELECT 42 AS id, 'bob' AS guest, ? AS old_fence", [old_fence])
        db.executescript(sql(MOVING))
        assert db.execute("SELECT guest FROM seats").fetchall() == [(guest,)]


@pytest.mark.parametrize("setup", ["single", "sentinel"], indirect=True)
def test_redbeat(setup: Single, tmp_path: Path) -> None:
    server = setup.server
    settings: dict[str, Any] = {"redbeat_redis_url": f"redis://{HOST}:{server.port}"}
    if isinstance(setup, Sentinel):
        settings["redbeat_redis_url"] = f"redis-sentinel://{HOST}:{setup.sentinel.port}"
        settings["redbeat_redis_options"] = {"sentinels": [(HOST, setup.sentinel.port)], "service_name": "main"}
    app = f"""
import celery
app = celery.Celery(broker="memory://")
app.conf.update({settings}, redbeat_lock_timeout=30, beat_max_loop_interval=0.1)
"""
    (tmp_path / "tasks.py").write_text(app + snippet(MOVING, "**RedBeat**"))
    with service("celery -A tasks beat -S redbeat.RedBeatScheduler", cwd=tmp_path):
        eventually("RedBeat takes its lock", lambda: server.call("EXISTS", "redbeat::lock"))
        assert server.call("TYPE", "redbeat::lock") == "redislock"
        eventually("it extends the lock", lambda: count_calls(server, "lock.extend") >= 3)
        [holder] = server.call("LOCK.INFO", "redbeat::lock")["held-by"]
        assert holder["ttl-ms"] <= 30_000, "the lease does not grow"


def test_celery(server: Server, tmp_path: Path) -> None:
    slow = """
locks.acquire("before the fork").release()

@app.task
def slow():
    with locks.lock("slow") as hold:
        hold.wait_lost(1)
        hold.guard("SET", "finished", 1)
"""
    (tmp_path / "tasks.py").write_text(program(RECIPES, "## A Celery task", server) + slow)
    with service("celery -A tasks worker -c 2 --without-mingle --without-gossip", cwd=tmp_path) as worker:
        python("-c", "import tasks\nfor _ in range(30): tasks.deposit.delay(7, 1)", cwd=tmp_path)
        eventually("all deposits arrive", lambda: server.call("GET", "account:{7}:balance") == "30")
        assert count_guards(server) == 30, "each task reads with guard"
        assert count_commits(server) == 30, "each task writes with commit"
        python("-c", "import tasks; tasks.slow.delay()", cwd=tmp_path)
        eventually("the task runs", lambda: server.call("EXISTS", "slow", "finished"))
        worker.terminate()
        eventually("a warm shutdown lets it finish", lambda: server.call("EXISTS", "finished"))


@pytest.mark.parametrize(
    "command", ["uvicorn --fd {}", "gunicorn -k uvicorn.workers.UvicornWorker -w 2 --preload -b fd://{}"]
)
def test_fastapi(server: Server, tmp_path: Path, command: str) -> None:
    def post(path: str) -> int:
        with closing(http.client.HTTPConnection(HOST, listener.getsockname()[1], timeout=60)) as connection:
            connection.request("POST", path)
            return connection.getresponse().status

    def book(seat: int) -> int:
        return post(f"/seats/{seat}?guest=alice")

    leader = """
import asyncio

async def lead():
    async with locks.lock("leader", ttl=600):
        await asyncio.sleep(600)

@app.post("/lead")
async def start_leader():
    app.state.leader = asyncio.create_task(lead())
"""
    (tmp_path / "web.py").write_text(program(RECIPES, "## A FastAPI handler", server) + leader)
    home = {**os.environ, "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}  # for gunicorn's control socket
    with (
        socket.create_server((HOST, 0)) as listener,
        service(command.format(fd := listener.fileno()) + " web:app", cwd=tmp_path, pass_fds=[fd], env=home) as web,
        ThreadPoolExecutor(10) as guests,
    ):
        assert sorted(guests.map(book, [1] * 10)) == [200] + [409] * 9
        assert count_guards(server) == 10, "each request reads with guard"
        assert count_commits(server) == 1, "the winner writes with commit"
        assert server.call("GET", "seat:{1}:guest") == "alice", "the data is in the slot of its lock"
        assert post("/lead") == 200
        eventually("a background task holds a lock", lambda: server.call("EXISTS", "leader"))
        server.call("LOCK.ACQUIRE", "seat:{2}", "other", 600_000)
        late = guests.submit(book, 2)
        eventually("the request waits", lambda: server.waiters("seat:{2}"))
        web.terminate()
        time.sleep(0.3)
        server.call("DEL", "seat:{2}")
        assert late.result() == 200, "a graceful shutdown lets the request finish"
        if command.startswith("uvicorn"):  # The master of gunicorn can miss a signal on a busy machine.
            eventually("the lock of the task is freed", lambda: not server.call("EXISTS", "leader"))
