"""Finalizers and signal handlers can run between any two lines of the package."""

import asyncio
import ctypes
import gc
import itertools
import signal
import sys
import threading
import time
from collections.abc import Callable, Generator
from contextlib import suppress
from types import FrameType
from typing import Any

import pytest
import redis.asyncio
from conftest import LONG, Run
from servers import Server, eventually

from redislock import AsyncLocks, LockLost, Locks, MemoryLocks
from redislock._native import start_thread


class Limit(RuntimeError):
    """The exception of a signal handler. The time limits of Celery and RQ are ordinary exceptions too."""


def at_each_line(work: Callable[[int], None], interruption: Callable[[int], None]) -> int:
    """Runs the work again and again, each time with the interruption at a later line. Returns the number of runs."""

    def run(number: int) -> bool:
        lines = itertools.count()

        def trace(frame: FrameType, event: str, _: object) -> Any:
            if event == "line" and next(lines) == number:
                interruption(number)
            return trace if frame.f_globals.get("__name__", "").startswith("redislock") else None

        sys.settrace(trace)
        try:
            work(number)
        finally:
            sys.settrace(None)
        return next(lines) > number

    return next(number for number in range(5000) if not run(number))


@pytest.mark.timeout(120)
@pytest.mark.parametrize("kind", ["server", "memory"])
def test_a_finalizer_releases_at_any_line(server: Server, kind: str) -> None:
    locks = Locks(server.client, ttl=LONG, wait=30) if kind == "server" else MemoryLocks(ttl=LONG, wait=30)

    def rows() -> Generator[None]:
        with locks.lock("export"):
            yield

    def work(_: int) -> None:
        with locks.lock("nested"):
            pass

    def finalize(_: int) -> None:
        generators.pop().close()
        prepare()  # A signal handler can also acquire.

    def prepare() -> None:
        generators.append(generator := rows())
        next(generator)

    generators: list[Generator[None]] = []
    with locks.lock("outer"):
        prepare()
        assert at_each_line(work, finalize) > 100
        generators.pop().close()
    locks.acquire("outer", "nested", "export").release()


