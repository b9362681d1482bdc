"""Threads that get along with signals, and with gevent."""

import signal
import sys
import threading
from collections.abc import Callable
from contextvars import Context, ContextVar
from functools import partial
from typing import Any

# Whether the running code is in a thread of the package. A finalizer of the program can run there too.
in_own_thread = ContextVar("redislock.in_own_thread", default=False)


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
    is_greenlet = threading.get_ident is not unpatched("threading", "get_ident")
    if is_greenlet:
        job = partial(_in_greenlet, job)
    thread = threading.Thread(target=partial(_in_own_context, job), name="redislock", daemon=True)
    if is_greenlet or not hasattr(signal, "pthread_sigmask"):
        thread.start()
        return
    # A thread inherits the mask of its starter. The old mask is read apart, so that it is known before it changes.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGINT])
        thread.start()
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    finally:
        # The exception of a signal handler can skip one of the two calls, and SIGTERM would stay blocked.
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _in_own_context(job: Callable[[], None]) -> None:
    """Tracing libraries and newer Pythons give a thread the context of its starter, but it serves all callers."""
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
