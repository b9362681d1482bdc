"""Crashes a server, or takes its lease file away."""

import shutil
from pathlib import Path

from sales import LEASE_MS
from servers import Server, eventually


def lease_file(server: Server) -> Path:
    return server.folder / f"redislock-{server.port}.leases"


def field(server: Server, name: str) -> object:
    return server.client.info("redislock")[f"redislock_{name}"]


def crash(server: Server) -> None:
    server.kill()
    assert server.start()


def forget(server: Server, **owners: str) -> None:
    """Leaves a forgotten hold on each key, which only the lease file knows."""
    for key, owner in owners.items():
        assert server.call("LOCK.ACQUIRE", key, owner, LEASE_MS)
    crash(server)
    assert (field(server, "forgotten"), server.call("DBSIZE")) == (len(owners), 0)


def crash_machine(server: Server) -> None:
    """A server cannot tell a copy of its file from a file that has lost its latest changes."""
    server.kill()
    file = lease_file(server)
    Path(shutil.copy(file, server.folder / "copy")).replace(file)
    assert server.start()


def block_lease_file(server: Server) -> Path:
    """Returns the folder that keeps the server from writing a new file. A folder stops root too."""
    # The server writes its first file after the line that `start` awaits, but before its first reply.
    is_master = server.client.info()["role"] == "master"
    obstacle = Path(f"{lease_file(server)}.new")
    obstacle.mkdir()
    lease_file(server).unlink(missing_ok=True)
    if is_master:
        eventually("the file is missed", lambda: field(server, "lease_file") == "missing")
    return obstacle


def evict_all(server: Server) -> None:
    server.call("CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", 1)
    eventually("all keys are evicted", lambda: server.call("DBSIZE") == 0)
    server.call("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 0)
