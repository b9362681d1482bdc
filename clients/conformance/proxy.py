"""A network that can be slow, change commands, or drop packets without a word."""

import queue
import re
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field

Rewrite = Callable[[list[bytes]], list[bytes]]  # gets the words of each command


@dataclass
class Link:
    """A connection through the proxy, and all that its client has sent."""

    client: socket.socket
    server: socket.socket
    sent: bytearray = field(default_factory=bytearray)
    is_open: bool = True  # as far as its client knows
    is_cut: bool = False
    is_doomed: bool = False  # closes in place of its next reply
    used_at: float = field(default_factory=time.monotonic)
    opened_at: float = field(default_factory=time.time)
    replied_at: float = 0.0

    def close(self) -> None:
        self.is_cut = True
        for end in self.client, self.server:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def has_sent(self, pattern: bytes | None) -> bool:
        return pattern is not None and bool(re.search(pattern, self.sent, re.IGNORECASE))


def delayed(chunks: Iterator[bytes], delay_s: float) -> Iterator[bytes]:
    """Yields each chunk, and the end, this long after its arrival. The delays overlap, as on a long wire."""
    wire: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def receive() -> None:
        with suppress(OSError):
            for chunk in chunks:
                wire.put((time.monotonic() + delay_s, chunk))
        wire.put((time.monotonic() + delay_s, b""))

    threading.Thread(target=receive, daemon=True).start()
    while True:
        due, chunk = wire.get()
        time.sleep(max(0, due - time.monotonic()))
        if not chunk:
            return
        yield chunk


class Refusals:
    """A rewrite that counts the commands with these names, and can make the server refuse them."""

    def __init__(self, *names: bytes) -> None:
        self.names = names
        self.seen = 0
        self.begin("", 0)

    def begin(self, error: str, count: int) -> None:
        self.error = error
        self.left = count

    def __call__(self, words: list[bytes]) -> list[bytes]:
        if words[0].upper() not in self.names:
            return words
        self.seen += 1
        if self.left <= 0:
            return words
        self.left -= 1
        return [b"EVAL", b"return redis.error_reply(ARGV[1])", b"0", self.error.encode()]


class Proxy:
    """Forwards to a port. A connection is slow or silent from the moment at which its client sends a pattern."""

    def __init__(self, target: int, rewrite: Rewrite | None = None, port: int = 0) -> None:
        self.rewrite = rewrite
        self.target = target  # the port for further connections
        self.opening_s = 0.0  # A new connection carries nothing for this time.
        self.round_trip_s = 0.0
        self.is_killed = threading.Event()
        self.slow_after: bytes | None = None
        self.silent_after: bytes | None = None
        self.delay_s = 0.0
        self.is_hurried = threading.Event()  # ends each delay
        self.doomed = b""
        self.replies_to_lose = 0
        self.accepted = 0  # connections, also those that have reached no server
        self.links: list[Link] = []
        self.port = port
        self.listen()

    def listen(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def refuse(self) -> None:
        """Closes all connections, and refuses new ones until `listen`."""
        with self.listener:
            self.listener.shutdown(socket.SHUT_RDWR)
        time.sleep(0.1)  # The last accepted connection gets its link.
        self.close_all()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                self.accepted += 1
                threading.Thread(target=self._open, args=[client, self.target], daemon=True).start()

    def _open(self, client: socket.socket, target: int) -> None:
        if self.is_killed.wait(self.opening_s):
            client.close()
            return
        try:
            link = Link(client, socket.create_connection(("127.0.0.1", target)))
        except OSError:
            client.close()
            return
        self.links.append(link)
        for source, sink in (link.client, link.server), (link.server, link.client):
            with suppress(OSError):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            threading.Thread(target=self._forward, args=[link, source, sink], daemon=True).start()

    def _read(self, link: Link, source: socket.socket) -> Iterator[bytes]:
        if self.rewrite is None or source is link.server:
            yield from iter(lambda: source.recv(65536), b"")
            return
        with source.makefile("rb") as stream:
            for line in stream:
                words = self.rewrite([stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))])
                yield b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)

    def _forward(self, link: Link, source: socket.socket, sink: socket.socket) -> None:
        chunks = self._read(link, source)
        if self.round_trip_s:
            chunks = delayed(chunks, self.round_trip_s / 2)
        with suppress(OSError):
            for data in chunks:
                link.used_at = time.monotonic()
                if source is link.client:
                    link.sent += data
                    link.is_cut |= link.has_sent(self.silent_after)
                    if self.replies_to_lose > 0 and re.search(self.doomed, data, re.IGNORECASE):
                        self.replies_to_lose -= 1
                        link.is_doomed = True
                elif link.is_doomed:
                    break
                elif link.has_sent(self.slow_after):
                    self.is_hurried.wait(self.delay_s)
                if not link.is_cut:
                    try:
                        sink.sendall(data)
                    except OSError:
                        source.shutdown(socket.SHUT_RDWR)  # The sink has gone, and the source must notice that.
                        break
        if source is link.client:
            link.is_open = False
        if not link.is_cut:
            link.is_cut = True
            with suppress(OSError):
                sink.shutdown(socket.SHUT_RDWR)

    def working(self, pattern: bytes) -> list[Link]:
        return [link for link in self.links if link.has_sent(pattern) and not link.is_cut]

    def cut(self, pattern: bytes) -> None:
        """Silences the connections that have sent the pattern, but no later ones."""
        for link in self.working(pattern):
            link.is_cut = True

    def close(self, pattern: bytes) -> None:
        """Closes the connections that have sent the pattern. A reply that is late never arrives."""
        for link in self.working(pattern):
            link.close()

    def close_all(self) -> None:
        """Closes the silent connections too."""
        for link in self.links:
            link.close()

    def lose_replies(self, pattern: bytes, count: int) -> None:
        """The next commands with the pattern reach the server, but their connections close in place of the replies."""
        self.doomed = pattern
        self.replies_to_lose = count

    def forget_idle(self, idle_s: float, spared: bytes) -> None:
        """Waits, and silences the connections that were idle meanwhile, unless they have sent the pattern."""
        start = time.monotonic()
        time.sleep(idle_s)
        for link in self.links:
            if link.used_at < start and not link.has_sent(spared):
                link.is_cut = True

    def kill(self) -> None:
        self.is_killed.set()
        for end in [self.listener, *(end for link in self.links for end in (link.client, link.server))]:
            with suppress(OSError), end:
                end.shutdown(socket.SHUT_RDWR)
