"""Watches a program through the lines that it prints.

The protocol of a worker follows. "The work" is the code that runs while the lock is held.

    ARGUMENT                    MEANING
    setup=single, sentinel or   the kind of servers; "distant" passes `single`; the sentinels know the master as `main`
      cluster
    ports=7001,7002             the ports of the server, the sentinels or some nodes, on 127.0.0.1; the worker uses all
                                  of them, in this order
    tls=PATH                    use TLS, and trust the CA in this PEM file; the certificate is for 127.0.0.1 and
                                  localhost, and the client needs none; sentinels use TLS too
    connect_timeout=MS          the time that the user's client allows for opening a connection, and for its commands
    user=NAME password=TEXT     the login for the servers
    sentinel_user=NAME          the login for the sentinels
      sentinel_password=TEXT
    one_thread=1                an event loop with several threads gets only one, so that `busy=` blocks it
    linger=1                    the work of `go` outlasts the loss of its lock: it prints `lingers` in place of
                                  `stopped`, and ends at `done`; the worker stays until its input ends
    LOCK                        the lock for `go`

A `LOCK` is `key=KEY`, or `key=KEY,KEY` for several keys. Any of these options can follow: `ttl=`, `wait=`, `at_least=`,
`at_most=`, `cooldown=`, `limit=`, `name=` and `shared=1`. Times are in milliseconds.

    IT READS                  IT DOES                                               IT PRINTS
                              starts                                                `ready`
    go                        requests the lock                                     `held TOKEN` when the work begins
    lock LOCK, lock LOCK      nests the locks inside the work, in this order; then  `inner OUTCOME`
      then LOCK...              releases them
    guard WORD...             runs a guarded command inside the work                `guarded OUTCOME`
    done                      ends the work
    exit                      ends the program from inside the work
                              notices in the work that the lock is lost, and ends   `stopped`
                                the work
                              has returned from the package; exits, unless it has   `result OUTCOME`
                                read `close`
    acquire LOCK              locks by hand, outside the work                       `acquired OUTCOME`
    release                   releases the latest lock of `acquire`                 `released OUTCOME`
    send guard WORD...        runs a guarded command under the latest lock of       `sent OUTCOME`
                                `acquire`, and reads on at once
    send commit WORD...       the same with a commit                                `sent OUTCOME`
      then WORD...
    send commit2 WORD...      the same, but two replicas must confirm the commit    `sent OUTCOME`
    crowd NAME=VALUE...       runs a crowd, before `go` or beside the work          `crowd ok=N taken=N lost=N
                                                                                      cancelled=N error=N`
    call id=N work=MS LOCK    starts one caller, and reads on at once               the lines of a call
    keep count=N LOCK         takes N locks by hand, 32 at a time; `#` in the key   `kept OUTCOME`, with the first
                                stands for the lock's number                          failure
    drop                      releases the locks of `keep`, 32 at a time            `dropped lost=N`
    close                     closes the package's object, and stays until its      `closed`, before or after `result`
                                input ends

`OUTCOME` is `ok` or a failure: `lost`, `taken`, `quarantine`, `deadlock`, `nested`, `unconfirmed`, `halted N` with the
number of the command, or `error`. A failure's message follows on the same line. A release that continues in the
background counts as `ok`.

A crowd is a group of concurrent callers of one `Locks` or `Client`. They use the default options. The text of their
first `error` goes to stderr.

    NAME                        MEANING
    callers=, turns=            Each of the callers requests a lock this many times.
    key=                        The key. `#` stands for the caller's number.
    log=LIST                    Each holder sends a guarded `RPUSH LIST TOKEN`.
    reads=1                     Each holder sends a guarded `EXISTS data` again and again, until one fails.
    cancel=MS                   Each request is cancelled in the language's usual way, after a random time of up to MS.
    nested=1                    The callers are nested in the work of `go`.

A call uses the package's usual form, in which it releases the lock after the work. The work sleeps for `work=`, and
ends early if the lock is lost. With `cancel=MS`, the call is cancelled after exactly that time. Work that has begun may
ignore this. With `busy_before=MS`, the caller first blocks its event loop for that time. With `busy=MS`, the work does.
A worker without an event loop ignores both. One of these options gives the work a job before its sleep. An error of the
job ends the work, and leaves it as an exception would.

    guard=WORD,WORD...          Runs this guarded command, and prints `ran`.
    commit=WORD,WORD...         Commits this command, and prints `ran`. With `times=N`, it commits N times.
    until=KEY                   Sends a guarded `EXISTS KEY` twice a second, until the key exists.
    claim=USER                  Prints `won` if a guarded `HEXISTS {k}winners USER` finds the user. Otherwise, it reads
                                  `{k}stock` with a guard. If that is above 0, it commits `DECR {k}stock` and
                                  `HINCRBY {k}winners USER 1`, and prints `won`.

With one of these options, the call uses `update`. Its function prints `held 0`, sleeps for `work=`, and prints `done`.

    update=KEY                  Reads `GET KEY`, and writes `SET KEY N+1`. N is the value, or 0. Prints `ran` if
                                  `update` returns replies.
    writes=none, raise or halt  With `update=`: the function returns no writes; raises an error of its own; or returns
                                  the `SET`, then `HINCRBY KEY f 1`, which fails, and then `DEL KEY`.
    claim_in_update=USER        Reads as `claim=` does. Commits the `HEXISTS` if it has found the user, and otherwise
                                  writes as `claim=` does. Prints `won` if `update` returns replies.

A call prints the following lines. TIME is the system's clock, in whole milliseconds since 1970.

    call N TIME asks            just before it calls the package
    call N TIME held TOKEN      as the first step of the work
    call N TIME ran, or won     when its job says so
    call N TIME done            as the last step of the work, however the work ends
    call N TIME result OUTCOME  when the package has returned; the outcome can also be `cancelled`
"""

