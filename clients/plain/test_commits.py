"""A commit or a guarded write has a true outcome, and neither an example nor its client sends it twice."""

import json
import socket
from contextlib import suppress
from itertools import product

import pytest
from group import Group
from proxy import Proxy, Refusals
from replies import SENTENCES
from scene import LOSS_TIMEOUT_S, Holder, Settings, ask, count_calls, fake_server, holders, php
from servers import eventually
from setups import end_pause
from site_under_test import Site

each_client = pytest.mark.parametrize("holder", holders("php", "ruby"), ids=str)
each_example = pytest.mark.parametrize("holder", holders("php", "symfony", "laravel", "ruby"), ids=str)
# In a cluster, the first master has the lock `b` and this counter.
INCR = '[["INCR","{b}:n"]]'
WRITES = f"commit {INCR}", "guard INCR {b}:n"
HALTING = '[["INCR","{b}:n"],["LPOP","{b}:n"],["INCR","{b}:n"]]'


def commit(*commands: object) -> str:
    return "commit " + json.dumps(commands, separators=(",", ":"))


def hide_behind_proxy(site: Site, topology: str) -> tuple[Proxy, int]:
    """Returns a proxy through which all clients reach `site.server`, and the port for their settings."""
    if topology == "cluster":
        site.server, other = site.use_cluster()
    proxy = site.add_proxy(lambda words: words)
    if topology == "sentinel":
        return proxy, site.add_sentinel(f"sentinel monitor main 127.0.0.1 {proxy.port} 2").port
    if topology == "cluster":
        site.server.call("CONFIG", "SET", "cluster-announce-port", proxy.port)
        eventually("the other master learns the port", lambda: f":{proxy.port}@" in other.call("CLUSTER", "NODES"))
        return proxy, other.port
    return proxy, proxy.port


@each_example
def test_a_commit_is_done_halted_or_refused(site: Site, holder: Holder) -> None:
    alice = holder.start(site, site.server.port, Settings())
    ask(alice, "lock b", "held")
    line = commit(
        ["SET", "a", 1.5], ["MGET", "a", "x"], ["LPOP", "x", 2], ["XADD", "s", 1, "f", 7], ["XRANGE", "s", 0, 1]
    )
    assert json.loads(ask(alice, line, "ok")) == ["OK", ["1.5", None], None, "1-0", [["1-0", ["f", "7"]]]]
    assert ask(alice, f"commit {HALTING}", "halted") == "2"
    assert "has run nothing" in ask(alice, commit(["INCR", "{b}:n"], ["KEYS", "*"]), "error")
    assert "REPLICAS above 0" in ask(alice, f"commit {INCR} 1", "error")
    assert ask(alice, "guard GET {b}:n", "ok") == '"1"'
    site.server.call("DEL", "b")
    ask(alice, f"commit {INCR}", "lost")
    ask(alice, "done", "lost")
    assert site.server.call("GET", "{b}:n") == "1"

    ask(alice, "lock b", "held")
    before = count_calls(site.server, "lock.commit")
    for commands in "[]", '["INCR","n"]', "[[]]", '[["SET","n",null]]', '[["DEL","n",["a"]]]', '[["INCR","n"],"x"]':
        ask(alice, f"commit {commands}", "invalid")
    assert count_calls(site.server, "lock.commit") == before


@each_client
def test_only_a_known_refusal_means_not_run(site: Site, holder: Holder) -> None:
    refusals = Refusals(b"LOCK.COMMIT", b"LOCK.GUARD")
    proxy = site.add_proxy(refusals)
    alice = holder.start(site, proxy.port, Settings())
    ask(alice, "lock b", "held")
    unknown = "upstream failure", "ERR internal error in redislock", "STALEMATE of a proxy", "ASKING is unknown"
    of_commands = "ERR is not READONLY", "BUSYKEY x", "BUSYGROUP x", "NOGROUP x", "INVALIDOBJ x"
    known = "TRYAGAIN later", "READONLY replica", "ERR wrong number of arguments for it"
    errors = *unknown, SENTENCES["UNBLOCKED"], *of_commands, *known
    not_run = {f"commit {INCR}": known, "guard INCR {b}:n": known + of_commands, "guard get {b}:n": errors}
    for line, error in product(not_run, errors):
        refusals.begin(error, 1)
        assert error in ask(alice, line, "error" if error in not_run[line] else "unconfirmed")
    assert refusals.seen == len(not_run) * len(errors)

    proxy.rewrite = lambda words: [words[0].replace(b"COMMIT", b"UNKNOWN"), *words[1:]]
    assert "loaded redis-lock?" in ask(alice, f"commit {INCR}", "error")
    proxy.refuse()
    ask(alice, "guard GET data", "error")  # Only now does the client know that its connection has gone.
    assert all("was not sent" in ask(alice, write, "error") for write in WRITES)


