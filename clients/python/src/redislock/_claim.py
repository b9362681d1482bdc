"""The state of a lock, and what happens to it in the background: extensions, and a release that takes long."""

import logging
import math
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress

from ._client import Address
from ._clock import now
from ._errors import code, is_temporary, refuses_notify
from ._link import Link
from ._options import Settings, milliseconds
from ._owners import Unit
from ._servers import Call

CANCEL = 10.0  # how long the server refuses late requests of an owner that has given up
POLL = 0.05
SHORTEST_PATIENCE = 0.25
GONE = "the server no longer has it"


class Claim:
    """One request for a lock, and the hold that follows."""

    token = 0
    accepted = False  # the caller has got the token
    queued = False  # the server may know the owner as a waiter, or as a holder whose grant is not used
    unanswered = False  # a request may still be under way
    woken = False  # a message has arrived since the last command was sent
    extending = False
    loss: str | None = None
    last_error: Exception | None = None  # why the last request or extension has failed
    stopped_at: float | None = None
    address: Address | None = None
    halted_until = 0.0  # the process ends and has cancelled the request, so the caller must not begin its work
    _deadline = _keep_until = 0.0
    _plan = 0
    _release_unanswered = False

    def __init__(self, link: Link, keys: Sequence[bytes], settings: Settings, unit: Unit) -> None:
        self.link, self.keys, self.settings, self.unit, self.owner = link, keys, settings, unit, unit.owner
        self.channel = link.notices.channel
        self.watchers: set[Callable[[], None]] = set()
        self._mutex = threading.RLock()

    @property
    def label(self) -> str:
        return ", ".join(repr(key.decode(errors="replace")) for key in self.keys)

    @property
    def halted(self) -> bool:
        """Whether the request must wait, because the process ends."""
        return self.link.halted or now() < self.halted_until

    def start(self) -> None:
        self.link.claims.add(self)
        self.link.notices.join(self)

    def command(self, verb: str, *words: object) -> list[object]:
        if len(self.keys) == 1:
            return [f"LOCK.{verb}", self.keys[0], self.owner, *words]
        return [f"LOCK.M{verb}", len(self.keys), *self.keys, self.owner, *words]

    def notifying(self, words: list[object], channel: bytes, time_left: Callable[[], float]) -> Call:
        """Prepares LOCK.ACQUIRE or LOCK.EXTEND. Its outcome goes to `answered`."""
        self.woken, self.channel = False, channel
        return Call(self.keys[0], words if self.link.notices.refused else [*words, "NOTIFY", channel], time_left)

    def answered(self, call: Call) -> bool:
        """Listens to the master that has answered. Returns False if the command must be repeated without NOTIFY."""
        notices = self.link.notices
        if call.error and refuses_notify(call.error) and call.words[-2] == "NOTIFY":
            notices.refused = True
            return False
        if not (notices.refused or call.error):
            self.address = call.address
            notices.listen(call.address, self.channel)
        return True

    def grant(self, token: int, asked: float) -> bool:
        """Accepts the reply to a request that was sent at the time `asked`, unless it is too late."""
        self._deadline = self._valid_until(asked)
        if now() >= self._deadline:
            self.queued = True
            return False
        self.token, self._keep_until, self.accepted = token, now() + self.settings.at_least, True
        with self._mutex:
            self._plan = self.link.timer.plan(0 if self.woken else asked + self.settings.ttl / 3, self.wake)
        return True

    def time_left(self) -> float:
        """Returns for how long the work may rely on the lock. Once the lease has run out, no reply revives it."""
        if not self.token or self.loss or self.stopped_at is not None or self.link.inherited:
            return 0
        left = self._deadline - now()
        if left > 0:
            return left
        silent = " while the server did not answer LOCK.EXTEND" if self.extending else ""
        error = self.last_error
        self.lose("its lease has expired" + (f", and LOCK.EXTEND has failed: {error}" if error else silent))
        return 0

    def lose(self, reason: str) -> None:
        self.loss = self.loss or reason
        self.announce()

    def announce(self) -> None:
        for watcher in self.watchers.copy():
            watcher()

    def wake(self) -> None:
        """Makes a waiter or a holder ask the server again."""
        with self._mutex:
            self.woken = True
            if not self.token:
                self.announce()
            elif not self.extending and self.time_left():
                self.link.timer.cancel(self._plan)
                self.link.lane(self.keys[0], "extension").submit(self._extend)
                self.extending = True

    def _extend(self) -> None:
        ttl = self.settings.ttl
        end = now() + max(ttl / 3, SHORTEST_PATIENCE)  # There is time for another try if the connection is dead.
        words = self.command("EXTEND", milliseconds(ttl), "TOKEN", self.token)
        call = self.notifying(words, self.link.notices.channel, lambda: min(end - now(), self._deadline - now()))
        if self.time_left():
            self.link.servers.send(call, "extension")
        due = self._after_extension(call) if self.time_left() else math.inf
        with self._mutex:
            self.extending = False
            if self.time_left():
                self._plan = self.link.timer.plan(0 if self.woken else due, self.wake)
        self.announce()

    def _after_extension(self, call: Call) -> float:
        """Returns the time of the next extension."""
        if not self.answered(call):
            return 0
        if call.error and code(call.error) != "WRONGTYPE":
            if str(call.error) != str(self.last_error):
                logging.getLogger("redislock").warning("cannot extend the lock %s: %s", self.label, call.error)
            self.last_error = call.error
            return now() + min(POLL, self.settings.ttl / 10)
        if not call.reply:
            self.lose(GONE + (f", and LOCK.EXTEND had failed: {self.last_error}" if self.last_error else ""))
        elif self.time_left():
            self._deadline, self.last_error = self._valid_until(call.sent_at), None
        return call.sent_at + self.settings.ttl / 3

    def stop(self) -> bool:
        """Ends the extensions. Returns True once, and that caller must see to the release."""
        with self._mutex:
            if self.stopped_at is not None:
                return False
            self.time_left()  # records an expired lease
            self.stopped_at = now()
            self.link.timer.cancel(self._plan)
        self.announce()
        return True

    def kept_for(self) -> float:
        """Returns the rest of at_least."""
        return max(0, self._keep_until - now())

    def last_command(self) -> list[object] | None:
        """Returns the command that ends the claim. CANCEL also bars requests that are still under way."""
        barring = ["CANCEL", milliseconds(CANCEL)] if self._must_cancel() else []
        if not self.accepted:
            return self.command("RELEASE", *barring) if barring else None
        rest = self.kept_for()
        if self.loss and (rest or self.settings.cooldown):
            return None
        if rest:
            return self.command("EXTEND", milliseconds(rest), "TOKEN", self.token, "EXACT")
        return self.command("RELEASE", "TOKEN", self.token, *barring)

    def released(self, call: Call) -> bool:
        """Ends the claim after the outcome of its last command, and returns True. Returns False to repeat it."""
        if call.error and code(call.error) != "WRONGTYPE":
            self._release_unanswered = True
            if is_temporary(call.error, reached=self.link.servers.reached) and self._time_to_release() > 0:
                return False
        # After a lost reply, the answer 0 can mean that the first request has released the lock.
        if self.accepted and not call.reply and not self._release_unanswered:
            self.lose(GONE)
        self.finish()
        return True

    def finish(self) -> None:
        if not (self._must_cancel() or (self.accepted and self.settings.at_least) or self.loss):
            self.unit.free(() if self._release_unanswered else self.keys)
        self.link.notices.leave(self)
        self.link.claims.discard(self)
        self.announce()

    def release_later(self, *, maybe_sent: bool = False) -> None:
        """Goes on with the release in the background."""
        self._release_unanswered |= maybe_sent
        if not self.link.closed:
            with suppress(RuntimeError):  # No thread can start, so the lease expires or the exit frees the lock.
                self.link.lane(self.keys[0], "request").submit(self._release)

    def _release(self) -> None:
        if not (self.extending and self.kept_for()):  # A late extension would lengthen the lease again.
            if not (words := self.last_command()):
                return self.finish()
            self.link.servers.send(call := Call(self.keys[0], words, self._time_to_release), "request")
            if self.released(call):
                return None
        with suppress(RuntimeError):
            self.link.timer.plan(now() + POLL, self.release_later)
        return None

    def _time_to_release(self) -> float:
        return (self.stopped_at or 0) + CANCEL - now()

    def _must_cancel(self) -> bool:
        return self.unanswered or (self.queued and not self.accepted)

    def _valid_until(self, asked: float) -> float:
        """Leaves a margin, because the clocks of client and server may run at different speeds."""
        return asked + self.settings.ttl * 0.99 - 0.002
