import asyncio
import inspect
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from processes import Process
from servers import Server
from support import Flavour, Proxy, Run, Start


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    asyncio.run(test(**{name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}))
    return True


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    servers: list[Server] = []

    def start(*settings: str, **options: bool) -> Server:
        servers.append(Server(tmp_path / str(len(servers)), *settings, **options))
        return servers[-1]

    yield start
    for server in servers:
        server.kill()


@pytest.fixture
def server(start: Start) -> Server:
    return start()


@pytest.fixture
def proxy(server: Server) -> Iterator[Proxy]:
    proxy = Proxy(server.port)
    yield proxy
    proxy.close()


@pytest.fixture(params=["threads", "asyncio"])
def flavour(request: pytest.FixtureRequest) -> Flavour:
    return Flavour(request.param)


@pytest.fixture
def locks(flavour: Flavour, server: Server) -> Any:
    return flavour.connect(server.port)


@pytest.fixture
def run(server: Server) -> Iterator[Run]:
    """Starts a program in which `client` and `locks` exist."""
    processes: list[Process] = []
    head = f"""
        import asyncio, atexit, os, signal, sys, threading, time
        late = []  # runs after the exit handler of the package
        atexit.register(lambda: [job() for job in late])
        import redis, redislock
        client = redis.Redis("127.0.0.1", {server.port})
        locks = redislock.Locks(client, ttl=600)
        """

    def run(program: str) -> Process:
        processes.append(Process([sys.executable, "-uc", textwrap.dedent(head) + textwrap.dedent(program)]))
        return processes[-1]

    yield run
    for process in processes:
        process.kill()
