import asyncio
import inspect
import logging
import signal
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from processes import Process
from servers import MODULE, Server
from setups import SETUPS, Single

Run = Callable[[str], Process]
LONG = 600  # a lease that is never extended during a test

# pytest loops over all loggers before each phase of a test. It fails if a thread of an earlier test adds one just then.
# The package creates its logger only at the first message, because logging.config disables the loggers that exist.
logging.getLogger("redislock")


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    asyncio.run(test(**{name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}))
    return True


@pytest.fixture(autouse=True)
def no_alarm(monkeypatch: pytest.MonkeyPatch) -> None:
    """The alarm of pytest-timeout would keep the main thread from sending its own commands."""
    monkeypatch.setattr(signal, "getitimer", lambda _: (0, 0))


@pytest.fixture
def setup(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Single]:
    with ExitStack() as cleanup:
        yield SETUPS[getattr(request, "param", "single")](tmp_path, MODULE, cleanup)


@pytest.fixture
def server(setup: Single) -> Server:
    return setup.server


@pytest.fixture
def run(setup: Single) -> Run:
    """Starts a program in which `client` and `locks` exist."""
    head = f"""
        import asyncio, atexit, os, signal, sys, threading, time, redis, redislock
        client = redis.Redis("127.0.0.1", {setup.server.port})
        locks = redislock.Locks(client, ttl={LONG})
        """

    def run(program: str) -> Process:
        process = Process([sys.executable, "-uc", textwrap.dedent(head) + textwrap.dedent(program)])
        setup.cleanup.callback(process.kill)
        return process

    return run
