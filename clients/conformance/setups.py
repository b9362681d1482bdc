"""The four kinds of servers on which most scenarios run. zones.py, defaults.py and production.py have more."""

import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import redis
from pages import acl_rules
from processes import Process
from proxy import Proxy
from servers import PATIENCE_S, PROGRAM, RESERVED, Server, eventually
from tls import TlsProxy

HOST = "127.0.0.1"
SLOT = 7629  # of the key `k`, and of all keys that begin with `{k}`
CONNECT_TIMEOUT_MS = 15_000  # what a user allows whose connections open slowly
CONFIRMED = "redislock.confirm-grants yes", "appendonly yes"


class Wire:
    """Runs wire.py, which stays prompt however busy the harness is."""

    def __init__(self, target: int, round_trip_s: float) -> None:
        program = Path(__file__).with_name("wire.py")
        self.process = Process([sys.executable, str(program), str(target), str(round_trip_s)])
        self.port = int(self.process.read())

    def forget_idle(self, idle_s: float, spared: bytes) -> None:
        self.process.send(f"{idle_s} {spared.decode()}")
        self.process.read("ok")


class Single:
    """One server. In each setup, `server` is the master of the key `k`, and workers connect to `ports`."""

    name = "single"
    round_trip_s = 0.0
    user = "default"  # of the workers

    def __init__(self, folder: Path, module: str | None, cleanup: ExitStack, program: str = "") -> None:
        self.folder, self.program, self.module, self.cleanup = folder, program, module, cleanup
        self.started: list[Server] = []
        self.arguments: dict[str, object] = {"setup": self.name}  # for the workers
        self.environment: dict[str, str] = {}  # likewise
        self.build()
        self.wait_until_ready()
        self.server.call("CONFIG", "RESETSTAT")

    def build(self) -> None:
        self.server = self.start()
        self.masters, self.ports = [self.server], [self.server.port]

    def start(self, *settings: str, sentinel: bool = False) -> Server:
        module = [f'loadmodule "{self.module}"'] if self.module and not sentinel else []
        debug = [] if sentinel else ["enable-debug-command local"]
        folder = self.folder / str(len(self.started))
        server = Server(
            folder,
            *module,
            *debug,
            *settings,
            module=False,
            sentinel=sentinel,
            program=self.program,
            login=self.login(sentinel),
        )
        self.started.append(server)
        self.cleanup.enter_context(RESERVED.pop(server.port))
        self.cleanup.callback(server.kill)
        return server

    def login(self, is_sentinel: bool) -> dict[str, object]:
        """Returns the options with which the harness connects to a server."""
        return {}

    def public_port(self, server: Server) -> int:
        """Returns the port by which sentinels and nodes name the server."""
        return server.port

    def wait_until_ready(self) -> None:
        """Waits until the master of `k` takes requests."""

    def restrict(self) -> None:
        """Gives new workers the user of OPERATIONS.md, with the keys and the guarded commands of the scenarios."""
        rules = [*acl_rules("app"), "~*", "+rpush", "+incr", "+decr", "+hexists", "+hincrby"]
        for server in self.data_servers():
            if "redislock" not in server.call("ACL", "CAT") and "+@redislock" in rules:
                rules.remove("+@redislock")
                rules += [f"+{name}" for name in server.call("COMMAND LIST", "FILTERBY", "PATTERN", "lock.[a-z]*")]
            server.call("ACL", "SETUSER", "app", *rules)
            with (server.folder / "redis.conf").open("a") as config:  # for a restart
                print("user app", *rules, file=config)
        self.user = "app"
        self.arguments.update(user="app", password="secret")

    def denials(self) -> set[str]:
        """Returns the commands and channels that the servers' ACL has refused."""
        running = [server for server in self.started if server.process.poll() is None]
        entries = [entry for server in running for entry in server.call("ACL", "LOG", 128)]
        denied = {entry["object"] for entry in entries}
        # The client libraries ignore this refusal, and Redis 7.0 accepts no rule for it.
        return denied - {"client|setinfo"}

    def data_servers(self) -> list[Server]:
        return [server for server in self.started if not server.flags and server.process.poll() is None]

    def restart(self, *options: str) -> None:
        self.server.kill()
        assert self.server.start(*options)

    def restart_in_quarantine(self) -> None:
        """Only a server that has lost its lease file waits at its start."""
        self.server.kill()
        self.server.lease_file.unlink()
        assert self.server.start("--redislock.quarantine", "yes")
        self.wait_until_ready()

    def proxy(self) -> Proxy:
        proxy = Proxy(self.server.port)
        self.cleanup.callback(proxy.kill)
        return proxy

    def wire(self, round_trip_s: float) -> Wire:
        """Returns a proxy that leads to the master of `k` with this delay."""
        wire = Wire(self.server.port, round_trip_s)
        self.cleanup.callback(wire.process.kill)
        return wire

    def reroute(self) -> Proxy:
        """Puts a proxy between new workers and the master of `k`."""
        proxy = self.proxy()
        self.announce(proxy.port)
        return proxy

    def announce(self, port: int) -> None:
        self.ports = [port]

    def open_slowly(self, opening_s: float) -> None:
        """Makes each connection of new workers take this long to open."""
        self.reroute().opening_s = opening_s
        self.arguments["connect_timeout"] = CONNECT_TIMEOUT_MS


