"""Setups in three zones. The zone of the master can be cut off from the others, while workers reach all servers."""

import sys
from pathlib import Path

from pages import acl_rules
from processes import Process
from servers import RESERVED, Server, eventually, free_port
from setups import (
    CONFIRMED,
    HOST,
    Cluster,
    Replicated,
    Sentinel,
    is_master,
    succeeds,
    wait_for_link,
    wait_until_it_knows_all,
)

ZONES = "127.0.0.2", "127.0.0.3", "127.0.0.4"


class Zones(Replicated):
    """What both setups share. No failover begins by itself, so a busy machine causes none."""

    settings: tuple[str, ...] = CONFIRMED  # of the master of `k` and its replicas
    replica_zones: tuple[str, ...] = ZONES[1:]

    def open_network(self) -> None:
        self.zones: dict[Server, str] = {}
        self.gate_ports: dict[Server, int] = {}
        self.gates = Process([sys.executable, str(Path(__file__).with_name("gates.py"))])
        self.cleanup.callback(self.gates.kill)

    def tell_gates(self, *words: object) -> None:
        self.gates.send(" ".join(map(str, words)))
        self.gates.read("ok")

    def reserve_port(self) -> int:
        port = free_port()
        self.cleanup.enter_context(RESERVED.pop(port))
        return port

    def start_in(self, zone: str, *settings: str, sentinel: bool = False) -> Server:
        """`{gate}` in a setting stands for the port of the server's gate."""
        gate = self.reserve_port()
        lines = [line.replace("{gate}", str(gate)) for line in settings]
        server = self.start(f"bind-source-addr {zone}", *lines, sentinel=sentinel)
        self.tell_gates("open", gate, server.port, zone)
        self.zones[server] = zone
        self.gate_ports[server] = gate
        return server

    def public_port(self, server: Server) -> int:
        return self.gate_ports[server]

    def cut_off(self) -> Server:
        """Cuts off the zone of the master, and returns that server."""
        self.tell_gates("cut", self.zones[self.server])
        return self.server

    def kill(self, server: Server) -> None:
        self.tell_gates("close", self.public_port(server))
        server.kill()

    def promote_outside(self) -> None:
        """Replaces the master that is cut off."""
        raise NotImplementedError

    def allow_election(self, timeout_ms: int) -> None:
        """Lets a master be replaced after it has been silent for this long, as in production."""
        raise NotImplementedError

    def heal(self) -> None:
        """Ends the cut, and waits until the old master follows the new one."""
        self.tell_gates("heal")
        eventually("the old master steps down", lambda: not any(map(is_master, self.replicas)))
        for replica in self.replicas:
            wait_for_link(replica)


class SentinelZones(Zones, Sentinel):
    """The setup of FAILOVER.md, with a server and a sentinel in each zone. The master is beside the first sentinel."""

    name = "zones"

    def build(self) -> None:
        self.open_network()
        member = *self.settings, "replica-announce-port {gate}"
        self.server = self.start_in(ZONES[0], *member)
        follow = f"replicaof {HOST} {self.public_port(self.server)}"
        self.replicas = [self.start_in(zone, *member, follow) for zone in self.replica_zones]
        self.wait_for_replicas()
        announce = f"sentinel announce-ip {HOST}", "sentinel announce-port {gate}"
        self.sentinels = [self.start_in(zone, *announce, sentinel=True) for zone in ZONES]
        self.sentinel = self.sentinels[0]
        self.masters, self.ports = [self.server], list(map(self.public_port, self.sentinels))
        self.arguments["setup"] = "sentinel"
        for sentinel in self.sentinels:
            # A stall of the machine would stop a sentinel for 30 s.
            sentinel.call("SENTINEL", "DEBUG", "tilt-period", 100, "info-period", 1000)
        self.monitor_anew(self.sentinels)
        for sentinel in self.sentinels:
            wait_until_it_knows_all(sentinel, len(self.replicas))

    def monitor_anew(self, sentinels: list[Server]) -> None:
        """Points the sentinels to `server`, as an operator would. Their epochs fall to 0."""
        for sentinel in sentinels:
            succeeds(sentinel, "SENTINEL", "REMOVE", "main")
        for sentinel in sentinels:
            sentinel.call("SENTINEL", "MONITOR", "main", HOST, self.public_port(self.server), 2)
            sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", 600_000)

    def wait_until_named(self, sentinels: list[Server]) -> None:
        def has_switched(sentinel: Server) -> bool:
            return int(sentinel.call("SENTINEL", "MASTER", "main")["port"]) == self.public_port(self.server)

        eventually("the sentinels end the failover", lambda: all(map(has_switched, sentinels)))

    def restrict(self) -> None:
        """The sentinels get their user of OPERATIONS.md too, and demand a login."""
        super().restrict()
        for sentinel in self.sentinels:
            sentinel.call("ACL", "SETUSER", "finder", *acl_rules("finder"))
            sentinel.call("SENTINEL", "CONFIG", "SET", "sentinel-pass", "admin")
            sentinel.demand_password("admin")
        self.arguments.update(sentinel_user="finder", sentinel_password="other-secret")

    def cut_off(self) -> Server:
        self.wait_until_named(self.sentinels)
        self.outside = [it for it in self.sentinels if self.zones[it] != self.zones[self.server]]
        return super().cut_off()

    def promote_outside(self) -> None:
        eventually("the failover begins", lambda: succeeds(self.outside[0], "SENTINEL", "FAILOVER", "main"))
        self.await_successor()
        self.wait_until_named(self.outside)

    def allow_election(self, timeout_ms: int) -> None:
        for sentinel in self.sentinels:
            sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", timeout_ms, "failover-timeout", 10_000)

    def heal(self) -> None:
        """Waits for the sentinels too. One that has missed the old master's demotion would undo its next promotion."""
        super().heal()
        self.wait_until_named(self.sentinels)
        for sentinel in self.sentinels:
            wait_until_it_knows_all(sentinel, len(self.replicas))