@pytest.mark.parametrize(
    ("holder", "topology"),
    [
        *((holder, topology) for holder in holders("php", "ruby") for topology in ("single", "sentinel")),
        *((holder, "cluster") for holder in holders("php")),
    ],
    ids=str,
)
def test_a_write_that_has_run_is_not_sent_again(site: Site, holder: Holder, topology: str) -> None:
    proxy, port = hide_behind_proxy(site, topology)
    settings = Settings(timeout=LOSS_TIMEOUT_S, sentinel=topology == "sentinel", cluster=topology == "cluster")
    alice = holder.start(site, port, settings)
    ask(alice, "lock b", "held")
    for write in WRITES:
        proxy.lose_replies(rb"INCR", 1)
        ask(alice, write, "unconfirmed")
        assert ask(alice, write, "ok") in ("[2]", "2"), "a new connection finds the lock's server"
        assert site.server.call("GETDEL", "{b}:n") == "2"

    # Predis looks for the first word anywhere in an error, and redis-rb 6 for the second. This error quotes both.
    halting = commit(["INCR", "{b}:n"], ["EXPIRE", "{b}:n", 600, "CLUSTERDOWN,NOPROTO"])
    assert ask(alice, halting, "halted") == "2"
    assert site.server.call("GETDEL", "{b}:n") == "1"

    script = b"redis.call('INCR', KEYS[1]) return redis.error_reply('CLUSTERDOWN NOPROTO')"
    proxy.rewrite = lambda words: [b"EVAL", script, b"1", b"{b}:n"] if b"INCR" in words else words
    for write in WRITES:
        assert "CLUSTERDOWN" in ask(alice, write, "unconfirmed")
        assert site.server.call("GETDEL", "{b}:n") == "1"


def test_a_commit_waits_for_its_replicas(site: Site, suite: str) -> None:
    group = Group(site)
    clients = [holder for holder in holders("php", "ruby") if holder.suite == suite]
    workers = [holder.start(site, group.old.port, Settings(wait=20)) for holder in clients]
    for number, worker in enumerate(workers):
        ask(worker, f"lock {number}", "held")

    def ask_all(line: str, outcome: str) -> list[str]:
        for worker in workers:
            worker.send(line)
        return [worker.read(outcome) for worker in workers]

    group.other.freeze()
    ask_all(f"commit {INCR} 0", "ok")
    assert all("UNBLOCKED" in message for message in ask_all(f"commit {INCR} 2", "unconfirmed"))
    group.new.kill()
    group.other.kill()
    eventually("the replicas have gone", lambda: group.old.call("INFO", "replication")["connected_slaves"] == 0)
    end_pause(group.old)  # One sentinel cannot rule out that a replica was promoted.
    assert all("NOREPLICAS" in message for message in ask_all(f"commit {INCR}", "error"))
    assert int(group.old.call("GET", "{b}:n")) == 2 * len(workers)


@each_example
def test_the_end_of_the_work_hides_no_outcome(site: Site, holder: Holder) -> None:
    refusals = Refusals(b"LOCK.FENCE", b"LOCK.RELEASE")

    def fail_after_the_commit(words: list[bytes]) -> list[bytes]:
        if words[0] == b"LOCK.COMMIT":
            refusals.begin("LOADING the server has restarted", 100)
        return refusals(words)

    proxy = site.add_proxy(fail_after_the_commit)
    alice = holder.start(site, proxy.port, Settings(timeout=LOSS_TIMEOUT_S))
    ask(alice, "lock b", "held")
    ask(alice, f"end-with {HALTING}", "halted")
    refusals.begin("", 0)
    ask(alice, "lock c", "held")
    proxy.lose_replies(rb"LOCK\.COMMIT", 1)
    ask(alice, f"end-with {INCR}", "unconfirmed")


