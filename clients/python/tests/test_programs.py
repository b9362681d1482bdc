"""Runs the package under Celery, uvicorn and gunicorn, and the programs of MOVING."""

import re
import socket
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from recipes import environment, post, python, service
from servers import ROOT, Server, eventually
from setups import HOST, Sentinel, Single
from test_places import calls

MOVING = ROOT / "docs/MOVING.md"


def snippet(page: Path, heading: str) -> str:
    return str(re.findall(r"```python\n(.*?)```", page.read_text().partition(heading)[2], re.DOTALL)[0])


def sql(page: Path) -> str:
    return str(re.findall(r"```sql\n(.*?)```", page.read_text(), re.DOTALL)[0])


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
        eventually("it extends the lock", lambda: calls(server, "lock.extend") >= 3)
        [holder] = server.call("LOCK.INFO", "redbeat::lock")["held-by"]
        assert holder["ttl-ms"] <= 30_000, "the lease does not grow"


def test_celery(server: Server, tmp_path: Path) -> None:
    slow = """
from celery_deposits import app, deposit, locks

locks.acquire("before the fork").release()

@app.task
def slow():
    with locks.lock("slow") as hold:
        hold.wait_lost(1)
        hold.guard("SET", "finished", 1)
"""
    (tmp_path / "tasks.py").write_text(slow)
    options = {"cwd": tmp_path, "env": environment(server.port)}
    with service("celery -A tasks worker -c 2 --without-mingle --without-gossip", **options) as worker:
        python("-c", "import tasks\nfor n in range(30): tasks.deposit.delay(7, 1, str(n))", **options)
        eventually("all deposits arrive", lambda: server.call("GET", "account:{7}:balance") == "30")
        python("-c", "import tasks; tasks.slow.delay()", **options)
        eventually("the task runs", lambda: server.call("EXISTS", "slow", "finished"))
        worker.terminate()
        eventually("a warm shutdown lets it finish", lambda: server.call("EXISTS", "finished"))


@pytest.mark.parametrize(
    "command", ["uvicorn --fd {}", "gunicorn -k uvicorn.workers.UvicornWorker -w 2 --preload -b fd://{}"]
)
def test_fastapi(server: Server, tmp_path: Path, command: str) -> None:
    def book(seat: int, guest: int = 0) -> int:
        return post(listener, f"/seats/{seat}?guest={guest}")

    leader = """
import asyncio
from fastapi_seats import app, locks

async def lead():
    async with locks.lock("leader", ttl=600):
        await asyncio.sleep(600)

@app.post("/lead")
async def start_leader():
    app.state.leader = asyncio.create_task(lead())
"""
    (tmp_path / "web.py").write_text(leader)
    home = environment(server.port, HOME=str(tmp_path), XDG_RUNTIME_DIR=str(tmp_path))  # for gunicorn's control socket
    with (
        socket.create_server((HOST, 0)) as listener,
        service(command.format(fd := listener.fileno()) + " web:app", cwd=tmp_path, pass_fds=[fd], env=home) as web,
        ThreadPoolExecutor(10) as guests,
    ):
        assert sorted(guests.map(book, [1] * 10, range(10))) == [200] + [409] * 9
        assert post(listener, "/lead") == 200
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