def test_a_finalizer_does_not_hold_up_a_thread_of_the_package(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    def trace(frame: FrameType, event: str, _: object) -> None:
        if frame.f_code.co_name == "wake" and holds:
            holds.pop().release()
            returned.set()

    def has_returned() -> bool:
        hold._request.runtime.timer.plan(0, hold._request.wake)
        return returned.is_set()

    monkeypatch.setattr("redislock._lock._steps.MAX_RELEASE_WAIT", LONG)
    monkeypatch.setattr("redislock._lock._request.CANCEL_TIME", LONG)
    holds: list[Any] = []
    locks, returned = Locks(server.client, ttl=LONG), threading.Event()
    threading.settrace(trace)
    try:
        hold = locks.acquire("k")
        server.freeze()
        holds.append(hold)
        eventually("the timer goes on", has_returned)
    finally:
        threading.settrace(None)
        monkeypatch.undo()
        locks.close()


@pytest.mark.parametrize("kind", [Limit, SystemExit])
def test_an_exception_at_any_line_arrives_and_ends_the_extensions(server: Server, kind: type[BaseException]) -> None:
    locks = Locks(server.client, ttl=3, wait=30)
    under_way: list[str] = []

    def work(number: int) -> None:
        try:
            with locks.lock(f"job:{number}") as hold:
                hold.guard("DEL", "data")
        except kind, LockLost:
            under_way.clear()
        assert not under_way

    def interrupt(_: int) -> None:
        frame = sys._getframe(2)
        if not frame.f_code.co_name.startswith("<"):  # Python ignores an exception while it drops a generator.
            under_way.append(str(frame))
            raise kind

    assert at_each_line(work, interrupt) > 100
    gc.collect()
    eventually("all locks are free", lambda: server.call("DBSIZE") == 0)
    hold = locks.acquire("k", ttl=LONG)
    server.call("DEL", "k")
    assert hold.wait_lost(30), "the threads of the package still work"


@pytest.mark.parametrize("step", ["locks.acquire('other')", "hold.guard('DEL', 'data')", "hold.release()"])
def test_an_alarm_ends_the_wait_for_a_reply(run: Run, step: str) -> None:
    """redis-py takes a TimeoutError for that of its socket."""
    run(f"""
        def on_alarm(*_):
            raise TimeoutError("alarm")
        signal.signal(signal.SIGALRM, on_alarm)
        hold = locks.acquire("k")
        time.sleep(0.3)
        client.client_pause(5000)
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            {step}
        except TimeoutError as error:
            print(error)
        """).read("alarm")


async def test_a_timeout_of_the_package_hides_no_cancellation(server: Server) -> None:
    locks = AsyncLocks(redis.asyncio.Redis(host="127.0.0.1", port=server.port), ttl=LONG)
    hold = await locks.acquire("k")
    server.freeze()
    release = asyncio.create_task(hold.release())
    for _ in range(20):
        await asyncio.sleep(0)
    is_cancelled: list[bool] = []
    asyncio.get_running_loop().call_later(0.6, lambda: is_cancelled.append(release.cancel()))
    time.sleep(0.7)  # Both timers are due in the same turn of the loop.
    await asyncio.sleep(0.01)
    await asyncio.wait([release])
    assert is_cancelled == [release.cancelled()]
    await locks.close()


def test_a_slow_signal_handler_does_not_prolong_a_sleep(run: Run) -> None:
    run("""
        hold = redislock.MemoryLocks(ttl=600).acquire("k")
        signal.signal(signal.SIGALRM, lambda *_: time.sleep(0.3))
        signal.setitimer(signal.ITIMER_REAL, 0.1)
        print(hold.wait_lost(0.2))
        """).read("False")


def test_a_block_that_nobody_can_leave_expires(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    async def work() -> None:
        async with tasks.lock("closed loop"):
            await AsyncLocks(server.client, ttl=3).lock("dropped").__aenter__()
            loop.stop()
            await asyncio.sleep(LONG)

    tasks, loop = AsyncLocks(server.client, ttl=3), asyncio.new_event_loop()
    reachable = Locks(server.client, ttl=6).lock("reachable").__enter__()
    task = loop.create_task(work())
    loop.run_forever()
    loop.close()
    eventually("both leases expire", lambda: not server.call("EXISTS", "closed loop", "dropped"))
    assert caplog.text.count("abandoned") == 2
    reachable.release()
    coroutine = task.get_coro()
    assert coroutine
    with suppress(RuntimeError):  # The end of the block needs a loop.
        coroutine.close()


def test_an_exception_at_the_start_of_a_thread_leaves_no_signal_blocked() -> None:
    def work(_: int) -> None:
        with suppress(Limit):
            start_thread(lambda: None)
        assert signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM, signal.SIGINT])

    def interrupt(_: int) -> None:
        raise Limit

    assert at_each_line(work, interrupt) > 5


def test_an_exception_from_another_thread_reaches_the_local_queue(server: Server) -> None:
    """Dramatiq's time limit works this way. The exception arrives only when the thread wakes up."""
    locks = Locks(redis.Redis("127.0.0.1", server.port))
    server.call("LOCK.ACQUIRE", "k", "other", LONG * 1000)
    errors: list[type] = []

    def wait() -> None:
        try:
            locks.acquire("k")
        except Exception as error:
            errors.append(type(error))

    *asking, parked = [threading.Thread(target=wait, daemon=True) for _ in range(65)]
    for thread in asking:
        thread.start()
    eventually("the first callers are in the server's queue", lambda: server.waiters("k") == len(asking))
    parked.start()
    time.sleep(0.5)  # The thread falls asleep.
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(parked.ident or 0), ctypes.py_object(Limit))
    eventually("the exception arrives", lambda: errors == [Limit], 15)
    locks.close()
