"""The errors that a guard or a commit can get.

Client libraries react to the exact text of an error. So a real server sends each error if it can. Each function here
keeps the master of `k` in a state in which it does. The sentences serve where no such state exists.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import redis
from servers import Server, eventually
from setups import HOST, SLOT, Cluster, Sentinel, Single

SENTENCES = {
    "CLUSTERDOWN": "CLUSTERDOWN The cluster is down",
    "LOADING": "LOADING Redis is loading the dataset in memory",
    "MASTERDOWN": "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
    "NOREPLICAS": "NOREPLICAS LOCK.COMMIT has run nothing: too few replicas are connected",
    "QUARANTINE": "QUARANTINE this server may not know all locks, because it has been promoted: retry in 1000 ms",
    "READONLY": "READONLY You can't write against a read only replica.",
    "TRYAGAIN": "TRYAGAIN the server cannot run the command now",
    "UNBLOCKED": "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
}
# Only a bug of the module causes these two. It sends the second one to later commands, which it does not run.
INTERNAL_ERROR = "ERR internal error in redislock: see the server log"
STOPPED = "ERR redislock grants no locks after an internal error: restart the server"
# Envoy and Twemproxy send these in place of a lost reply.
OF_PROXIES = "upstream failure", "ERR Connection timed out"


def refuses(server: Server) -> bool:
    try:
        server.call("DEL", "{k}nothing")
    except redis.RedisError:
        return True
    return False


@contextmanager
def setting(setup: Single, name: str, value: object) -> Iterator[None]:
    before = setup.server.client.config_get(name)[name]
    setup.server.call("CONFIG", "SET", name, value)
    try:
        yield
    finally:
        setup.server.call("CONFIG", "SET", name, before)


@contextmanager
def loading(setup: Single) -> Iterator[None]:
    """The server reads slowly, and answers its clients after each key."""
    server = setup.server
    server.call("CONFIG", "SET", "rdbcompression", "no", "loading-process-events-interval-bytes", 1024)
    server.call("DEBUG", "POPULATE", 200, "{k}filler", 1024)
    with ThreadPoolExecutor(1) as thread, setting(setup, "key-load-delay", 100_000):
        thread.submit(server.call, "DEBUG", "RELOAD")
        eventually("the server loads", lambda: server.client.info("persistence")["loading"])
        yield


@contextmanager
def demoted(setup: Single) -> Iterator[None]:
    """The server follows itself, so it keeps its data."""
    setup.server.call("REPLICAOF", HOST, setup.server.port)
    yield
    setup.server.call("REPLICAOF", "NO", "ONE")


@contextmanager
def without_master(setup: Single) -> Iterator[None]:
    with setting(setup, "replica-read-only", "no"), setting(setup, "replica-serve-stale-data", "no"), demoted(setup):
        yield


@contextmanager
def in_doubt(setup: Single) -> Iterator[None]:
    """A master with confirmed grants must first hear from two other servers."""
    replicas = setup.replicas if isinstance(setup, Sentinel) else []
    for replica in replicas:
        replica.freeze()
    with setting(setup, "redislock.confirm-grants", "yes"):
        yield
    for replica in replicas:
        replica.thaw()


@contextmanager
def open_slot(setup: Single) -> Iterator[None]:
    assert isinstance(setup, Cluster)
    target = setup.open_slot()
    yield
    for node in setup.server, target:
        node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")


@contextmanager
def cluster_down(setup: Single) -> Iterator[None]:
    setup.server.call("CLUSTER", "DELSLOTS", SLOT + 1)
    eventually("the cluster is down", lambda: refuses(setup.server))
    yield
    setup.server.call("CLUSTER", "ADDSLOTS", SLOT + 1)
    setup.wait_until_ready()


@contextmanager
def busy(setup: Single) -> Iterator[None]:
    server = setup.server
    with setting(setup, "busy-reply-threshold", 10), ThreadPoolExecutor(1) as thread:
        thread.submit(server.call, "EVAL", "for n = 1, 1e10 do end", 0)
        eventually("the server is busy", lambda: refuses(server))
        try:
            yield
        finally:
            server.call("SCRIPT", "KILL")


@contextmanager
def unable_to_save(setup: Single) -> Iterator[None]:
    server = setup.server
    (server.folder / "dump.rdb").mkdir(exist_ok=True)
    server.call("BGSAVE")
    eventually("the snapshot fails", lambda: server.client.info("persistence")["rdb_last_bgsave_status"] == "err")
    with setting(setup, "save", "3600 1"):
        yield


@contextmanager
def without_rights(setup: Single) -> Iterator[None]:
    setup.server.call("ACL", "SETUSER", setup.user, "-lock.guard", "-lock.commit")
    yield
    setup.server.call("ACL", "SETUSER", setup.user, "+@all")
