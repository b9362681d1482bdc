"""Plays the server, the caller and the clock to a puppet.

A puppet reads one order from each line of its input, and exits at the end of the input. All times are whole
milliseconds.

    ORDER                       THE PUPPET
    open                        Drops the earlier client, and makes a new one. After `open deaf`, each `SUBSCRIBE` gets
                                  `NOPERM`.
    ask ttl=3000 ...            Requests the lock `seat:42`. Further options are `wait`, `at_least`, `at_most` and
                                  `cooldown`. The previous request has always ended.
    cancel                      Cancels the wait.
    release                     Releases the hold, which may be lost.
    close                       Begins to close the package's client.
    reply CONNECTION TEXT       Answers the oldest unanswered `send` of the connection. `TEXT` is `nil`, a number, or an
                                  error such as `LOADING not yet`.
    break CONNECTION            Closes the connection from the server's side.
    notify CHANNEL OWNER        Delivers the message, if the package has subscribed to the channel. For the next waiter,
                                  `OWNER` ends with `+next`.
    advance TIME                Lets this much time pass, and runs the timers. It stops early if an event occurs.
    jump TIME                   Moves the clock of the leases, but runs no timer, as in a suspended machine. Timers may
                                  then be late by `TIME`.

After each order, the puppet lets the package run until it has nothing to do. It prints one line for each event, such as
`1500 granted 7`. The first number is the time on the package's lease clock. The last line is always `done`.

    EVENT                       MEANING
    send CONNECTION WORDS       The package has sent `LOCK.ACQUIRE`, `LOCK.EXTEND` or `LOCK.RELEASE`. `WORDS` is the
                                  whole command.
    closed CONNECTION           The package has closed the connection, so its commands need no reply.
    granted TOKEN               The caller has the lock.
    failed TEXT                 The request has ended with this error, also after `cancel`.
    lost                        The work has heard of a loss.
    released ok, released       The release has returned.
      lost, released error
      TEXT
    log TEXT                    The package has logged a warning or an error. `TEXT` is one line, with all fields.
    done                        The puppet awaits the next order.

Connections open at once, and each has a new number. The puppet itself answers all other commands, such as `HELLO`,
`PING` and `SUBSCRIBE`. The runner ignores lines that do not begin with a digit.
"""

import math
import subprocess
from dataclasses import asdict, dataclass

from history import BROKEN, ERRORS, NEVER, NEXT, Command, History, Terms

MAX_ORDERS = 20_000  # for one request
TOKEN = "7"


@dataclass(frozen=True)
class Server:
    """How the server behaves for a while."""

    fault: str = ""  # a key of ERRORS, BROKEN, or "gone" if it has lost the lock
    is_taken: bool = False
    delay: float = 3

    def reply_to(self, command: Command) -> str:
        if self.fault == "QUARANTINE" and command.verb == "ACQUIRE":
            return "nil" if command.option("QUEUE") else self.fault
        if self.fault not in ("", "gone", "QUARANTINE"):
            return self.fault
        if command.verb == "ACQUIRE":
            return "nil" if self.is_taken else TOKEN
        return "0" if self.fault == "gone" else "1"

    def due(self, command: Command) -> float:
        """Returns the time of the reply."""
        block = command.block if self.reply_to(command) == "nil" else 0
        return command.sent.time + block + self.delay


HEALTHY = Server()
TAKEN = Server(is_taken=True)
SILENT = Server(delay=math.inf)


