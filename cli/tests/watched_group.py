"""A group with sentinels, and clients that notice what a failover loses."""

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import redis
from load import repeating, writing
from processes import Process
from production import SentinelProduction
from redis.backoff import NoBackoff
from redis.retry import Retry
from servers import MODULE, Server, eventually
from setups import has_recovered, is_master, succeeds
from site_under_test import Site, url

CONFIRMED = "redislock.confirm-grants yes"
UNCONFIRMED = "redislock.confirm-grants no"
# No lease expires during a test, so a lock that comes back blocks its key for good.
LEASE_MS = 600_000
BUSY_KEYS = 8
SNAPSHOT_MS = 60_000
PING_PERIOD = "repl-ping-replica-period"


class Group:
    """A master, two replicas and sentinels that begin no failover by themselves.

    With the module, Alice holds the lock `held` for `lease_ms`.
    """

    def __init__(
        self, site: Site, *settings: str, lease_ms: int = LEASE_MS, sentinels: int = 1, module: bool = True
    ) -> None:
        settings = (*[CONFIRMED] * module, *settings)
        self.lease_ms = lease_ms
        self.site, self.old = site, site.use(*settings, module=module)
        self.replicas = [site.add_replica(*settings, module=module) for _ in range(2)]
        watch = [f"monitor main 127.0.0.1 {self.old.port} {sentinels // 2 + 1}", "down-after-milliseconds main 30000"]
        self.sentinels = [site.add_sentinel(*(f"sentinel {it}" for it in watch)) for _ in range(sentinels)]
        self.sentinel = self.sentinels[-1]
        site.url = url(*self.sentinels, scheme="redis+sentinel") + "/main"
        eventually("the sentinels know the group", lambda: all(map(self.knows_all, self.sentinels)))
        if module:
            eventually("Alice has her lock", lambda: succeeds(self.old, "LOCK.ACQUIRE", "held", "alice", lease_ms))
            eventually("the group has recovered", lambda: all(map(has_recovered, self.servers)))

    def knows_all(self, sentinel: Server) -> bool:
        links = [it["master-link-status"] for it in sentinel.call("SENTINEL", "REPLICAS", "main")]
        others = [it["flags"] for it in sentinel.call("SENTINEL", "SENTINELS", "main")]
        return links == ["ok"] * 2 and others == ["sentinel"] * (len(self.sentinels) - 1)

    @property
    def servers(self) -> list[Server]:
        """Returns the servers that run."""
        return [server for server in [self.old, *self.replicas] if server.process.poll() is None]

    def find_master(self) -> int:
        return named_port(self.sentinel)

    @property
    def master(self) -> Server:
        port = self.find_master()
        return next(server for server in self.servers if server.port == port)

    def suspect_after(self, ms: int) -> None:
        """Sets `down-after-milliseconds`, and a quorum that the sentinels cannot reach."""
        for sentinel in self.sentinels:
            sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", ms, "quorum", len(self.sentinels) + 1)

    def slow_down_snapshots(self) -> None:
        keys = 600
        self.old.client.mset({f"other:{number}": number for number in range(keys)})
        for server in self.servers:
            server.call("CONFIG", "SET", "rdb-key-save-delay", SNAPSHOT_MS * 1000 // keys)
            server.call("CONFIG", "RESETSTAT")

    def is_whole(self) -> bool:
        """Tells whether the new master has both replicas, and has dealt with the locks that they remember."""
        infos = [server.client.info("redislock") for server in self.servers]
        has_replicas = str(self.master.client.info("replication")).count("'online'") == 2
        is_settled = all(it["redislock_note_pages"] == it["redislock_quarantine_left_ms"] == 0 for it in infos)
        return self.master is not self.old and has_replicas and is_settled

    def start_failover(self) -> Process:
        """The program's errors are among its lines."""
        program = Process(["redis-lock", "failover"], env=self.site.env, stderr=subprocess.STDOUT)
        self.site.running.append(program)
        return program

    def await_pause(self) -> None:
        eventually("the master is paused", lambda: calls(self.old, "client|pause"))

    def await_promotion(self) -> Server:
        (promoted,) = eventually("a replica is promoted", lambda: list(filter(is_master, self.replicas)))
        return promoted

    def expect_one_master(self, period: int = 10) -> Server:
        """Checks, without waiting, what the program promises with the exit code 0."""
        (master,) = filter(is_master, self.servers)
        for sentinel in self.sentinels:
            if sentinel.process.poll() is None:
                entry = sentinel.call("SENTINEL", "MASTER", "main")
                assert named_port(sentinel) == int(entry["port"]) == master.port
                assert "failover_in_progress" not in entry["flags"]
        for server in self.servers:
            info = server.client.info("replication")
            assert server is master or (info["master_port"], info["master_link_status"]) == (master.port, "up")
            assert server.client.config_get(PING_PERIOD) == {PING_PERIOD: str(period)}
        expect_no_pause(master)
        return master

    def expect_new_master(self, period: int = 10) -> Server:
        master = self.expect_one_master(period)
        assert master is not self.old
        for server in self.servers:
            saved = (server.folder / "redis.conf").read_text().splitlines()
            assert saved_masters(server) == ([] if server is master else [["127.0.0.1", str(master.port)]])
            assert f"{PING_PERIOD} 1000000" not in saved
        return master


@contextmanager
def hiding_promotion(group: Group) -> Iterator[None]:
    """Keeps the first sentinel from noticing a promotion. Its next INFO can come before a test acts."""
    group.sentinels[0].call("SENTINEL", "SET", "main", "rename-command", "INFO", "WRONG")
    yield
    group.sentinels[0].call("SENTINEL", "SET", "main", "rename-command", "INFO", "INFO")


@contextmanager
def production(site: Site) -> Iterator[SentinelProduction]:
    folder = site.folder / "production"
    folder.mkdir()
    with ExitStack() as cleanup:
        setup = SentinelProduction(folder, MODULE, cleanup)
        eventually("the group has recovered", lambda: all(map(has_recovered, setup.data_servers())))
        yield setup


def named_port(sentinel: Server) -> int:
    return int(sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")[1])


def saved_masters(server: Server) -> list[list[str]]:
    """Returns the host and the port of each `replicaof` in the server's file. Valkey 9.2 quotes the host."""
    lines = (server.folder / "redis.conf").read_text().splitlines()
    return [shlex.split(line)[1:] for line in lines if line.startswith("replicaof")]


def calls(server: Server, command: str) -> int:
    return int(server.client.info("commandstats").get(f"cmdstat_{command}", {"calls": 0})["calls"])


def log_commands(server: Server) -> None:
    """Uses the slow log, because MONITOR leaves out an administrator's commands."""
    server.call("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 100_000)


def logged_commands(server: Server) -> list[str]:
    """Returns the commands of the slow log, the oldest first."""
    # The module's own commands have binary arguments.
    with redis.Redis("127.0.0.1", server.port, decode_responses=True, encoding_errors="replace") as client:
        return [" ".join(entry[3]) for entry in reversed(call(client, "SLOWLOG", "GET", -1))]


def await_rounds(server: Server, command: str) -> None:
    """Waits until the program has sent this command several more times."""
    before = calls(server, command)
    eventually("the program goes on", lambda: calls(server, command) > before + 5)


def expect_no_pause(server: Server) -> None:
    """A pause that the program has left would outlast this client's timeout."""
    with redis.Redis("127.0.0.1", server.port, socket_timeout=3, retry=Retry(NoBackoff(), 0)) as client:
        client.delete("nothing")


@contextmanager
def keeping_writes(group: Group) -> Iterator[None]:
    """Lets a client write all the time. Checks that it can go on, and that no acknowledged write is lost."""
    with writing(group.find_master) as written:
        eventually("the client writes", lambda: written)
        yield
        before = len(written)
        eventually("the client writes again", lambda: len(written) > before)
    assert set(map(str, written)) <= group.master.call("SMEMBERS", "{b}written")


def call(client: redis.Redis, *words: object) -> Any:
    return client.execute_command(*words)  # type: ignore[no-untyped-call]


class BusyKey:
    """Acquires and releases a key, with a new owner each time. Repeats a release only if it has failed."""

    def __init__(self, key: str) -> None:
        self.key, self.grants = key, 0
        self.owner: str | None = None

    def step(self, client: redis.Redis, number: int) -> None:
        if self.owner:
            call(client, "LOCK.RELEASE", self.key, self.owner)
            self.owner = None
        else:
            self.owner = f"owner-{number}"
            self.grants += bool(call(client, "LOCK.ACQUIRE", self.key, self.owner, LEASE_MS))


@contextmanager
def locking(group: Group) -> Iterator[None]:
    """Keeps keys busy and extends a lock. Checks that the failover blocks no key and costs no holder."""
    keys = [BusyKey(f"busy:{number}") for number in range(BUSY_KEYS)]
    extensions: list[int] = []
    token = group.old.call("LOCK.FENCE", "held")

    def extend(client: redis.Redis, _: int) -> None:
        extensions.append(call(client, "LOCK.EXTEND", "held", "alice", group.lease_ms))

    def expect_grants() -> None:
        # The first grant may be older than this call.
        goals = {key: key.grants + 2 for key in keys}
        eventually("no key is blocked", lambda: all(key.grants >= goal for key, goal in goals.items()))

    with ExitStack() as clients:
        for step in extend, *(key.step for key in keys):
            clients.enter_context(repeating(group.find_master, step, 0.01))
        expect_grants()
        yield
        eventually("the old master follows the new one", group.is_whole)
        expect_grants()
    assert set(extensions) == {1}
    assert group.master.call("LOCK.FENCE", "held", token) == 1
