"""Threads that get along with signals, and with gevent."""

import signal
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Any


def unpatched(module: str, name: str) -> Any:
    """Returns a function of the standard library as it was before gevent replaced it."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey.get_original(module, name) if monkey else getattr(sys.modules[module], name)


def start_thread(job: Callable[[], None]) -> None:
    """The thread leaves SIGTERM and SIGINT to others. If it took one, a sleeping main thread would run no handler."""
    is_greenlet = threading.get_ident is not unpatched("threading", "get_ident")
    thread = threading.Thread(target=partial(_in_greenlet, job) if is_greenlet else job, name="redislock", daemon=True)
    if is_greenlet or not hasattr(signal, "pthread_sigmask"):
        return thread.start()
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGINT])
        return thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _in_greenlet(job: Callable[[], None]) -> None:
    """A signal handler raises its exception in any greenlet. It is meant for the main one, and the job must go on."""
    while True:
        try:
            return job()
        except (KeyboardInterrupt, SystemExit) as error:
            sys.modules["gevent"].get_hub().handle_system_error(type(error), error)
