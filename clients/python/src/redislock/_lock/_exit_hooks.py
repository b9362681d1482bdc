"""Frees locks and positions in queues when the process ends, but not while a thread can still work.

The end comes through `_at_exit` or `_on_signal`. Both halt new requests, and then send one last command for each
request. A waiter cancels. A holder binds its hold to a connection, so that the server frees it with the process.
"""

import atexit
import math
import os
import signal
import threading
import weakref
from collections import defaultdict
from contextlib import suppress
from functools import cache
from typing import Any, Literal

from .._errors import code, describe
from .._native import unpatched
from .._net._client import Address
from .._system._clock import now
from ._request import CANCEL_TIME, Request
from ._runtime import Runtime

MASTER_TIME = 0.4  # to await a busy connection, again to open one, and again for the replies
SIGNAL_TIME = 1.0  # for all masters
EXIT_TIME = 2.0  # for the last commands, and then for the end of the interpreter
ENDS = "the process ends"

Command = list[object]

_runtimes: weakref.WeakSet[Runtime[Request]] = weakref.WeakSet()
_sessions: list[Any] = []  # connections that close with the process
_watched: set[Request] = set()  # the requests of the main thread, which alone can change handlers
_handled: list[int] = []  # the signals whose handler the package has set
_main_thread: int | None = None  # its native ID, known once it has set a handler
_has_forked = False  # a child may have copies of the open connections
_handling: Literal["always", "never", "during locks"] = "during locks"  # when the package handles signals


def set_handling(enabled: bool) -> None:
    """Handles the signals always, or never. Only the main thread may call it."""
    global _handling
    hook()
    _uninstall()
    _signals.cache_clear()
    _handling = "always" if enabled else "never"
    if enabled:
        _install()


def register(runtime: Runtime[Request]) -> Runtime[Request]:
    _runtimes.add(runtime)
    return runtime


def watch(request: Request) -> None:
    """Handles the signals until `unwatch`, if this is the main thread."""
    if _handling == "never" or request.runtime not in _runtimes:  # Locks in memory are not registered.
        return
    thread = threading.get_native_id()
    may_be_main = _main_thread is None or thread == _main_thread
    if may_be_main and not _watched:
        _install()
    if _handled and thread == _main_thread:
        _watched.add(request)


def unwatch(request: Request) -> None:
    _watched.discard(request)
    if _watched or _handling == "always":
        return
    if _handled and threading.get_native_id() == _main_thread:
        _uninstall()


