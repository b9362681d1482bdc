"""Proxies before all servers of a setup. They record what the workers send, and carry no traffic between servers."""

import re
import socket
import threading
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

from proxy import Link, Proxy, delayed
from servers import RESERVED, free_port
from setups import Single

DELAY_S = 0.001
# A connection that has replied this recently still answers. No package suspects it so soon.
ANSWERING_S = 0.25
# A port in a reply of a sentinel or a cluster: after its host, or after the name of its field.
PORT = re.compile(rb"((?:127\.0\.0\.1|port)(?:[: ]|\r\n:|\r\n\$4\r\n))(\d{4})\b")


@dataclass
class Command:
    """A command of a worker. Only commands for a lock have an owner, and the scenarios give those one key."""

    at: float
    link: Link
    words: list[str]
    is_needless: bool = False  # The same command was still in line on a connection that answers.

    @property
    def name(self) -> str:
        return self.words[0].upper().replace("LOCK.M", "LOCK.")

    @property
    def owner(self) -> str:
        if self.name not in ("LOCK.ACQUIRE", "LOCK.EXTEND", "LOCK.RELEASE"):
            return ""
        return self.words[3 if self.words[0].upper().startswith("LOCK.M") else 2]


class Network:
    """Leads new workers through the proxies. Replies name the proxies' ports in place of the servers'."""

    def __init__(self, setup: Single) -> None:
        self.setup = setup
        self.commands: list[Command] = []
        self.in_line: dict[tuple[str, str], Command] = {}
        self.gap_s = 0.0  # The servers seem to need this time for each command for a lock.
        self.free_at = 0.0
        self.mutex = threading.Lock()
        self.taps = {setup.public_port(server): Tap(self, server.port) for server in setup.started}
        for tap in self.taps.values():
            setup.cleanup.enter_context(RESERVED.pop(tap.port))
            setup.cleanup.callback(tap.kill)
        setup.ports = [self.taps[port].port for port in setup.ports]

    @property
    def master(self) -> Proxy:
        return self.taps[self.setup.public_port(self.setup.server)]

    @property
    def links(self) -> list[Link]:
        return [link for tap in self.taps.values() for link in tap.links]

    def since(self, start: float) -> list[Command]:
        return [command for command in self.commands if command.at >= start]

    def open_blockers(self) -> list[Link]:
        return [link for link in self.links if link.is_open and link.has_sent(rb"\nBLOCK\r")]

    def translate(self, address: re.Match[bytes]) -> bytes:
        tap = self.taps.get(int(address[2]))
        return b"%s%d" % (address[1], tap.port) if tap else address[0]

    def arrive(self, command: Command) -> None:
        self.commands.append(command)
        # Only a slow server has a line. After silence, the tries of one lock may overlap, and only their number counts.
        if command.owner and self.gap_s:
            earlier = self.in_line.setdefault((command.name, command.owner), command)
            has_waited = command.at - earlier.at > ANSWERING_S
            is_answering = not earlier.link.is_cut and command.at - earlier.link.replied_at < ANSWERING_S
            command.is_needless = has_waited and is_answering

    def depart(self, command: Command) -> None:
        """Waits for the command's turn. The connections take turns, as on a busy server."""
        if command.owner and self.gap_s:
            with self.mutex:
                self.free_at = due = max(self.free_at, time.time()) + self.gap_s
            time.sleep(max(0, due - time.time()))
        self.in_line.pop((command.name, command.owner), None)


class Tap(Proxy):
    """The proxy of one server. Its port has four digits like the server's, so a reply keeps its length."""

    def __init__(self, network: Network, target: int) -> None:
        self.network = network
        # With a rewrite, each chunk from the client is one command.
        super().__init__(target, rewrite=lambda words: words, port=free_port())

    def _read(self, link: Link, source: socket.socket) -> Iterator[bytes]:
        chunks = super()._read(link, source)
        return self._commands(link, chunks) if source is link.client else self._replies(link, chunks)

    def _commands(self, link: Link, chunks: Iterator[bytes]) -> Iterator[bytes]:
        line: deque[Command] = deque()

        def arrive(chunk: bytes) -> bytes:
            command = Command(time.time(), link, chunk.decode().split("\r\n")[2::2])
            self.network.arrive(command)
            line.append(command)
            return chunk

        for chunk in delayed(map(arrive, chunks), DELAY_S):
            self.network.depart(line.popleft())
            yield chunk

    def _replies(self, link: Link, chunks: Iterator[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            link.replied_at = time.time()
            yield PORT.sub(self.network.translate, chunk)
