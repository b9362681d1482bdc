"""Frees locks and positions in queues when the process ends, but not while a thread can still work."""

import atexit
import os
import signal
import socket
import sys
import threading
from contextlib import suppress
from types import FrameType, ModuleType
from typing import Any

from ._claim import Claim, process_ends, unfinished
from ._servers import Address, Servers

CONNECT_TIMEOUT = 0.4

Connections = dict[tuple[Servers, Address], Any]


def watch_signals() -> None:
    """Handles those signals that would otherwise kill the process at once. They do not kill process 1."""
    if threading.current_thread() is threading.main_thread() and os.getpid() != 1:
        for number in signal.SIGTERM, signal.SIGINT:
            if signal.getsignal(number) == signal.SIG_DFL:
                with suppress(ValueError):  # Subinterpreters have no signals.
                    signal.signal(number, _on_signal)


def _master(claim: Claim) -> tuple[Servers, Address]:
    return claim.link.servers, claim.link.servers.address(claim.keys[0])


def _connect() -> Connections:
    connections = {}
    for servers, address in {_master(claim) for claim in unfinished.copy()}:
        with suppress(Exception):  # The leases on this server will expire.
            connection = servers.connection(address, CONNECT_TIMEOUT)
            connection.connect()
            connections[servers, address] = connection
    return connections


def _release_all(connections: Connections) -> None:
    # A reply to a closed socket would reset the connection before the server has read all commands.
    batches: dict[object, list[list[object]]] = {master: [["CLIENT", "REPLY", "OFF"]] for master in connections}
    for claim in unfinished.copy():
        if command := claim.last_command(cancel=True):
            batches.get(_master(claim), []).append(command)
        claim.loss = "the process ends"
    for master, connection in connections.items():
        with suppress(Exception):
            connection.send_packed_command([b"".join(connection.pack_commands(batches[master]))])


def _on_signal(number: int, _: FrameType | None) -> None:
    if signal.getsignal(number) is not _on_signal:
        return  # The program handles the signal, and only calls the handler that it has replaced.
    signal.signal(number, signal.SIG_DFL)
    try:
        process_ends.set()
        connections = _connect()
        if sys.platform == "linux":
            # Python cannot stop other threads. So the kernel holds the commands back until the process is dead.
            for connection in connections.values():
                with suppress(OSError):  # a Unix socket
                    connection._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        _release_all(connections)
    finally:
        signal.raise_signal(number)


class _Farewell(ModuleType):
    """Daemon threads still work during atexit. Python stops them, and then drops the entries of sys.modules."""

    connections: Connections

    def __del__(self) -> None:
        _release_all(self.connections)


@atexit.register
def _on_exit() -> None:
    if connections := _connect():
        farewell = _Farewell(f"{__name__}_farewell")
        farewell.connections = connections
        sys.modules[farewell.__name__] = farewell


# Only the main thread can set handlers, and the import may be all that it does with this package.
watch_signals()
