"""Setups as production runs them: FAILOVER's settings, OPERATIONS' ACL, the servers' own TLS, and an idle timeout."""

from pages import FAILOVER, OPERATIONS, PASSWORD, acl_rules, block, sentinel_conf, setting
from servers import Server, eventually
from setups import HOST, Cluster, Replicated, Sentinel, wait_for_link, wait_until_it_knows_all
from tls import make_certificates

IDLE_S = 3
ADMIN = "admin"  # for the harness, the replicas and the sentinels


class Production(Replicated):
    """What both setups share. No server has a port without TLS, so no proxy can read the commands."""

    def build(self) -> None:
        make_certificates(self.folder)
        self.arguments["tls"] = self.folder / "ca.crt"
        # Some libraries load the system's CAs for each connection. Several such workers would starve the servers.
        self.environment.update(SSL_CERT_FILE="/dev/null", SSL_CERT_DIR="")
        self.build_group()
        self.restrict()

    def build_group(self) -> None:
        raise NotImplementedError

    def crash(self) -> None:
        """Kills the master, and waits until the others have elected a new one."""
        self.server.kill()
        self.await_successor()

    def login(self, is_sentinel: bool) -> dict[str, object]:
        user = "default" if is_sentinel else ADMIN
        return {"ssl": True, "ssl_ca_certs": str(self.folder / "ca.crt"), "username": user, "password": PASSWORD}

    def tls_settings(self) -> list[str]:
        return [
            "port 0",
            "tls-port {port}",
            f'tls-cert-file "{self.folder}/server.crt"',
            f'tls-key-file "{self.folder}/server.key"',
            f'tls-ca-cert-file "{self.folder}/ca.crt"',
            "tls-auth-clients no",
            "tls-replication yes",
        ]

    def start_member(self, *settings: str) -> Server:
        return self.start(
            *block("confirm-grants yes"),
            *block("masterauth"),
            *self.tls_settings(),
            setting(FAILOVER, "tls-cluster"),
            setting(OPERATIONS, "user default off"),
            f"user {ADMIN} on >{PASSWORD} ~* &* +@all",
            f"masteruser {ADMIN}",
            f"timeout {IDLE_S}",
            *settings,
        )


class SentinelProduction(Production, Sentinel):
    """Three servers and three sentinels."""

    name = "production"

    def build_group(self) -> None:
        self.server = self.start_member()
        self.replicas = [self.start_member(f"replicaof {HOST} {self.server.port}") for _ in range(2)]
        self.wait_for_replicas()
        sentinels = [self.start_sentinel() for _ in range(3)]
        for sentinel in sentinels:
            wait_until_it_knows_all(sentinel)
        self.sentinel = sentinels[-1]
        self.masters = [self.server]
        self.ports = [sentinel.port for sentinel in sentinels]
        self.arguments.update(setup="sentinel", sentinel_user="finder", sentinel_password="other-secret")

    def start_sentinel(self) -> Server:
        sentinel = self.start(
            *(line.replace("mymaster", "main") for line in sentinel_conf(self.server)),
            *self.tls_settings(),
            f"sentinel auth-user main {ADMIN}",
            " ".join(["user finder", *acl_rules("finder")]),
            sentinel=True,
        )
        # A stall of the machine would stop a sentinel for 30 s, or cause a failover. With a quorum that it cannot
        # reach, a sentinel still suspects the master and votes.
        sentinel.call("SENTINEL", "DEBUG", "tilt-period", 100)
        sentinel.call("SENTINEL", "SET", "main", "quorum", 4)
        return sentinel

    def crash(self) -> None:
        """Only one sentinel stands for election. A split vote would cost 20 s, which no guard outlasts."""
        self.sentinel.call("SENTINEL", "SET", "main", "quorum", 2)
        super().crash()


class ClusterProduction(Production, Cluster):
    """Three masters with two replicas each."""

    name = "cluster-production"

    def build_group(self) -> None:
        advised = [setting(FAILOVER, name) for name in ("cluster-allow-replica-migration", "cluster-node-timeout")]
        nodes = [self.start_member("cluster-enabled yes", *advised) for _ in range(9)]
        self.masters = nodes[:3]
        self.assign_slots()
        self.introduce(nodes)
        masters_of = dict(zip(nodes[3:], 2 * self.masters, strict=True))
        for replica, master in masters_of.items():
            self.follow(replica, master)
        for replica in masters_of:
            wait_for_link(replica)
        self.server = self.masters[1]
        self.replicas = [replica for replica, master in masters_of.items() if master is self.server]
        self.ports = [master.port for master in self.masters]
        self.arguments["setup"] = "cluster"

        def is_ready(node: Server) -> bool:
            knows_replicas = str(node.call("CLUSTER", "NODES")).count("slave ") == len(masters_of)
            return knows_replicas and node.client.info("redislock")["redislock_one_holder"] == "ok"

        eventually("all nodes are ready", lambda: all(map(is_ready, nodes)))

    def migrate(self, target: Server, keys: list[str]) -> None:
        self.server.call("MIGRATE", HOST, target.port, "", 0, 30_000, "AUTH2", ADMIN, PASSWORD, "KEYS", *keys)


PRODUCTION_SETUPS = {setup.name: setup for setup in (SentinelProduction, ClusterProduction)}
