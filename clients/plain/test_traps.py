"""Checks what docs/CLIENTS.md says about PHP, Ruby, Lua and connections: first the trap, and then the advice."""

import json
import re
import select
import socket
import time
from contextlib import suppress
from typing import Any

import pytest
import redis
from group import Group, wait_for_grants
from scene import SHORT_S, SUITES, fake_server, php, ruby, ruby_clients
from servers import ROOT, eventually
from setups import wait_for_link
from site_under_test import Site

PAGE = (ROOT / "docs/CLIENTS.md").read_text()


def php_values(suite: str, port: int, code: str) -> Any:
    """Runs code that fills `$values`. Its clients use database 5, and have a prefix."""
    clients = f"""
        use Predis\\Command\\RawCommand;
        function phpredis() {{
            $redis = new Redis();
            $redis->connect('127.0.0.1', {port});
            $redis->select(5);
            $redis->setOption(Redis::OPT_PREFIX, 'shop:');
            return $redis;
        }}
        function predis($parameters = []) {{
            return new Predis\\Client($parameters + ['port' => {port}, 'database' => 5], ['prefix' => 'shop:']);
        }}
        function attempt($step) {{
            try {{
                return $step();
            }} catch (Exception $error) {{
                return 'throws ' . strtok($error->getMessage(), ' ');
            }}
        }}"""
    return json.loads(php(suite, f"{clients} {code} echo json_encode($values);"))


@pytest.fixture
def port(site: Site) -> int:
    """In database 5 of this server, Bob holds `taken`, and `old` is a string."""
    site.server.call("SELECT", 5)
    site.server.call("LOCK.ACQUIRE", "taken", "bob", 600_000)
    site.server.call("SET", "old", "a lock from SET NX")
    return site.server.port


@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def test_the_page_names_the_versions_of_the_stable_suites(suite: str) -> None:
    phpredis, predis = php(suite, "echo phpversion('redis'), ' ', Predis\\Client::VERSION;").split()
    versions = {"phpredis": phpredis, "Predis": predis, "redis-rb": ruby(suite, "require 'redis'; puts Redis::VERSION")}
    if "redis-client" in ruby_clients(suite):
        versions["redis-client"] = ruby(suite, "require 'redis-client'; puts RedisClient::VERSION")
    for client, version in versions.items():
        (listed,) = re.findall(rf"^\| {client} ([^|]+) \|", PAGE, re.MULTILINE)
        assert version.rpartition(".")[0] in listed.split(", ")


def test_phpredis_needs_get_last_error(suite: str, port: int) -> None:
    code = """
        $redis = phpredis();
        foreach ([['taken', 1000], ['old', 1000], ['k', 'no number']] as [$key, $ttl]) {
            $redis->clearLastError();
            $reply = $redis->rawCommand('LOCK.ACQUIRE', $key, 'a', $ttl);
            $values[] = [$reply, strtok($redis->getLastError() ?? '', ' ')];
        }
        $values[] = attempt(fn () => $redis->rawCommand('LOCK.GUARD', 'taken', 1, 'GET', 'data'));"""
    assert php_values(suite, port, code) == [[False, False], [False, "WRONGTYPE"], [False, "ERR"], "throws STALE"]


def test_phpredis_needs_a_new_object_after_a_timeout(suite: str, port: int) -> None:
    code = f"""
        $redis = phpredis();
        $redis->setOption(Redis::OPT_READ_TIMEOUT, 0.1);
        $values[] = attempt(fn () => $redis->rawCommand('LOCK.ACQUIRE', 'taken', 'a', 1000, 'BLOCK', 3000));
        $redis->setOption(Redis::OPT_READ_TIMEOUT, 30);
        $values[] = $redis->rawCommand('ECHO', 'my own reply');
        $redis->close();
        $redis->connect('127.0.0.1', {port});
        $values[] = [is_int($redis->rawCommand('LOCK.ACQUIRE', 'taken', 'a', 1000)), $redis->_prefix('k')];
        $values[] = phpredis()->rawCommand('LOCK.ACQUIRE', 'taken', 'a', 1000);"""
    timeout, late, reconnected, new = php_values(suite, port, code)
    assert timeout.startswith("throws")
    assert late is False
    assert reconnected == [True, "k"]
    assert new is False


def close_during_the_command(listener: socket.socket) -> None:
    """The client must send more than the sockets can buffer. It then finds the end as soon as it has written."""
    connection = listener.accept()[0]
    with connection:
        connection.recv(1)
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(65536):
            pass


