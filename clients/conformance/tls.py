"""Certificates, and TLS in front of a server, so that another proxy can still read the commands."""

import selectors
import socket
import ssl
import subprocess
from contextlib import suppress
from pathlib import Path

from proxy import Proxy


def make_certificates(folder: Path) -> None:
    """Writes `ca.crt`, and `server.crt` and `server.key` for 127.0.0.1 and localhost."""

    def make(name: str, *options: str, extensions: list[str]) -> None:
        command = ["openssl", "req", "-x509", "-config", "/dev/null", "-subj", f"/CN={name}", "-days", "2", *options]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
        command += ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
        for extension in extensions:
            command += ["-addext", extension]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)

    make("ca", extensions=["basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign"])
    # The nodes of a cluster also show this certificate when they connect to each other.
    server = ["subjectAltName=IP:127.0.0.1,DNS:localhost", "extendedKeyUsage=serverAuth,clientAuth"]
    make("server", "-CA", "ca.crt", "-CAkey", "ca.key", extensions=server)


class TlsProxy(Proxy):
    """Decrypts, and does nothing else. One thread serves both directions, because two cannot share a TLS socket."""

    def __init__(self, target: int, folder: Path) -> None:
        make_certificates(folder)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(folder / "server.crt", folder / "server.key")
        super().__init__(target)

    def _open(self, client: socket.socket, target: int) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", target)) as server:
            for end in client, server:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            with self.context.wrap_socket(client, server_side=True) as secure, selectors.PollSelector() as selector:
                selector.register(secure, selectors.EVENT_READ, (secure, server))
                selector.register(server, selectors.EVENT_READ, (server, secure))
                while True:
                    for key, _ in selector.select():
                        source, sink = key.data
                        data = source.recv(65536)
                        if not data:
                            return
                        sink.sendall(data)