import queue
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from servers import PATIENCE_S

SAMPLE_S = 0.01

# A shell starts background jobs with SIGINT and SIGQUIT ignored, nohup ignores SIGHUP, and children would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)
signal.signal(signal.SIGHUP, signal.SIG_DFL)


class Process:
    """A running program. `at` is the time at which it printed the line that `read` returned last."""

    def __init__(self, command: Sequence[str], **options: Any) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, **options)
        self.lines: queue.Queue[tuple[float, str]] = queue.Queue()
        self.at = time.monotonic()
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            self.lines.put((time.monotonic(), line.rstrip("\n")))
        self.lines.put((time.monotonic(), "(end of output)"))

    def send(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def read(self, start: str = "", limit_s: float = PATIENCE_S) -> str:
        """Returns the rest of the next line, which must begin with `start`."""
        try:
            self.at, line = self.lines.get(timeout=limit_s)
        except queue.Empty:
            raise AssertionError(f"expected {start!r}, got nothing within {limit_s} s") from None
        assert line.startswith(start), f"expected {start!r}, got {line!r}"
        return line.removeprefix(start).strip()

    def is_asleep(self) -> bool:
        """Returns whether no thread runs, or waits for a core or a disk."""
        states = []
        for thread in Path(f"/proc/{self.process.pid}/task").iterdir():
            with suppress(OSError):  # The thread has ended.
                states.append((thread / "stat").read_text().rpartition(")")[2].split()[0])
        return "R" not in states and "D" not in states

    def core_waits_s(self) -> dict[str, float]:
        """Returns for how long each thread has waited for a core so far."""
        waits = {}
        for thread in Path(f"/proc/{self.process.pid}/task").iterdir():
            with suppress(OSError):  # The thread has ended.
                waits[thread.name] = int((thread / "schedstat").read_text().split()[1]) / 1e9
        return waits

    def allow_sleep(self, sleep_s: float, limit_s: float = PATIENCE_S) -> None:
        """Waits until the program prints a line, or has slept this long. A wait for a core is no sleep."""
        end = time.monotonic() + limit_s
        samples = round(sleep_s / SAMPLE_S)
        while samples and self.lines.empty() and time.monotonic() < end:
            time.sleep(SAMPLE_S)
            samples -= self.is_asleep()

    def wait(self) -> int:
        return self.process.wait(PATIENCE_S)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def within(limit_s: float, measure: Callable[[], float]) -> None:
    """Checks a speed, never a safety rule. A busy machine can delay any process, so one of ten tries is enough."""
    times = []
    for _ in range(10):
        times.append(measure())
        if times[-1] <= limit_s:
            print(f"{times[-1] * 1000:.0f} ms")
            return
    raise AssertionError(f"all above {limit_s} s: {times}")