class Replicated(Single):
    """A setup in which the master of `k` has replicas. Most have two, and confirmed grants."""

    replicas: list[Server]

    def await_successor(self) -> None:
        old = self.server
        (self.server,) = eventually("a replica is promoted", lambda: list(filter(is_master, self.replicas)))
        self.replicas[self.replicas.index(self.server)] = old
        self.masters[self.masters.index(old)] = self.server
        self.await_grants()

    def await_grants(self) -> None:
        eventually("a grant is confirmed", lambda: succeeds(self.server, "LOCK.ACQUIRE", "{k}probe", "harness", 60_000))
        self.server.call("LOCK.RELEASE", "{k}probe", "harness")


class Distant(Single):
    """One server with TLS and an ACL, behind a long round trip. Connections open slowly. The harness is near."""

    name = "distant"
    round_trip_s = 0.15

    def build(self) -> None:
        super().build()
        self.tls = TlsProxy(self.server.port, self.folder)
        self.cleanup.callback(self.tls.kill)
        self.network = Proxy(self.tls.port)
        self.cleanup.callback(self.network.kill)
        self.network.round_trip_s = self.round_trip_s
        self.open_slowly(2)
        self.ports = [self.network.port]
        self.arguments = {"setup": "single", "tls": self.folder / "ca.crt", "connect_timeout": CONNECT_TIMEOUT_MS}
        self.restrict()

    def announce(self, port: int) -> None:
        """The workers keep their address. A proxy behind the end of TLS can read their commands."""
        self.tls.target = port

    def open_slowly(self, opening_s: float) -> None:
        self.network.opening_s = opening_s


