"""Threads that get along with signals, and with gevent."""

import asyncio
import signal
import sys
import threading
from collections.abc import Callable
from contextvars import Context, ContextVar
from functools import partial
from typing import Any

# Whether the running code is in a thread of the package. A finalizer of the program can run there too.
in_own_thread = ContextVar("redislock.in_own_thread", default=False)


class NoThread(RuntimeError):
    """The system is at its limit of threads, or the interpreter ends."""


def _is_greenlet() -> bool:
    return threading.get_ident is not unpatched("threading", "get_ident")


def runs_handlers() -> bool:
    """Tells whether a signal handler can raise in this thread."""
    return threading.get_ident() == threading.main_thread().ident or _is_greenlet()


def expects_alarm() -> bool:
    return runs_handlers() and hasattr(signal, "getitimer") and signal.getitimer(signal.ITIMER_REAL)[0] > 0


def is_in_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def unpatched(module: str, name: str) -> Any:
    """Returns a function of the standard library as it was before gevent replaced it."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey:
        return monkey.get_original(module, name)
    return getattr(sys.modules[module], name)


def start_thread(job: Callable[[], None]) -> None:
    """Starts a thread that blocks SIGTERM and SIGINT.

    If the new thread received one of these signals, a sleeping main thread would run no handler.
    """
    if sys.is_finalizing():  # `unpatched` would fail, because `sys.modules` may be empty.
        raise NoThread("no thread starts at the end of the interpreter")
    if _is_greenlet():
        job = partial(_in_greenlet, job)
    thread = threading.Thread(target=partial(_in_own_context, job), name="redislock", daemon=True)
    if _is_greenlet() or not hasattr(signal, "pthread_sigmask"):
        _start(thread)
        return
    # A thread inherits the mask of its starter. The old mask is read apart, so that it is known before it changes.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGINT])
        _start(thread)
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    finally:
        # The exception of a signal handler can skip one of the two calls, and SIGTERM would stay blocked.
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _start(thread: threading.Thread) -> None:
    try:
        thread.start()
    except RuntimeError as error:
        if "thread" in str(error):  # A signal handler can raise this class too.
            raise NoThread(*error.args) from None
        raise


def _in_own_context(job: Callable[[], None]) -> None:
    """Tracing libraries and free-threaded Python give a thread its starter's context, but it serves all callers."""
    context = Context()
    context.run(in_own_thread.set, True)
    context.run(job)


def _in_greenlet(job: Callable[[], None]) -> None:
    """A signal handler can raise in any greenlet. Passes that exception to the main greenlet, and resumes the job."""
    while True:
        try:
            return job()
        except (KeyboardInterrupt, SystemExit) as error:
            sys.modules["gevent"].get_hub().handle_system_error(type(error), error)
