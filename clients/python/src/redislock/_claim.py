"""The rules of a lock: what to send and when, from the first request to the release."""

import math
import os
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import redis

from ._clock import now
from ._errors import LockTaken, code, explain, is_temporary, refuses_notify
from ._link import Link
from ._options import Settings, milliseconds
from ._owners import Unit

KEEP = 5.0  # how long the server keeps a position in the queue without a new request
CANCEL = 10.0  # how long the server refuses late requests of an owner that has given up
POLL = 0.05
GONE = "the server no longer has it"

unfinished: set["Claim"] = set()
process_ends = threading.Event()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=unfinished.clear)


class Claim:
    """One request for a lock, and the hold that follows.

    A claim advances in the background, one step at a time. A step sends one command, and returns the pause before the
    next step. Callers only watch, so an interrupted caller cannot leave a step half done.
    """

    def __init__(self, link: Link, keys: Sequence[bytes], settings: Settings, unit: Unit) -> None:
        self.link, self.keys, self.settings, self.unit = link, keys, settings, unit
        self.label = ", ".join(repr(key.decode(errors="replace")) for key in keys)
        self.watchers: set[Callable[[], None]] = set()
        self.token = 0
        self.accepted = False  # the caller has got the token
        self.failure: Exception | None = None  # why there is no token
        self.loss: str | None = None
        self.stopped_at: float | None = None
        self.wait_until = math.inf if settings.wait is None else now() + settings.wait
        self._deadline = self._keep_until = 0.0
        self._queued = False
        self._acquire_unanswered = self._release_unanswered = False
        self._mutex = threading.RLock()
        self._turn = 0  # only the step that was planned last runs
        self._running = self._woken = False

    def start(self) -> None:
        unfinished.add(self)
        self.wake()

    def grant(self, token: int, asked: float) -> None:
        """Records the reply to a request that was sent at the time `asked`."""
        self._deadline, self._keep_until = self._valid_until(asked), now() + self.settings.at_least
        self.token = token

    def stop(self) -> None:
        """Leaves the queue or releases the lock."""
        if self.stopped_at is None:
            self.time_left()  # records an expired lease
            self.stopped_at = now()
        self.wake()
        self.announce()

    def lose(self, reason: str) -> None:
        self.loss = self.loss or reason
        self.announce()

    def time_left(self) -> float:
        """Returns for how long the work may rely on the lock. Once the lease has run out, no reply revives it."""
        if not self.token or self.loss or self.stopped_at is not None or self.link.inherited:
            return 0
        left = self._deadline - now()
        if left <= 0:
            self.lose("its lease has expired")
        return max(left, 0)

    def announce(self) -> None:
        for watcher in self.watchers.copy():
            watcher()

    def wake(self) -> None:
        """Runs the next step as soon as possible."""
        with self._mutex:
            self._woken = True
            if not self._running:
                self._plan(0)

    def last_command(self, *, cancel: bool) -> list[object] | None:
        """Returns the command that ends the claim. With `cancel`, it also bars requests that are still under way."""
        barring = ["CANCEL", milliseconds(CANCEL)] if cancel else []
        if not self.accepted:
            return self._command("RELEASE", *barring) if cancel else None
        if self.loss and self.settings.cooldown:
            return None  # RELEASE would end the cooldown.
        if (rest := self._keep_until - now()) > 0:
            return self._command("EXTEND", milliseconds(rest), "TOKEN", self.token, "EXACT")
        return self._command("RELEASE", "TOKEN", self.token, *barring)

    def _plan(self, pause: float) -> None:
        self._turn += 1
        self.link.lane(self.keys[0], "hold" if self.token else "wait").submit(partial(self._step, self._turn), pause)

    def _step(self, turn: int) -> None:
        with self._mutex:
            if turn != self._turn or self not in unfinished or process_ends.is_set():
                return
            self._running, self._woken = True, False
        if self.stopped_at is not None:
            pause = self._release(give_up=self.stopped_at + CANCEL)
        else:
            pause = self._extend() if self.token else self._acquire()
        with self._mutex:
            self._running = False
            if self._woken:
                self._plan(0)
            elif pause is not None:
                self._plan(pause)

    def _acquire(self) -> float | None:
        asked, keep = now(), min(KEEP, self.settings.ttl)
        # The last request does not queue, because only then does the server tell quarantine from a held lock.
        queue = asked < self.wait_until
        notify = self.link.hears_grants or not queue
        words = self.settings.acquire_words() + (["QUEUE", milliseconds(keep)] if queue else [])
        try:
            token, listening = self._ask(self._command("ACQUIRE", *words), notify=notify)
        except Exception as error:
            # With redislock.confirm-grants, UNBLOCKED can hide a grant that the new master knows.
            self._acquire_unanswered |= code(error) in ("", "UNBLOCKED")
            if queue and is_temporary(error, reached=self.link.reached):
                return POLL
            self._fail(explain(error, self.label))
            return None
        self._queued |= queue
        if token and queue and now() >= self._valid_until(asked):
            return 0  # The reply took longer than the lease.
        if token:
            self.grant(token, asked)
            self.announce()
            return asked + self.settings.ttl / 3 - now() if notify else POLL / 2  # EXTEND names the channel.
        if not queue:
            self._fail(LockTaken(f"others hold the lock {self.label}"))
            return None
        return min(1 if listening else POLL, keep / 3, self.wait_until - now())

    def _fail(self, failure: Exception) -> None:
        self.failure = failure
        self.stop()

    def _extend(self) -> float | None:
        if not self.time_left():
            return None
        asked, ttl = now(), self.settings.ttl
        try:
            held, _ = self._ask(self._command("EXTEND", milliseconds(ttl), "TOKEN", self.token), notify=True)
        except Exception as error:
            if code(error) != "WRONGTYPE":
                return POLL
            held = False
        if not held:
            self.lose(GONE)
            return None
        if self.time_left():
            self._deadline = self._valid_until(asked)
        return asked + ttl / 3 - now()

    def _release(self, give_up: float) -> float | None:
        cancel = self._acquire_unanswered or (not self.accepted and (self._queued or self.token > 0))
        kept = now() < self._keep_until
        command = self.last_command(cancel=cancel)
        try:
            held = command is None or self.link.servers.send(self.keys[0], *command)
        except Exception as error:
            held = False
            if code(error) != "WRONGTYPE":
                self._release_unanswered = True
                if is_temporary(error, reached=self.link.reached) and now() < give_up:
                    return POLL
        # After a lost reply, the answer 0 can mean that the first request has released the lock.
        if self.accepted and not held and not self._release_unanswered:
            self.lose(GONE)
        if not (cancel or kept or self.loss or self._release_unanswered):
            self.unit.free(self.keys)
        self.link.notices.leave(self.unit.owner, self.wake)
        unfinished.discard(self)
        self.announce()
        return None

    def _ask(self, command: list[object], *, notify: bool) -> tuple[Any, bool]:
        """Returns the reply to a command, and whether a message will tell of the next change."""
        servers, notices, key = self.link.servers, self.link.notices, self.keys[0]
        notify = notify and not notices.refused
        notices.join(self.unit.owner, self.wake, servers.address(key))
        try:
            reply = servers.send(key, *command, *(["NOTIFY", notices.channel] if notify else []))
        except redis.ResponseError as error:
            self.link.reached = True
            if not (notify and refuses_notify(error)):
                raise
            notices.refused = True
            return self._ask(command, notify=False)
        self.link.reached = True
        address = servers.address(key)  # The request may have found another master.
        notices.join(self.unit.owner, self.wake, address)
        return reply, notify and notices.listen(address)

    def _command(self, verb: str, *words: object) -> list[object]:
        head = [f"LOCK.{verb}"] if len(self.keys) == 1 else [f"LOCK.M{verb}", str(len(self.keys))]
        return [*head, *self.keys, self.unit.owner, *words]

    def _valid_until(self, asked: float) -> float:
        """Leaves a margin, because the clocks of client and server may run at different speeds."""
        return asked + self.settings.ttl * 0.99 - 0.002
