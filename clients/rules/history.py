"""What has happened to one request."""

import math
from dataclasses import dataclass, field

KEY = "seat:42"
BROKEN = "broken"  # stands for the reply of a command whose connection has ended
NEXT = "+next"  # ends the message that a waiter has become first, and the channel that asks for it
ERRORS = {
    "LOADING": "the dataset is not in memory yet",
    "MISCONF": "the server cannot save",
    "NOPERM": "this user may not run the command",
    "NOREPLICAS": "too few replicas",
    "QUARANTINE": "the server grants no locks",
    "UNBLOCKED": "the master has changed",
    "WRONGTYPE": "Operation against a key holding the wrong kind of value",
}


@dataclass(frozen=True)
class Terms:
    """The options of a request, in milliseconds."""

    ttl: float = 3000
    wait: float = math.inf
    at_least: float = 0
    at_most: float = math.inf
    cooldown: float = 0

    @property
    def first_lease(self) -> float:
        return min(self.ttl, self.at_most)


@dataclass(frozen=True, order=True)
class Event:
    """An order of the runner, or an event of the puppet. The number orders the events of one instant."""

    time: float
    number: int
    kind: str = ""
    text: str = ""


NEVER = Event(math.inf, 0)


@dataclass
class Command:
    """A lock command, and its reply."""

    connection: str
    words: list[str]
    sent: Event
    answered: Event = NEVER
    reply: str = ""  # "nil", a number, the first word of an error, or BROKEN
    met_quarantine: bool = False

    @property
    def verb(self) -> str:
        """ACQUIRE, EXTEND, RELEASE, or SHORTEN for the LOCK.EXTEND that is the release during *at least*."""
        return "SHORTEN" if "EXACT" in self.words else self.words[0].removeprefix("LOCK.")

    @property
    def length(self) -> int:
        return int(self.words[3])

    @property
    def block(self) -> int:
        """The time for which the server may keep the request waiting."""
        return int(self.option("BLOCK") or 0)

    @property
    def is_refused(self) -> bool:
        return self.reply.isupper()

    @property
    def has_no_reply(self) -> bool:
        return self.reply in ("", BROKEN)

    @property
    def says_yes(self) -> bool:
        return self.reply.isdigit() and self.reply != "0"

    @property
    def says_gone(self) -> bool:
        return self.reply in ("0", "WRONGTYPE")

    def option(self, name: str) -> str:
        return self.words[self.words.index(name) + 1] if name in self.words else ""


def valid_until(command: Command, length: float) -> float:
    return command.sent.time + length * 0.99 - 2


@dataclass
class History:
    terms: Terms
    events: list[Event] = field(default_factory=list)
    commands: list[Command] = field(default_factory=list)

    def add(self, time: float, kind: str, text: str) -> Event:
        self.events.append(Event(time, len(self.events), kind, text))
        return self.events[-1]

    def all(self, *kinds: str) -> list[Event]:
        return [event for event in self.events if event.kind in kinds]

    def first(self, *kinds: str) -> Event:
        return next((event for event in self.events if event.kind in kinds), NEVER)

    def has(self, *kinds: str) -> bool:
        return self.first(*kinds) != NEVER

    def sent(self, *verbs: str) -> list[Command]:
        return [command for command in self.commands if command.verb in verbs]

    @property
    def blocks(self) -> list[Command]:
        return [command for command in self.commands if command.option("BLOCK")]

    def request_before(self, command: Command) -> Command:
        return [each for each in self.sent("ACQUIRE") if each.sent < command.sent][-1]

    def next_request(self, command: Command) -> Event:
        return min((each.sent for each in self.sent("ACQUIRE") if each.sent > command.sent), default=NEVER)

    @property
    def wait_end(self) -> Event:
        return self.first("granted", "failed", "cancel", "close")

    @property
    def hold_end(self) -> Event:
        return self.first("lost", "release", "close")

    @property
    def grant(self) -> Command | None:
        """The request whose reply the caller has got."""
        granted = self.first("granted")
        grants = [each for each in self.sent("ACQUIRE") if each.reply == granted.text and each.answered < granted]
        return max(grants, key=lambda each: each.sent) if grants and granted != NEVER else None

    @property
    def deadline(self) -> float:
        """The latest time until which the work may trust the lock. No reply revives a lease that has ended."""
        if not (grant := self.grant):
            return math.inf
        deadline = valid_until(grant, self.terms.first_lease)
        for command in sorted(self.sent("EXTEND"), key=lambda each: each.answered):
            if command.says_yes and command.answered.time <= deadline + 1 and command.answered < self.hold_end:
                deadline = max(deadline, valid_until(command, command.length))
        return deadline

    def __str__(self) -> str:
        return "\n".join(f"{event.time:8} {event.kind} {event.text}" for event in self.events)
