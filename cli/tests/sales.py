"""Commits of two writes, which show whether a restart or a failover has lost or torn one."""

import redis
from servers import Server, eventually
from setups import succeeds

LEASE_MS = 600_000
SAFEST = ["appendonly yes", "appendfsync always"]


def sell(server: Server) -> None:
    """Counts a coupon and records its winner, under Alice's lock."""
    token = server.call("LOCK.FENCE", "sale") or server.call("LOCK.ACQUIRE", "sale", "alice", LEASE_MS)
    try:
        server.call("LOCK.COMMIT", "sale", token, 2, "INCR", "sold", 3, "RPUSH", "winners", "somebody")
    except redis.ResponseError as error:
        # On a busy machine, a replica can confirm too late. A commit of reads confirms the earlier writes.
        if "too few replicas have confirmed" not in str(error):
            raise
        eventually("a replica confirms", lambda: succeeds(server, "LOCK.COMMIT", "sale", token, 2, "GET", "sold"))


def sales(server: Server) -> tuple[int, int]:
    """Returns the numbers of coupons and of winners."""
    return int(server.call("GET", "sold") or 0), server.call("LLEN", "winners")


def is_free(server: Server, key: str) -> bool:
    return server.call("LOCK.ACQUIRE", key, "bob", LEASE_MS) is not None


def await_rewrite(server: Server) -> None:
    eventually("the rewrite ends", lambda: "AOF rewrite finished successfully" in (server.folder / "log").read_text())


def restart(*servers: Server) -> None:
    """Shuts all servers down cleanly, and then starts them. Their clients keep their logins."""
    for server in servers:
        server.stop()
    for server in servers:
        client = server.client
        assert server.start()
        server.client = client
