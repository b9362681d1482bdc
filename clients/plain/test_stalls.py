"""A reply that is cut, or stalls for longer than the read timeout, gives no wrong value and spoils no later command."""

import json
import re
import signal
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from processes import Process
from proxy import Link, Proxy
from scene import LOSS_TIMEOUT_S, SHORT_S, Holder, Settings, ask, holders
from servers import eventually
from site_under_test import Site
from tiers import TIER

TIMEOUT_S = SHORT_S
STALL_S = SHORT_S + 1
WORKERS = 20

# Together, the replies have each type, numbers of several digits, and a value that begins like a reply.
VALUE = "+491234567"
DONE = '[["MGET","{b}a","{b}x"],["SET","{b}y",1],["STRLEN","{b}a"]]'
HALTING = json.dumps([["GET", "{b}x"]] * 11 + [["LPOP", "{b}a"]], separators=(",", ":"))
REPLIES = {
    "grant": b":382814799372296\r\n",
    "nil": b"$-1\r\n",
    "done": b"*3\r\n*2\r\n$10\r\n+491234567\r\n$-1\r\n+OK\r\n:10\r\n",
    "halted": b"-HALTED at command 12,",  # The holders do not use the rest.
}


class SlowReplies(Proxy):
    """Pauses the first reply for a lock such as `{b}grant:3` or `{b}done:3,9` after these numbers of bytes."""

    def __init__(self, site: Site, pause_s: float) -> None:
        self.pause_s = pause_s
        self.replies: dict[str, bytes] = {}
        super().__init__(site.server.port)
        site.running.append(self)

    def _read(self, link: Link, source: socket.socket) -> Iterator[bytes]:
        pattern = rb"(?:ACQUIRE\r\n\$\d+\r\n{b}(grant:[\d,]+)|(?:COMMIT|GUARD)\r\n\$\d+\r\n{b}(\w+:[\d,]+))\r\n"
        pattern += rb"|FENCE\r\n\$\d+\r\n{b}(after-read:\d+)\r\n"
        for data in super()._read(link, source):
            names = [b"".join(groups).decode() for groups in re.findall(pattern, bytes(link.sent))]
            start = 0
            if source is link.server and names and names[-1] not in self.replies:
                self.replies[names[-1]] = data
                for end in map(int, names[-1].partition(":")[2].split(",")):
                    yield data[start:end]
                    time.sleep(self.pause_s if end < len(data) else 0)
                    start = end
            yield data[start:]


class CutReplies(Proxy):
    """Closes the connection inside the next reply to `command`, after `last_bytes`."""

    def __init__(self, site: Site) -> None:
        self.command = self.last_bytes = b""
        super().__init__(site.server.port)
        site.running.append(self)

    def _read(self, link: Link, source: socket.socket) -> Iterator[bytes]:
        for data in super()._read(link, source):
            last_commands = re.findall(rb"LOCK\.(\w+)", bytes(link.sent))[-1:]
            if source is link.server and last_commands == [self.command] and data.startswith(self.last_bytes):
                self.command = b""
                yield self.last_bytes
                return
            yield data


def begin[P: Proxy](site: Site, is_cluster: bool, new_proxy: Callable[[Site], P]) -> P:
    if is_cluster:
        site.use("cluster-enabled yes").call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually("the cluster works", lambda: "state:ok" in site.server.call("CLUSTER", "INFO"))
    proxy = new_proxy(site)
    if is_cluster:
        site.server.call("CONFIG", "SET", "cluster-announce-ip", "127.0.0.1", "cluster-announce-port", proxy.port)
    site.server.call("SET", "{b}a", VALUE)
    site.server.call("LOCK.ACQUIRE", "busy", "bob", 600_000)
    return proxy


def read_outcome(holder: Holder, worker: Process) -> str | None:
    """Returns None if phpredis has ended PHP, or if version 5 blocks for ever. docs/CLIENTS.md warns of both."""
    if holder.client != "phpredis":
        return worker.read()
    try:
        line = worker.read()
    except AssertionError:
        if holder.suite == "bookworm":
            return None
        raise
    return None if line in ("", "(end of output)") else line  # A fatal error begins with an empty line.