def test_phpredis_5_notices_a_lost_reply_only_at_its_read_timeout(suite: str) -> None:
    with fake_server(close_during_the_command) as listener:
        code = f"""
            $redis = new Redis();
            $redis->connect('127.0.0.1', {listener.getsockname()[1]});
            $redis->setOption(Redis::OPT_READ_TIMEOUT, {SHORT_S});
            $startNs = hrtime(true);
            try {{
                $redis->rawCommand('ECHO', str_repeat('x', 40_000_000));
            }} catch (RedisException) {{
                echo (hrtime(true) - $startNs) / 1e9;
            }}"""
        failed_after_s = float(php(suite, code))
        has_connected_again = bool(select.select([listener], [], [], 0)[0])
    if suite == "bookworm":
        assert has_connected_again
        assert failed_after_s >= SHORT_S
    else:
        assert not has_connected_again


def stall_inside_the_reply(listener: socket.socket) -> None:
    """Replies with two values. The first one has 1,000 times `a`, and after a pause 1,000 times `b`."""
    connection = listener.accept()[0]
    with connection, suppress(OSError):
        connection.recv(65536)
        connection.sendall(b"*2\r\n$2000\r\n" + b"a" * 1000)
        time.sleep(SHORT_S)
        connection.sendall(b"b" * 1000 + b"\r\n$2000\r\n" + b"c" * 2000 + b"\r\n")
        connection.recv(1)


@pytest.mark.parametrize("client", ["phpredis", "predis"])
def test_only_phpredis_5_corrupts_a_reply_that_stalls(suite: str, client: str) -> None:
    with fake_server(stall_inside_the_reply) as listener:
        port = listener.getsockname()[1]
        code = f"""
            if ('{client}' === 'predis') {{
                $redis = new Predis\\Client(['port' => {port}, 'read_write_timeout' => 0.5]);
            }} else {{
                $redis = new Redis();
                $redis->connect('127.0.0.1', {port});
                $redis->setOption(Redis::OPT_READ_TIMEOUT, 0.5);
            }}
            try {{
                $words = ['MGET', 'first', 'second'];
                [$value] = $redis instanceof Redis ? $redis->rawCommand(...$words) : $redis->executeRaw($words);
                echo $value === str_repeat('a', 1000) . str_repeat('b', 1000) ? 'right' : 'wrong';
            }} catch (RedisException | Predis\\Connection\\ConnectionException) {{
                echo 'throws';
            }}"""
        assert php(suite, code) == ("wrong" if (suite, client) == ("bookworm", "phpredis") else "throws")


def test_predis_needs_execute_command(suite: str, port: int) -> None:
    code = """
        $values[] = strtok(predis()->executeRaw(['LOCK.ACQUIRE', 'old', 'a', 1000]), ' ');
        $values[] = attempt(fn () => predis()->executeCommand(RawCommand::create('LOCK.ACQUIRE', 'old', 'a', 1000)));
        $predis = predis(['read_write_timeout' => 0.5]);
        $request = RawCommand::create('LOCK.ACQUIRE', 'taken', 'a', 1000, 'BLOCK', 9000);
        attempt(fn () => $predis->executeCommand($request));
        $values[] = $predis->isConnected();
        $values[] = ini_get('default_socket_timeout');"""
    assert php_values(suite, port, code) == ["WRONGTYPE", "throws WRONGTYPE", False, "60"]


def test_php_in_a_cluster(site: Site, suite: str) -> None:
    nodes = site.use_cluster()
    site.server = nodes[0]
    proxy = site.add_proxy()
    nodes[0].call("CONFIG", "SET", "cluster-announce-port", proxy.port)
    eventually("the other master learns the port", lambda: f":{proxy.port}@" in nodes[1].call("CLUSTER", "NODES"))
    proxy.lose_replies(rb"INCR", 1)
    code = f"""
        $redis = new RedisCluster(null, ['127.0.0.1:{proxy.port}']);
        $values[] = $redis->rawCommand('LOCK.ACQUIRE', 'a', 'alice', 600000);
        $values[] = is_int($redis->rawCommand('a', 'LOCK.ACQUIRE', 'a', 'alice', 600000));
        $values[] = $redis->rawCommand('a', 'LOCK.GUARD', 'a', 1, 'GET', '{{a}}:n');

        $predis = new Predis\\Client([['port' => {proxy.port}], ['port' => {nodes[1].port}]], ['cluster' => 'redis']);
        $values[] = attempt(fn () => $predis->executeCommand(RawCommand::create('LOCK.ACQUIRE', 'b', 'a', 600000)));
        $send = function (...$words) use ($predis) {{
            $command = RawCommand::create(...$words);
            $command->setSlot($predis->getConnection()->getClusterStrategy()->getSlotByKey('b'));
            return $predis->executeCommand($command);
        }};
        $values[] = $send('LOCK.GUARD', 'b', $send('LOCK.ACQUIRE', 'b', 'alice', 600000), 'INCR', '{{b}}:n');"""
    assert php_values(suite, proxy.port, code) == [False, True, False, "throws Cannot", 2]


