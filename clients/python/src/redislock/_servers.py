"""Reaches the servers of a redis-py client through connections of the package.

The client's own connections will not do. They repeat writes after a lost reply, the work can use up their pool, and
those of asyncio stop with their event loop, before the locks are released.
"""

import threading
from typing import Any

import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.exceptions import SlotNotCoveredError
from redis.retry import Retry

Client = redis.Redis | redis.RedisCluster | redis.asyncio.Redis | redis.asyncio.RedisCluster
# The master of a key. None stands for a single server, and for a master that is not known yet.
Address = tuple[str, int] | None

REPLY_TIMEOUT = 3.0
_COPIED = {
    *("host", "port", "path", "db", "client_name"),
    *("username", "password", "credential_provider"),
    *("encoding", "encoding_errors", "decode_responses"),
}


class Servers:
    """A single server. The subclasses have several."""

    def __init__(self, kind: type, given: dict[str, Any]) -> None:
        if not kind.__module__.startswith("redis."):
            raise TypeError(f"redislock opens its own connections, and cannot use the class {kind.__name__}")
        self._tls = issubclass(kind, redis.SSLConnection | redis.asyncio.SSLConnection) or bool(given.get("ssl"))
        self._kind: Any = redis.SSLConnection if self._tls else redis.Connection
        if given.get("path"):
            self._kind = redis.UnixDomainSocketConnection
        self._settings = {
            name: value
            for name, value in given.items()
            if value is not None and (name in _COPIED or (self._tls and name.startswith("ssl_")))
        }
        for name in "socket_timeout", "socket_connect_timeout":
            self._settings[name] = min(given.get(name) or REPLY_TIMEOUT, REPLY_TIMEOUT)
        self._settings.update(protocol=2, retry=Retry(NoBackoff(), 0))
        self._client: Any = None
        self._opening = threading.Lock()

    def client(self) -> Any:
        """Returns the package's own client. It is made at the first request, because a cluster client connects."""
        with self._opening:
            if self._client is None:
                self._client = self._open()
            return self._client

    def _open(self) -> Any:
        return redis.Redis.from_pool(redis.ConnectionPool(connection_class=self._kind, **self._settings))

    def address(self, key: bytes) -> Address:
        """Returns the last known master of the key, without a request."""
        return None

    def send(self, key: bytes, *words: object) -> Any:
        """Sends a command to the master of the key, exactly once."""
        try:
            return self.client().execute_command(*words)
        except redis.TimeoutError:
            # The idle connections are probably dead too, and each of them would cost another timeout.
            self.client().connection_pool.disconnect(inuse_connections=False)
            raise

    def connection(self, address: Address, timeout: float) -> Any:
        """Returns a connection outside the pool."""
        settings = dict(self._settings, socket_timeout=timeout, socket_connect_timeout=timeout, decode_responses=False)
        if address:
            settings["host"], settings["port"] = address
        elif type(self) is not Servers:
            raise redis.ConnectionError("the master is not known")
        return self._kind(**settings)


class Sentinels(Servers):
    """The master that Sentinel names."""

    def __init__(self, pool: Any) -> None:
        if not pool.is_master:
            raise ValueError("locks need the master: use Sentinel.master_for")
        super().__init__(pool.connection_class, pool.connection_kwargs)
        self._given = pool

    def _open(self) -> Any:
        given = self._given.sentinel_manager
        manager = redis.Sentinel([], given.min_other_sentinels, force_master_ip=given._force_master_ip)
        manager.sentinels = [servers_of(sentinel).client() for sentinel in given.sentinels]
        return manager.master_for(self._given.service_name, **self._settings, ssl=self._tls)

    def address(self, key: bytes) -> Address:
        return self._client.connection_pool.master_address if self._client else None


class Cluster(Servers):
    """The masters of a cluster."""

    def __init__(self, client: Any) -> None:
        given: dict[str, Any] = {**client.get_connection_kwargs(), "host": None, "port": None, "db": None}
        super().__init__(given.get("connection_class", redis.Connection), given)
        self._given = client.nodes_manager

    def _open(self) -> Any:
        return redis.RedisCluster(
            startup_nodes=[ClusterNode(node.host, node.port) for node in list(self._given.startup_nodes.values())],
            address_remap=self._given.address_remap,
            dynamic_startup_nodes=getattr(self._given, "_dynamic_startup_nodes", True),
            require_full_coverage=False,
            ssl=self._tls,
            **self._settings,
        )

    def address(self, key: bytes) -> Address:
        nodes = self._client and self._client.nodes_manager.slots_cache.get(self._client.keyslot(key))
        return (nodes[0].host, nodes[0].port) if nodes else None

    def send(self, key: bytes, *words: object) -> Any:
        client = self.client()
        try:
            return client.execute_command(*words, target_nodes=client.get_node_from_key(key))
        except SlotNotCoveredError:
            client.nodes_manager.initialize()
            raise


def servers_of(client: Client) -> Servers:
    """Copies the settings of a client, without a request."""
    if isinstance(client, redis.RedisCluster | redis.asyncio.RedisCluster):
        return Cluster(client)
    if not isinstance(client, redis.Redis | redis.asyncio.Redis):
        raise TypeError(f"expected a client of redis-py, such as redis.Redis(), not {type(client).__name__}")
    pool = client.connection_pool
    if isinstance(pool, redis.SentinelConnectionPool | redis.asyncio.SentinelConnectionPool):
        return Sentinels(pool)
    return Servers(pool.connection_class, pool.connection_kwargs)