@cache
def _signals() -> list[int]:
    """Python handles SIGINT itself, unless the program resets it at its start. Cached, because getsignal is slow."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:
        return [signal.SIGTERM, signal.SIGINT]
    return [signal.SIGTERM]


def _install() -> None:
    """Handles those signals that would otherwise kill the process at once. These signals do not kill process 1."""
    global _main_thread
    for number in _signals():
        if signal.getsignal(number) is signal.SIG_DFL and os.getpid() != 1:
            try:
                signal.signal(number, _on_signal)
            except ValueError:  # This is not the main thread. With gevent, no other test tells that.
                return
            _main_thread = threading.get_native_id()
            _handled.append(number)


def _uninstall() -> None:
    """A signal that arrives meanwhile can be lost. To prevent that, `handle_signals()` keeps the handler installed."""
    with suppress(IndexError):  # A finalizer or a signal handler has done the rest.
        while _handled:
            number = _handled.pop()
            if signal.getsignal(number) is _on_signal:  # Otherwise the program has set its own handler since.
                signal.signal(number, signal.SIG_DFL)


@cache
def hook() -> None:
    """Registers for the exit and for forks. The cache makes later calls do nothing."""
    atexit.register(_at_exit)
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=_after_fork, after_in_parent=_record_fork)


def _record_fork() -> None:
    global _has_forked
    _has_forked = True


def _after_fork() -> None:
    """The child holds no locks, and has another main thread. Of `handle_signals`, it inherits only a refusal."""
    global _main_thread, _handling
    _main_thread = None
    if _handling == "always":
        _handling = "during locks"
    _watched.clear()
    _signals.cache_clear()
    _uninstall()


def _on_signal(number: int, _: object) -> None:
    """Acts like the signal's default action, even if a handler of the program calls this function.

    Python runs a handler only between its instructions. So a long C call delays the signal. `sleep` can too, but
    rarely.
    """

    def end() -> None:
        try:
            _free_all()
        finally:
            os.kill(os.getpid(), number)

    signal.signal(number, signal.SIG_DFL)
    for runtime in list(_runtimes):
        runtime.halt(math.inf)
        if not runtime.inherited:
            runtime.router.give_up_reply()
    # The interrupted code may run an event loop, or hold a mutex that `end` needs. So `end` gets a real thread.
    try:
        start_real_thread = unpatched("_thread", "start_new_thread")
        start_real_thread(end, ())
    except RuntimeError:
        end()
    # This thread must not go back to its work. If `end` takes too long, the process ends without it.
    with suppress(Exception):  # Another library may have replaced `sleep` with one that its event loop cannot call.
        real_sleep = unpatched("time", "sleep")
        real_sleep(SIGNAL_TIME)
        signal.raise_signal(number)


def _at_exit() -> None:
    """Frees all locks at the exit.

    Later exit handlers may take locks, or wait for a thread that takes one. So the halt of requests does not apply to
    this thread, and has a time limit. A lock that another thread takes after that limit can stay until it expires.
    """
    for runtime in list(_runtimes):
        runtime.halt(EXIT_TIME, but_thread=threading.get_ident())
    _free_all()


def _free_all() -> None:
    batches = _last_commands_by_master()
    failures: dict[Request, Exception] = {}
    for (runtime, address), commands in batches.items():
        if address is not None:
            try:
                _send_to(runtime, address, list(commands.values()))
            except Exception as error:  # The leases on this master will expire.
                failures.update(dict.fromkeys(commands, error))
    for request, failure in failures.items():  # This comes last, because a handler of the log can block.
        request.log_failed_release(describe(failure), at_exit=True)


def _last_commands_by_master() -> dict[tuple[Runtime[Request], Address | None], dict[Request, Command]]:
    batches: dict[tuple[Runtime[Request], Address | None], dict[Request, Command]] = defaultdict(dict)
    own_runtimes = [runtime for runtime in list(_runtimes) if not runtime.inherited]
    for runtime in own_runtimes:
        for request in runtime.requests.copy():
            words = _last_words(request)
            if words:
                address = runtime.router.topology.last(request.keys[0])
                batches[runtime, address][request] = words
    return batches


def _send_to(runtime: Runtime[Request], address: Address, commands: list[Command]) -> None:
    """Prefers an open connection, unless a forked child would keep that open beyond the end of this process.

    If no new connection opens within MASTER_TIME, the locks stay until their leases expire.
    """
    master = runtime.router.master(address)
    connection = None if _has_forked else master.pool.take_soon(MASTER_TIME)
    if connection:
        try:
            _send(runtime, connection.raw, commands)
            return
        except Exception as error:
            if code(error):  # The server has refused, so a new connection would not help.
                raise
    fresh = runtime.router.connector.connect(address, MASTER_TIME)
    _send(runtime, fresh, commands)


def _last_words(request: Request) -> Command | None:
    """Halts the request, and returns the command that ends it with the process."""
    request.halted_until = now() + CANCEL_TIME  # A later exit handler may wait for the thread of the caller.
    if not (request.is_granted or request.is_parked):
        request.lacks_reply = True  # Its thread may be about to send a request, which CANCEL must bar.
    # Another thread can get the grant at any moment, so this asks again.
    is_working = request.is_granted and request.lease.stopped_at is None
    if not is_working:
        return request.last_command()
    # A hold with at_least must outlive the process. A shorter lease could end while the work still runs.
    if request.lease.kept_for() or (request.lease.loss and request.settings.cooldown):
        return None
    # Python cannot stop other threads. So the hold gets a connection, and ends when the process has closed that.
    return request.command("ACQUIRE", 1, "SESSION", *request.settings.mode_words())


def _send(runtime: Runtime[Request], connection: Any, commands: list[Command]) -> None:
    """Awaits the replies, because a reply to a closed socket would make the server drop the other commands."""
    _sessions.append(connection)
    end = now() + MASTER_TIME
    commands = _in_order(commands)
    for words in commands:
        connection.send_command(*words)
    failure: Exception | None = None
    for words in commands:
        if not connection.can_read(max(0, end - now())):
            raise runtime.router.connector.silence()
        try:
            connection.read_response()
        except Exception as error:
            if not (code(error) and words[0] in ("MULTI", "EXEC")):  # If an ACL refuses them, the release still runs.
                failure = failure or error
    if failure:
        raise failure


def _in_order(commands: list[Command]) -> list[Command]:
    """Puts the releases first. Unless a release is the last command, a transaction keeps it from awaiting a replica.

    The server drops the commands behind a waiting one when the process ends.
    """
    *earlier, last = sorted(commands, key=lambda words: not _is_release(words))
    ordered: list[Command] = []
    for words in earlier:
        if _is_release(words):
            ordered += [["MULTI"], words, ["EXEC"]]
        else:
            ordered.append(words)
    return [*ordered, last]


def _is_release(words: Command) -> bool:
    return str(words[0]).endswith("RELEASE")