def test_redis_rb_repeats_commands_unless_it_is_told_not_to(site: Site, suite: str, port: int) -> None:
    (advice,) = re.findall(r"`Redis\.new\((.*?)\)`", PAGE)
    proxy = site.add_proxy()
    for settings, count in ("", "2"), (advice, "1"):
        proxy.lose_replies(rb"INCR", 1)
        code = f"""
            require "redis"
            redis = Redis.new(host: "127.0.0.1", port: {proxy.port}, db: 5, timeout: 30, {settings})
            token = redis.call("LOCK.ACQUIRE", "k", "alice", 600_000)
            redis.call("LOCK.GUARD", "k", token, "INCR", "n") rescue nil"""
        ruby(suite, code)
        assert site.server.call("GETDEL", "n") == count


def test_redis_rb_needs_its_own_client_for_block(site: Site, suite: str, port: int) -> None:
    (advice,) = re.findall(r"`Redis\.new\((.*?)\)`", PAGE)
    default_s = 5 if suite == "bookworm" else 1
    code = f"""
        require "redis"
        waiters = [{{}}, {{ {advice} }}].map do |settings|
          redis = Redis.new(host: "127.0.0.1", port: {port}, db: 5, **settings)
          request = ["LOCK.ACQUIRE", "taken", redis.object_id, 1000, "BLOCK", {(default_s + 3) * 1000}]
          Thread.new {{ redis.call(*request) rescue $! }}
        end
        p waiters.map {{ |waiter| waiter.value.class }}"""
    assert ruby(suite, code) == "[Redis::TimeoutError, NilClass]"
    assert site.server.call("INFO", "commandstats")["cmdstat_lock.acquire"]["calls"] <= 1 + 2 + 1, "at most one retry"


@pytest.mark.parametrize("suite", [suite for suite in SUITES if "redis-client" in ruby_clients(suite)])
def test_redis_client_needs_blocking_call(suite: str, port: int) -> None:
    code = f"""
        require "redis-client"
        redis = RedisClient.new(host: "127.0.0.1", port: {port}, db: 5)
        request = ["LOCK.ACQUIRE", "taken", "alice", 1000, "BLOCK", 4000]
        error = (redis.call(*request) rescue $!.class)
        p [redis.read_timeout, error, redis.connected?, redis.blocking_call(30, *request)]"""
    assert ruby(suite, code) == "[1.0, RedisClient::ReadTimeoutError, false, nil]"


def test_lua_keeps_the_digits_of_a_token_only_as_advised(site: Site) -> None:
    def fence(argument: str) -> Any:
        script = f"""
            local token = redis.call('LOCK.ACQUIRE', KEYS[1], 'alice', 600000)
            return redis.call('LOCK.FENCE', KEYS[1], {argument})"""
        return site.server.call("EVAL", script, 1, "k")

    (advice,) = re.findall(r"`(string\.format.*?)`", PAGE)
    assert fence(advice) == 1
    assert fence("token") == 1
    for rounded in "tostring(token)", "'' .. token", "cjson.encode(token)":
        with pytest.raises(redis.ResponseError, match="not an integer"):
            fence(rounded)


def test_a_shared_connection_gets_one_grant_for_each_round_trip_to_a_replica(site: Site) -> None:
    assert "each ACQUIRE and EXTEND takes that trip" in PAGE
    group = Group(site)
    group.proxy.round_trip_s = 0.05
    for replica in group.new, group.other:
        replica.call("REPLICAOF", "127.0.0.1", group.proxy.port)
        wait_for_link(replica)
    wait_for_grants(group.old)
    pipeline = group.old.client.pipeline(transaction=False)
    for number in range(10):
        pipeline.execute_command("LOCK.ACQUIRE", number, "alice", 30_000)  # type: ignore[no-untyped-call]
    started_at = time.monotonic()
    replies = pipeline.execute(raise_on_error=False)  # A stall of the machine can leave a grant unconfirmed.
    round_trips = (time.monotonic() - started_at) / group.proxy.round_trip_s
    assert 0 < sum(isinstance(reply, int) for reply in replies) <= round_trips