class ClusterZones(Zones, Cluster):
    """A master in each zone. That of `k` has confirmed grants, and a replica in each other zone."""

    name = "cluster-zones"

    def build(self) -> None:
        self.open_network()
        self.bus_ports: dict[Server, int] = {}
        self.server = self.start_node(ZONES[0], *self.settings)
        self.masters = [self.start_node(ZONES[1]), self.server, self.start_node(ZONES[2])]
        self.replicas = [self.start_node(zone, *self.settings) for zone in self.replica_zones]
        self.assign_slots()
        for node in self.started:
            self.meet_all(node)
        for replica in self.replicas:
            self.attach(replica)
        replicas = self.replicas + self.add_other_replicas()

        def knows_replicas(node: Server) -> bool:
            return str(node.call("CLUSTER", "NODES")).count("slave ") == len(replicas)

        eventually("all nodes know the replicas", lambda: all(map(knows_replicas, self.started)))
        eventually("a grant is confirmed", lambda: succeeds(self.server, "LOCK.ACQUIRE", "{k}probe", "harness", 1))
        self.ports = [self.public_port(self.server), *map(self.public_port, self.masters[::2])]
        self.arguments["setup"] = "cluster"

    def meet_all(self, node: Server) -> None:
        """Introduces the node to those that were started before it."""
        for other in self.started[: self.started.index(node)]:
            node.call("CLUSTER", "MEET", HOST, self.public_port(other), self.bus_ports[other])

    def add_other_replicas(self) -> list[Server]:
        """Returns the replicas of the other masters."""
        return []

    def start_node(self, zone: str, *settings: str) -> Server:
        bus, bus_gate = self.reserve_port(), self.reserve_port()
        node = self.start_in(
            zone,
            *settings,
            "cluster-enabled yes",
            "cluster-allow-replica-migration no",
            f"cluster-port {bus}",
            f"cluster-announce-ip {HOST}",
            "cluster-announce-port {gate}",
            f"cluster-announce-bus-port {bus_gate}",
        )
        self.tell_gates("open", bus_gate, bus, zone)
        self.bus_ports[node] = bus_gate
        return node

    def promote_outside(self) -> None:
        old = self.server
        if old.process.poll() is None:
            old.call("CONFIG", "SET", "cluster-node-timeout", 1000)
            eventually("the old master notices the cut", lambda: "cluster_state:fail" in old.call("CLUSTER", "INFO"))
            old.call("CONFIG", "SET", "cluster-node-timeout", 5000)
        self.replicas[0].call("CLUSTER", "FAILOVER", "FORCE")
        self.await_successor()

    def allow_election(self, timeout_ms: int) -> None:
        for node in self.started:
            node.call("CONFIG", "SET", "cluster-node-timeout", timeout_ms)


ZONE_SETUPS = {setup.name: setup for setup in (SentinelZones, ClusterZones)}