@each_client
def test_a_loss_hides_no_outcome_that_the_work_has_caught(site: Site, holder: Holder) -> None:
    alice = holder.start(site, site.server.port, Settings())
    ask(alice, "lock b", "held")
    ask(alice, f"commit {HALTING}", "halted")
    site.server.call("DEL", "b")
    ask(alice, f"commit {INCR}", "lost")
    assert "lost" in ask(alice, "done", "unconfirmed")

    ask(alice, "lock b", "held")
    site.server.call("DEL", "b")
    ask(alice, "done", "lost")

    ask(alice, "lock b", "held")
    ask(alice, f"commit {HALTING}", "halted")
    ask(alice, "guard GET {b}:n", "ok")  # The work now knows what has run.
    site.server.call("DEL", "b")
    ask(alice, "done", "lost")


@each_client
def test_an_outage_hides_no_outcome_that_the_work_has_caught(site: Site, holder: Holder) -> None:
    proxy = site.add_proxy()
    alice = holder.start(site, proxy.port, Settings(timeout=LOSS_TIMEOUT_S))
    ask(alice, "lock b", "held")
    proxy.lose_replies(rb"INCR", 1)
    ask(alice, "guard INCR {b}:n", "unconfirmed")
    proxy.refuse()
    ask(alice, "done", "unconfirmed")


def test_the_frameworks_hide_no_outcome_when_they_release_by_themselves(site: Site, suite: str) -> None:
    proxy = site.add_proxy()
    code = rf"""
        $redis = new Illuminate\Redis\RedisManager(null, 'predis', []);
        function newLocks() {{
            $clients = [new Predis\Client(['port' => {proxy.port}])];
            return new RedisLock\Locks(function () use (&$clients) {{
                return array_pop($clients) ?? throw new RuntimeException('the server is down');
            }});
        }}
        $symfony = function () {{
            $store = new RedisLock\SymfonyStore(newLocks());
            $key = new Symfony\Component\Lock\Key('a');
            $lock = (new Symfony\Component\Lock\LockFactory($store))->createLockFromKey($key);
            $lock->acquire();
            $store->hold($key)->commit([['INCR', 'n']]);
        }};
        $laravel = function () use ($redis) {{
            $lock = (new RedisLock\LaravelStore(newLocks(), 900, $redis))->lock('b');
            $lock->get(fn () => $lock->hold()->commit([['INCR', 'n']]));
        }};
        foreach ([$symfony, $laravel] as $work) {{
            try {{ $work(); }} catch (RedisLock\CommitUnconfirmed) {{ echo 'x'; }}
        }}"""
    proxy.lose_replies(rb"LOCK\.COMMIT", 2)
    assert php(suite, code) == "xx"


@pytest.mark.parametrize("is_cluster", [False, True])
def test_phpredis_takes_no_error_of_a_new_connection_for_a_refusal(suite: str, is_cluster: bool) -> None:
    def close_and_be_full(listener: socket.socket) -> None:
        """The commit is larger than the sockets' buffers, so the client finds the end as soon as it has written."""
        if is_cluster:
            with listener.accept()[0] as seed:
                seed.recv(65536)
                seed.sendall(
                    b"*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$9\r\n127.0.0.1\r\n:%d\r\n" % listener.getsockname()[1]
                )
        with listener.accept()[0] as first:
            first.recv(65536)
            first.sendall(b":1\r\n")
            first.recv(1)
            first.shutdown(socket.SHUT_WR)
            while first.recv(65536):
                pass
        with suppress(OSError), listener.accept()[0] as second:
            second.sendall(b"-ERR max number of clients reached\r\n")
            second.recv(1)

    with fake_server(close_and_be_full) as listener:
        port = listener.getsockname()[1]
        single = f"$redis = new Redis(); $redis->connect('127.0.0.1', {port}); return $redis;"
        cluster = f"return new RedisCluster(null, ['127.0.0.1:{port}'], 9, {LOSS_TIMEOUT_S});"
        code = rf"""
            $locks = new RedisLock\Locks(function () {{ {cluster if is_cluster else single} }});
            $hold = new RedisLock\Hold($locks->connection, 'k', 'alice', 1);
            try {{
                $hold->guard('SET', 'data', str_repeat('x', 40_000_000));
            }} catch (RedisLock\LockError $error) {{
                echo $error::class;
            }}"""
        assert php(suite, code) == r"RedisLock\CommitUnconfirmed"