def stall(site: Site, holder: Holder, worker: Process, name: str) -> bool:
    """Checks the outcome of one stalled reply, and of the commands after it. Returns whether the worker has lived."""
    key, kind = "{b}" + name, name.partition(":")[0]
    worker.send(f"lock {key}")
    if kind != "grant":
        worker.read("held")
        worker.send({"nil": "guard GET {b}x", "done": f"commit {DONE}", "halted": f"commit {HALTING}"}[kind])
    if (line := read_outcome(holder, worker)) is None:
        worker.kill()
        return False
    if kind == "grant":
        assert line.startswith("error") or line == f"held {site.server.call('LOCK.FENCE', key)}", name
    elif kind == "nil":
        assert line.startswith("error") or line == "ok null", name
    else:
        right = f'ok [["{VALUE}",null],"OK",10]' if kind == "done" else "halted 12"
        assert line.startswith("unconfirmed") or line == right, name
    if kind != "grant" or line.startswith("held"):
        line = ask(worker, f'commit [["INCR","{key}:n"]]', "")
        # redis-client, which redis-rb uses, returns this nil before its last byte. The next reply meets the stall.
        assert line == "ok [1]" or ((holder.example, name) == ("ruby", "nil:4") and line.startswith("unconfirmed")), (
            name
        )
        eventually("the commit has run", lambda: site.server.call("GET", f"{key}:n") == "1")
        ask(worker, "done", "ok")
    ask(worker, "lock busy", "taken")
    return True


each_topology = pytest.mark.parametrize(
    ("holder", "is_cluster"),
    [*((holder, False) for holder in holders("php", "ruby")), *((holder, True) for holder in holders("php"))],
    ids=str,
)


@each_topology
def test_a_stall_at_each_byte(site: Site, holder: Holder, is_cluster: bool) -> None:
    proxy = begin(site, is_cluster, partial(SlowReplies, pause_s=STALL_S))
    names = [f"{kind}:{cut}" for kind, reply in REPLIES.items() for cut in range(len(reply))]

    def count_deaths(share: list[str]) -> int:
        deaths, worker = 0, None
        for name in share:
            worker = worker or holder.start(site, proxy.port, Settings(timeout=TIMEOUT_S, cluster=is_cluster))
            if not stall(site, holder, worker, name):
                deaths, worker = deaths + 1, None
        return deaths

    with ThreadPoolExecutor(WORKERS) as pool:
        deaths = sum(pool.map(count_deaths, [names[first::WORKERS] for first in range(WORKERS)]))
    print(f"{deaths} of {len(names)} stalls have ended or blocked the worker")
    assert deaths < len(names) / 10
    assert sorted(proxy.replies) == sorted(names)
    assert proxy.replies["done:0"] in (REPLIES["done"], REPLIES["done"].replace(b"$-1", b"_")), "RESP2 or RESP3"
    assert proxy.replies["halted:0"].startswith(REPLIES["halted"])
    assert len(proxy.replies["grant:0"]) == len(REPLIES["grant"])


@pytest.mark.parametrize("client", ["phpredis", "predis"])
def test_a_stall_of_the_check_after_a_read_spoils_no_command(site: Site, client: str) -> None:
    proxy = begin(site, False, partial(SlowReplies, pause_s=STALL_S))
    alice = Holder("trixie", "php", client).start(site, proxy.port, Settings(timeout=TIMEOUT_S))
    ask(alice, "lock {b}after-read:5", "held")
    assert ask(alice, "guard GET {b}x", "").startswith(("error", "ok null"))
    assert ask(alice, "guard GET {b}a", "ok") == f'"{VALUE}"'
    assert list(proxy.replies) == ["after-read:5"]