class Stage:
    def __init__(self, puppet: subprocess.Popen[str]) -> None:
        assert puppet.stdin
        assert puppet.stdout
        self._input = puppet.stdin
        self._output = puppet.stdout
        self._clock = 0
        self._origin = 0
        self._orders = 0
        self._unanswered: list[Command] = []
        self.history = History(Terms())

    @property
    def time(self) -> int:
        return self._clock - self._origin

    def begin(self, terms: Terms, *, is_deaf: bool = False) -> None:
        """Requests the lock with a new client that has held it once, and thus knows that the address is right."""
        self._unanswered = []
        self.tell("open", "deaf" if is_deaf else "")
        self._ask(Terms())
        self.serve(HEALTHY, 100)
        self.tell("release")
        self.serve(HEALTHY, 300)
        self._ask(terms)

    def finish(self, server: Server) -> History:
        """Ends the request, gives the package the time for all that it may still do, and closes the client."""
        history = self.history
        if history.wait_end == NEVER:
            self.tell("cancel")
        for time in (1000, history.terms.ttl + 20_000):
            if history.has("granted") and not history.has("release"):
                self.tell("release")
            self.serve(server, time)
        history.add(self.time, "end", "")
        self.serve(server, 5000)
        self.history = History(Terms())
        self.tell("close")
        self.serve(HEALTHY, 1000)
        return history

    def serve(self, server: Server, duration: float) -> None:
        end = self.time + duration
        while self.time < end:
            due = min(map(server.due, self._unanswered), default=math.inf)
            if due <= self.time:
                self.reply(server)
            else:
                self.tell("advance", f"{min(due, end) - self.time:.0f}")

    def reply(self, server: Server) -> None:
        """Answers the command that is due first, if there is one."""
        if not self._unanswered:
            return
        command = min(self._unanswered, key=server.due)
        reply = server.reply_to(command)
        if reply == BROKEN:
            self._drop(command.connection)
            self.tell("break", command.connection)
            return
        self._unanswered.remove(command)
        command.reply = reply
        command.met_quarantine = server.fault == "QUARANTINE"
        if reply in ERRORS:
            countdown = f" for another {900_000 - self.time} ms" if reply == "QUARANTINE" else ""
            reply += f" {ERRORS[reply]}{countdown}"
        command.answered = self.history.add(self.time, "reply", f"{command.connection} {reply}")
        self._exchange(f"reply {command.connection} {reply}")

    def notify(self) -> None:
        """Sends a message to the channel that the package has named last."""
        for command in reversed(self.history.commands):
            if channel := command.option("NOTIFY"):
                self.tell("notify", f"{channel} {command.words[2]}")
                return

    def notify_next(self) -> None:
        """Says that the waiter has become first. Only a request with QUEUE can cause that, but the news can be late."""
        request = self.history.sent("ACQUIRE")[-1]
        channel = request.option("NOTIFY")
        if request.option("QUEUE") and channel.endswith(NEXT):
            message = f"{channel} {request.words[2]}{NEXT}"
            self.history.add(self.time, "next", message)
            self._exchange(f"notify {message}")

    def tell(self, order: str, text: str = "") -> None:
        if order != "advance":
            self.history.add(self.time, order, text)
        self._exchange(f"{order} {text}".strip())

    def _ask(self, terms: Terms) -> None:
        self.history = History(terms)
        self._origin = self._clock
        self._orders = 0
        options = {name: value for name, value in asdict(terms).items() if value != math.inf}
        self.tell("ask", " ".join(f"{name}={value}" for name, value in options.items() if value or name == "wait"))

    def _exchange(self, order: str) -> None:
        self._orders += 1
        if self._orders > MAX_ORDERS:
            raise RuntimeError("the package sends commands without end")
        print(order, file=self._input, flush=True)
        for line in self._output:
            if not line[0].isdigit():
                continue
            clock, _, event = line.strip().partition(" ")
            kind, _, text = event.partition(" ")
            self._clock = int(clock)
            if kind == "done":
                return
            self._record(kind, text)
        raise RuntimeError(f"the puppet has ended after the order: {order}")

    def _record(self, kind: str, text: str) -> None:
        if kind == "closed":
            self._drop(text)
            return
        event = self.history.add(self.time, kind, text)
        if kind == "send":
            connection, *words = text.split()
            command = Command(connection, words, event)
            self.history.commands.append(command)
            self._unanswered.append(command)

    def _drop(self, connection: str) -> None:
        for command in [each for each in self._unanswered if each.connection == connection]:
            self._unanswered.remove(command)
            command.reply = BROKEN
            command.answered = self.history.add(self.time, "unanswered", f"{connection} {command.words[0]}")
