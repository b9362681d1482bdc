"""Starts PHP and Ruby from Debian's suites, and the workers that use the examples.

A worker gets its settings as JSON: the fields of `Settings`, with `example`, `client` and `port`.

    IT READS          IT DOES                                          IT PRINTS
    lock KEY          requests the lock, and begins the work           `held TOKEN`, or an outcome
    guard WORD...     runs a guarded command inside the work           an outcome
    commit JSON [N]   commits a list of commands, with N replicas      an outcome
    end-with JSON     ends the work with a commit, and its exception   an outcome
    check             asks inside the work whether the lock is held    an outcome
    done              ends the work                                    an outcome
    fail              ends the work with an exception                  `failed`
    count TURNS       adds 1 to `{k}:count` in each turn, with `k`     an outcome

An outcome is `ok RESULT`, `taken`, `lost`, `halted NUMBER`, `unconfirmed MESSAGE`, `invalid`, or `error MESSAGE`.
"""

import json
import os
import re
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from processes import Process
from servers import PATIENCE_S, ROOT, Server
from site_under_test import SHELL_LIMIT_S, Site
from tiers import TIER

HERE = Path(__file__).parent
SUITES = os.environ.get("SUITES", "trixie").split()
# A test waits for this time to pass. It is long, so that a busy machine does not reach it by accident.
SHORT_S = 3
# phpredis 5 can notice a lost reply only at its read timeout. That must come well before the test gives up.
LOSS_TIMEOUT_S = PATIENCE_S / 3


@dataclass
class Settings:
    """Times are in seconds. Only PHP has the fields from `prefix` on."""

    ttl: float = 600
    wait: float = 0
    timeout: float = 30
    db: int = 0
    sentinel: bool = False  # The port is that of a sentinel, which knows the master `main`.
    prefix: str = ""
    cluster: bool = False
    session: bool = False
    exceptions: bool = True  # the option of Predis


@dataclass(frozen=True)
class Holder:
    """An example with a client."""

    suite: str
    example: str
    client: str

    def __str__(self) -> str:
        return f"{self.suite}-{self.example}-{self.client}"

    def start(self, site: Site, port: int, settings: Settings) -> Process:
        language, worker = ("ruby", "worker.rb") if self.example == "ruby" else ("php", "worker.php")
        text = json.dumps({**asdict(settings), "example": self.example, "client": self.client, "port": port})
        return site.start(program(self.suite, language), str(HERE / worker), text, own_session=False)


def ruby_clients(suite: str) -> list[str]:
    return ["redis-rb"] if suite == "bookworm" else ["redis-rb", "redis-client"]


def holders(*examples: str) -> list[Holder]:
    """In .ci/run, the stores for the frameworks get one client in each suite, because they only call Locks.php."""
    found = []
    for number, suite in enumerate(SUITES):
        for example in examples:
            clients = ruby_clients(suite) if example == "ruby" else ["phpredis", "predis"]
            if TIER == "merge" and example in ("symfony", "laravel"):
                clients = [clients[number % 2]]
            found += [Holder(suite, example, client) for client in clients]
    return found


def program(suite: str, name: str) -> str:
    return str(ROOT / "target/plain" / suite / name)


def ask(worker: Process, line: str, start: str) -> str:
    worker.send(line)
    return worker.read(start)


def count_calls(server: Server, command: str) -> int:
    return int(server.call("INFO", "commandstats").get(f"cmdstat_{command}", {}).get("calls", 0))


def count_extensions(server: Server) -> int:
    return count_calls(server, "lock.extend")


def share_locks(words: list[bytes]) -> list[bytes]:
    """A fault for the controls. A proxy with this rewrite lets all callers hold a lock at the same time."""
    return [*words, b"SHARED"] if words[0] == b"LOCK.ACQUIRE" else words


@contextmanager
def fake_server(serve: Callable[[socket.socket], None]) -> Iterator[socket.socket]:
    """Yields a listener, which a thread passes to `serve`."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE_S)
        threading.Thread(target=serve, args=[listener], daemon=True).start()
        yield listener


def output(*command: str) -> str:
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=SHELL_LIMIT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def php(suite: str, code: str) -> str:
    return output(program(suite, "php"), "-r", f"require '{HERE}/prelude.php'; {code}")


def ruby(suite: str, code: str) -> str:
    return output(program(suite, "ruby"), "-e", code)


def blocks(page: str, heading: str, language: str) -> list[str]:
    """Returns the code under a heading of a page."""
    section = (ROOT / page).read_text().partition(f"# {heading}\n")[2].partition("\n## ")[0]
    found = re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
    assert found, f"{page} has no block of {language} under {heading}"
    return found