class Sentinel(Replicated):
    """A master and two replicas with confirmed grants, and a sentinel that fails over only when it is told to."""

    name = "sentinel"

    def build(self) -> None:
        self.server = self.start(*CONFIRMED)
        follow = f"replicaof {HOST} {self.server.port}"
        self.replicas = [self.start(*CONFIRMED, follow) for _ in range(2)]
        self.sentinel = self.start(sentinel=True)
        self.masters, self.ports = [self.server], [self.sentinel.port]
        # A stall of the machine would stop the sentinel for 30 s. With the long period, it never demotes an old master.
        self.sentinel.call("SENTINEL", "DEBUG", "tilt-period", 100, "publish-period", 600_000)
        self.wait_for_replicas()
        self.monitor(self.server.port)

    def monitor(self, port: int) -> None:
        self.sentinel.call("SENTINEL", "MONITOR", "main", HOST, port, 2)

        def linked() -> list[str]:
            return [replica["master-link-status"] for replica in self.sentinel.call("SENTINEL", "REPLICAS", "main")]

        eventually("the sentinel knows the replicas", lambda: linked() == ["ok", "ok"])

    def wait_for_replicas(self) -> None:
        for replica in self.replicas:
            wait_for_link(replica)

    def distance_replicas(self, round_trip_s: float) -> None:
        self.reroute_replicas(self.wire(round_trip_s).port)

    def reroute_replicas(self, port: int) -> None:
        """Lets the replicas follow through a proxy. A sentinel would undo that, but only after its long period."""
        for replica in self.replicas:
            replica.call("REPLICAOF", HOST, port)
        self.wait_for_replicas()
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        eventually("a grant is confirmed", lambda: succeeds(self.server, "LOCK.ACQUIRE", "probe", "harness", 60_000))
        self.server.call("LOCK.RELEASE", "probe", "harness")

    def announce(self, port: int) -> None:
        self.sentinel.call("SENTINEL", "REMOVE", "main")
        self.monitor(port)

    def promote(self) -> None:
        def promoted() -> list[Server]:
            succeeds(self.sentinel, "SENTINEL", "FAILOVER", "main")
            eventually("the failover ends", ended)
            return [replica for replica in self.replicas if replica.call("ROLE")[0] == "master"]

        def ended() -> bool:
            return "failover_in_progress" not in self.sentinel.call("SENTINEL", "MASTER", "main")["flags"]

        self.masters = eventually("a replica is promoted", promoted)
        (self.server,) = self.masters
        self.wait_until_ready()

    def hand_over(self, once_paused: Callable[[], None] | None = None, lag_s: float = 0) -> None:
        """Runs `redis-lock failover`. The old master becomes a replica.

        The program needs `lag_s` more to react when the sentinel names the new master, as on a busy machine.
        """
        old = self.server

        def named() -> list[Server]:
            port = int(self.sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")[1])
            return [replica for replica in self.replicas if self.public_port(replica) == port]

        # The program would wait only a few seconds for this.
        eventually("the group has recovered", lambda: all(map(has_recovered, [old, *self.replicas])))
        if once_paused:
            old.call("CLIENT", "PAUSE", 120_000, "WRITE")  # The program ends this pause with its own.
            once_paused()
        program = self.start_failover()
        self.cleanup.callback(program.kill)
        if lag_s:
            eventually("a replica is promoted", lambda: any(map(is_master, self.replicas)))
            program.process.send_signal(signal.SIGSTOP)
            eventually("the sentinel names a replica", named)
            time.sleep(lag_s)
            program.process.send_signal(signal.SIGCONT)
        program.read('{"new":', 3 * PATIENCE_S)
        assert program.wait() == 0
        (self.server,) = self.masters = named()
        self.replicas[self.replicas.index(self.server)] = old
        self.wait_until_ready()

    def start_failover(self) -> Process:
        """Gives the program the logins of the harness. It finds the other sentinels by itself."""
        login = self.login(is_sentinel=False)
        user = f"{login['username']}:{login['password']}@" if login else ""
        scheme, options = ("rediss", ["--cacert", str(login["ssl_ca_certs"])]) if login else ("redis", [])
        environment = {
            "REDIS_URL": f"{scheme}+sentinel://{user}{HOST}:{self.sentinel.port}/main",
            "REDIS_SENTINEL_PASSWORD": self.sentinel.client.connection_pool.connection_kwargs["password"] or "",
        }
        return Process([PROGRAM, "--json", "failover", *options], env=environment, stderr=subprocess.STDOUT)

    def exclude(self, replica: Server) -> None:
        """Keeps the sentinel from promoting this replica."""
        replica.call("CONFIG", "SET", "replica-priority", 0)
        self.sentinel.call("SENTINEL", "DEBUG", "info-period", 100)

        def is_excluded() -> bool:
            replicas = self.sentinel.call("SENTINEL", "REPLICAS", "main")
            return any(int(known["slave-priority"]) == 0 for known in replicas)

        eventually("the sentinel knows the priority", is_excluded)

    def begin_promotion(self) -> None:
        """Promotes the first replica. The failover does not end, because the second one does not follow."""
        new, stubborn = self.replicas
        self.exclude(stubborn)
        stubborn.call("ACL", "SETUSER", "default", "-slaveof", "-replicaof")
        self.sentinel.call("SENTINEL", "DEBUG", "slave-reconf-timeout", 600_000)

        def is_named() -> bool:
            succeeds(self.sentinel, "SENTINEL", "FAILOVER", "main")
            return int(self.sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")[1]) == new.port

        eventually("the sentinel names the new master", is_named)
        self.server, self.masters = new, [new]

    def fail_over(self) -> None:
        self.server.kill()
        self.promote()


class Cluster(Single):
    """Three masters. Workers get the ports of the two that do not have the key `k`."""

    name = "cluster"

    def build(self) -> None:
        self.masters = [self.start("cluster-enabled yes") for _ in range(3)]
        self.assign_slots()
        self.introduce(self.masters)
        self.server, self.ports = self.masters[1], [node.port for node in self.masters[::2]]

    def introduce(self, nodes: list[Server]) -> None:
        for number, node in enumerate(nodes):
            for other in nodes[:number]:
                node.call("CLUSTER", "MEET", HOST, other.port)

    def assign_slots(self) -> None:
        for number, slots in enumerate([(0, 5460), (5461, 10922), (10923, 16383)]):
            self.masters[number].call("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            self.masters[number].call("CLUSTER", "ADDSLOTSRANGE", *slots)

    def wait_until_ready(self) -> None:
        def is_up(node: Server) -> bool:
            return "cluster_state:ok" in node.call("CLUSTER", "INFO")

        eventually("the cluster is up", lambda: all(map(is_up, self.masters)))

    def wait_until_known(self, port: int, nodes: list[Server]) -> None:
        def knows(node: Server) -> bool:
            return any(first <= SLOT <= last and at[1] == port for first, last, at, *_ in node.call("CLUSTER", "SLOTS"))

        eventually("all nodes know the master of the slot", lambda: all(map(knows, nodes)))

    def announce(self, port: int) -> None:
        self.server.call("CONFIG", "SET", "cluster-announce-port", port)
        self.wait_until_known(port, self.data_servers())  # A client may ask a replica too.

    def open_slot(self) -> Server:
        """Begins to move the slot of `k` to another master, and returns that one."""
        source, target = self.server, self.masters[0]
        source_id, target_id = source.call("CLUSTER", "MYID"), target.call("CLUSTER", "MYID")
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source_id)
        source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target_id)
        return target

    def migrate_keys(self) -> Server:
        """Moves the keys to another master, and returns that one. The slot stays, so its master replies with ASK."""
        target = self.open_slot()
        self.migrate(target, self.server.call("KEYS", "*"))
        return target

    def migrate(self, target: Server, keys: list[str]) -> None:
        self.server.call("MIGRATE", HOST, target.port, "", 0, 30_000, "KEYS", *keys)

    def close_slot(self, target: Server) -> None:
        for node in target, self.server, self.masters[2]:
            node.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.call("CLUSTER", "MYID"))
        self.server = target

    def move_slot(self) -> None:
        self.close_slot(self.migrate_keys())

    def add_replica(self) -> Server:
        replica = self.start("cluster-enabled yes")
        for node in self.masters:
            replica.call("CLUSTER", "MEET", HOST, node.port)
        self.attach(replica)
        return replica

    def attach(self, replica: Server) -> None:
        self.follow(replica, self.server)
        wait_for_link(replica)

    def follow(self, replica: Server, master: Server) -> None:
        eventually("the replica knows all slots", lambda: len(replica.call("CLUSTER", "SLOTS")) == 3)
        replica.call("CLUSTER", "REPLICATE", master.call("CLUSTER", "MYID"))

    def fail_over(self) -> None:
        self.replace_master(self.add_replica())

    def replace_master(self, replica: Server) -> None:
        self.server.kill()
        self.take_over(replica)

    def take_over(self, replica: Server) -> None:
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        self.server = self.masters[1] = replica
        self.wait_until_known(replica.port, self.masters)
        end_pause(replica)
        self.wait_until_ready()