@each_topology
def test_a_cut_reply_gives_no_wrong_value(site: Site, holder: Holder, is_cluster: bool) -> None:
    if (holder.suite, holder.client, is_cluster) == ("bookworm", "phpredis", True) and TIER == "merge":
        pytest.skip("RedisCluster 5 notices most cuts only at its read timeout")
    proxy = begin(site, is_cluster, CutReplies)
    alice = holder.start(site, proxy.port, Settings(timeout=LOSS_TIMEOUT_S, cluster=is_cluster))

    def cut(line: str, last_bytes: bytes, *outcomes: str) -> None:
        commands = {"lock": b"ACQUIRE", "guard": b"GUARD", "commit": b"COMMIT", "done": b"FENCE"}
        proxy.command, proxy.last_bytes = commands[line.split()[0]], last_bytes
        assert ask(alice, line, "").startswith(outcomes), (line, last_bytes)
        assert not proxy.command

    cut("lock b", b":", "error")
    ask(alice, "lock b", "held")
    cut("guard GET {b}a", b"$", "error")
    cut("guard MGET {b}a {b}a", b"*", "error")
    cut("guard EXISTS {b}a", b":", "error")
    cut("guard EXISTS {b}a", b":1\r", "error", "ok 1")
    cut("guard INCR {b}n", b":", "unconfirmed")
    cut('commit [["INCR","{b}n"]]', b"*", "unconfirmed")
    if (holder.client, is_cluster) != ("phpredis", True):  # Locks.php names this limit.
        cut("guard STRLEN {b}a", b":1", "error")
        cut('commit [["INCRBY","{b}m",1234]]', b"*1\r\n:123", "unconfirmed")
        cut(f"commit {HALTING}", b"-HALTED at command 12,", "unconfirmed")
    assert ask(alice, "guard GET {b}x", "ok") == "null"
    cut("done", b":", "ok")


@each_topology
def test_a_steady_reply_can_take_longer_than_the_timeout(site: Site, holder: Holder, is_cluster: bool) -> None:
    proxy = begin(site, is_cluster, partial(SlowReplies, pause_s=TIMEOUT_S / 8))
    alice = holder.start(site, proxy.port, Settings(timeout=TIMEOUT_S, cluster=is_cluster))
    ask(alice, "lock {b}done:2,6,10,14,18,22,26,30,33,36", "held")
    if (holder.suite, holder.client, is_cluster) == ("bookworm", "phpredis", True):
        assert "read timeout" in ask(alice, f"commit {DONE}", "unconfirmed")
    else:
        assert json.loads(ask(alice, f"commit {DONE}", "ok")) == [[VALUE, None], "OK", 10]
    ask(alice, "done", "ok")


@pytest.mark.parametrize("holder", holders("php"), ids=str)
@pytest.mark.parametrize("is_cluster", [False, True])
def test_a_wait_works_although_its_process_pauses_too_long(site: Site, holder: Holder, is_cluster: bool) -> None:
    port = begin(site, is_cluster, Site.add_proxy).port
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    alice = holder.start(site, port, Settings(wait=40, timeout=TIMEOUT_S, session=True, cluster=is_cluster))
    alice.send("lock k")
    eventually("she waits", lambda: site.server.waiters("k"))
    alice.process.send_signal(signal.SIGSTOP)
    site.server.call("LOCK.RELEASE", "k", "bob")
    time.sleep(STALL_S)
    alice.process.send_signal(signal.SIGCONT)
    alice.read("held")
    ask(alice, "done", "ok")


@pytest.mark.parametrize("holder", holders("php"), ids=str)
def test_a_wait_within_the_timeout_costs_no_further_command(site: Site, holder: Holder) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "bob", SHORT_S * 1000)
    proxy = site.add_proxy()
    ask(holder.start(site, proxy.port, Settings(wait=20)), "lock k", "held")
    assert [re.findall(rb"LOCK\.(\w+)", link.sent) for link in proxy.links] == [[b"ACQUIRE", b"EXTEND"]]
