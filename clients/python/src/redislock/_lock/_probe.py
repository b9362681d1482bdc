"""Checks at the first grant that the user's client sees the lock.

The package copies the client's options. If the client goes elsewhere, the program would not read what it commits.
"""

from contextlib import suppress

from .._errors import LockError
from .._native import NoThread
from .._net._blockers import Loop
from .._net._call import Call
from .._net._look import Look
from .._system._clock import now
from ._request import Request
from ._steps import Steps, send

MAX_PROBE_TIME = 1.0
LEASE_SHARE = 0.1  # that a probe may take of a short lease
MISMATCH = (
    "your client does not see the lock {}, so it uses another server, database or key name than its options say: "
    "pass the address and db= to the client instead of calling select, and put any prefix into the keys themselves"
)


def probe(request: Request, loop: Loop) -> Steps[None]:
    """Raises LockError after a proof of a mismatch. The caller must then run `release`."""
    if not request.runtime.router.connector.needs_probe:
        return
    try:
        yield from _await_verdict(request, loop)
        if request.is_unseen:
            raise LockError(MISMATCH.format(request.label))
    except BaseException:
        request.lease.waive_at_least()  # No work has run.
        raise


def _await_verdict(request: Request, loop: Loop) -> Steps[None]:
    """The first holder probes for all. If it is cancelled, the next one takes over."""
    connector = request.runtime.router.connector
    holders = request.runtime.probe_queue

    def first() -> Request | None:
        return next((holder for holder in holders.copy() if holder.lease.time_left()), None)

    end = _end_of_probe(request)
    try:
        holders.append(request)
        while connector.needs_probe and not request.is_unseen and now() < end and request.lease.time_left():
            if first() is not request:
                yield end - now()
                continue
            is_unseen = yield from _proves_mismatch(request, loop)
            connector.needs_probe = is_unseen
            for holder in holders.copy():
                holder.is_unseen |= is_unseen
                holder.announce()
    finally:
        if request in holders:
            holders.remove(request)
        if successor := first():
            successor.announce()


def _end_of_probe(request: Request) -> float:
    return now() + min(MAX_PROBE_TIME, LEASE_SHARE * request.lease.time_left())


def _proves_mismatch(request: Request, loop: Loop) -> Steps[bool]:
    connector = request.runtime.router.connector
    end = _end_of_probe(request)
    look = Look(connector, request.given_key, request.announce)

    def ask(*words: object) -> Steps[object]:
        call = yield from send(request, Call(request.keys[0], words, lambda: end - now()))
        return call.reply

    with suppress(NoThread):
        with look.running(loop):
            while not look.has_ended and now() < end and request.lease.time_left():
                yield end - now()
        if not (look.has_ended and look.misses_key):
            return False
        # The user's client can stay with a deposed master for a while.
        if connector.has_sentinels and f"run_id:{look.run_id}" not in str((yield from ask("INFO", "server"))):
            return False
        return (yield from ask("LOCK.FENCE", request.keys[0], request.lease.token)) == 1  # It was not lost meanwhile.
    return False