def succeeds(server: Server, *words: object) -> bool:
    with suppress(redis.ResponseError):
        return bool(server.call(*words))
    return False


def end_pause(server: Server) -> None:
    """Spares a test the pause after a promotion."""
    for value in "yes", "no":
        server.call("CONFIG", "SET", "redislock.allow-second-holder", value)


def is_master(server: Server) -> bool:
    return bool(server.call("ROLE")[0] == "master")


def has_recovered(server: Server) -> bool:
    info = server.client.info("replication", "redislock")
    has_link = info["role"] == "master" or info["master_link_status"] == "up"
    return has_link and not info.get("redislock_gap_left_ms") and not info.get("redislock_note_pages")


def wait_until_it_knows_all(sentinel: Server, replica_count: int = 2) -> None:
    def knows_all() -> bool:
        replicas = sentinel.call("SENTINEL", "REPLICAS", "main")
        states = [(replica["role-reported"], replica["master-link-status"]) for replica in replicas]
        return states == [("slave", "ok")] * replica_count and len(sentinel.call("SENTINEL", "SENTINELS", "main")) == 2

    eventually("a sentinel knows the replicas and the other sentinels", knows_all)


def wait_for_link(replica: Server) -> None:
    eventually("the replica follows", lambda: replica.client.info("replication")["master_link_status"] == "up")


def replicate(master: Server, replicas: int) -> None:
    """Waits until the replicas have all that the master has."""
    master.call("PUBLISH", "harness", "")  # WAIT covers only the writes of its own connection.
    assert master.call("WAIT", replicas, 25_000) == replicas


SETUPS = {setup.name: setup for setup in (Single, Sentinel, Cluster, Distant)}
