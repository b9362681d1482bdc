"""A group that is made of the files and scripts of docs/FAILOVER.md. Only the addresses differ."""

import re

from pages import PASSWORD, block, script, sentinel_conf
from servers import Server, eventually
from setups import succeeds
from site_under_test import Site, url

LEASE_MS = 600_000


class PageGroup:
    """`servers` are redis-1 to redis-3. Alice holds the lock `held`."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.sentinels: list[Server] = []
        self.password_file = site.folder / "redis-password"
        self.password_file.write_text(f"{PASSWORD}\n")
        # The test servers make no snapshots, but a server without a line `save` does.
        settings = ["save 3600 1", *block("confirm-grants yes"), *block("masterauth")]
        master = site.add(*settings)
        self.servers = [master, *(site.add(*settings, f"replicaof 127.0.0.1 {master.port}") for _ in range(2))]
        for server in self.servers:
            server.log_in(PASSWORD)
        self.type_in(script("has_recovered"))
        eventually("a grant is confirmed", lambda: succeeds(master, "LOCK.ACQUIRE", "held", "alice", LEASE_MS))
        self.token = master.call("LOCK.FENCE", "held")

    def add_sentinels(self, password: str = PASSWORD, is_patient: bool = True) -> list[Server]:
        """A patient sentinel starts no failover because of a stall of the machine."""
        lines = [re.sub("^requirepass .*", f"requirepass {password}", it) for it in sentinel_conf(self.servers[0])]
        self.sentinels = [self.site.add_sentinel(*lines, password=password) for _ in range(3)]
        if is_patient:
            for sentinel in self.sentinels:
                sentinel.call("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 30_000)
        eventually("the sentinels know the group", lambda: all(map(knows_group, self.sentinels)))
        return self.sentinels

    def localize(self, commands: str) -> str:
        """Replaces each machine by a port on loopback."""
        if self.sentinels:
            commands = commands.replace("://redis-1,redis-2,redis-3", url(*self.sentinels, scheme=""))
            commands = commands.replace("-h redis-1 -p 26379", f"-p {self.sentinels[0].port}")
        commands = re.sub(r"-h (\$host|redis-\d)", r"-p \1", commands)
        for number, server in enumerate(self.servers, 1):
            commands = re.sub(rf"(redis-|10\.0\.0\.){number} 6379", f"127.0.0.1 {server.port}", commands)
            commands = commands.replace(f"redis-{number}", str(server.port))
        assert not re.search(r"\b(10\.0\.|2?6379\b)", commands), commands
        return commands.replace("/etc/redis-password", str(self.password_file))

    def type_in(self, commands: str) -> str:
        """Runs commands that must print no error, and returns their output."""
        done = self.site.shell(f"export REDISCLI_AUTH={PASSWORD}\n{self.localize(commands)}")
        assert done.stderr == "", done
        assert not re.search("^(ERR|NOAUTH)", done.stdout, re.MULTILINE), done.stdout
        return done.stdout

    def await_new_master(self) -> Server:
        def named_ports() -> set[int]:
            return {int(it.call("SENTINEL", "MASTER", "mymaster")["port"]) for it in self.sentinels}

        eventually("all sentinels name a new master", lambda: self.servers[0].port not in named_ports())
        [port] = named_ports()
        return next(server for server in self.servers if server.port == port)

    def expect_lock_on(self, master: Server) -> None:
        eventually("it grants locks", lambda: succeeds(master, "LOCK.ACQUIRE", "new", "bob", LEASE_MS))
        assert master.call("LOCK.FENCE", "held", self.token) == 1


def knows_group(sentinel: Server) -> bool:
    links = [it["master-link-status"] for it in sentinel.call("SENTINEL", "REPLICAS", "mymaster")]
    others = [it["flags"] for it in sentinel.call("SENTINEL", "SENTINELS", "mymaster")]
    return links == ["ok"] * 2 and others == ["sentinel"] * 2
