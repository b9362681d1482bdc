"""The network between three zones, as a program. Like wire.py, it stays prompt however busy the harness is.

A server is known only by the port of its gate, and connects from the loopback address of its zone. So a gate sees
which connections cross a cut. Clients come from another address, and reach all zones. Each line gets the reply `ok`:

    open PORT TARGET_PORT ZONE      opens the gate of a server
    close PORT                      refuses all connections, as a dead server does
    hide PORT                       silences the connections of clients, as NAT does with an announced address
    cut ZONE                        silences all connections between this zone and the others
    heal                            ends the cut, and closes the silent connections
"""

import socket
import sys
from collections.abc import Iterator
from contextlib import suppress

from proxy import Link, Proxy

CLIENTS = "127.0.0.1"


class Gate(Proxy):
    isolated = ""  # the zone that is cut off

    def __init__(self, port: int, target: int, zone: str) -> None:
        self.zone = zone
        self.is_hidden = False
        super().__init__(target, port=port)

    def crosses_cut(self, link: Link) -> bool:
        with suppress(OSError):
            source = link.client.getpeername()[0]
            if source == CLIENTS:
                return self.is_hidden
            return source != self.zone and Gate.isolated in (source, self.zone)
        return False

    def _read(self, link: Link, source: socket.socket) -> Iterator[bytes]:
        for chunk in super()._read(link, source):
            link.is_cut |= self.crosses_cut(link)
            yield chunk


gates: dict[str, Gate] = {}
for line in sys.stdin:
    match line.split():
        case "open", port, target, zone:
            gates[port] = Gate(int(port), int(target), zone)
        case "close", port:
            gates[port].kill()
        case "hide", port:
            gates[port].is_hidden = True
        case "cut", zone:
            Gate.isolated = zone
        case ["heal"]:
            Gate.isolated = ""
            for link in [link for gate in gates.values() for link in gate.links if link.is_cut]:
                link.close()
    print("ok", flush=True)
