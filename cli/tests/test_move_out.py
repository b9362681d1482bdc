"""`redis-lock move-out` loses no write. KEYS sets the number of keys."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from moving import DEBUG, damaging_proxy, dump, is_writable
from servers import Server
from site_under_test import SHELL_LIMIT_S, Site, choose_server, url

KEYS = int(os.environ.get("KEYS", "5000"))


def write_until_refused(server: Server) -> tuple[int, float]:
    """Returns the number of transactions that succeeded, and the time of the refusal."""
    end, count = time.monotonic() + SHELL_LIMIT_S, 0
    while time.monotonic() < end:
        writes = server.client.pipeline()
        writes.incr("count")
        writes.delete(f"key:{count}")
        writes.rpush(f"list:{count % 99}", count)
        writes.xreadgroup("group", "reader", {"stream": ">"}, count=1)
        writes.move(f"key:{KEYS - count}", 7)
        try:
            writes.execute()
        except redis.ResponseError:
            break
        count += 1
        time.sleep(0.0005)
    return count, time.monotonic()


@pytest.mark.parametrize("replicas", [0, 2])
def test_all_data_arrives_while_clients_write(site: Site, replicas: int) -> None:
    groups = []
    for has_module in False, True:
        group = [site.use(DEBUG, module=has_module)]
        group[0].call("DEBUG", "POPULATE", KEYS * has_module)
        group += [site.add_replica(DEBUG, module=has_module) for _ in range(replicas)]
        if replicas:
            site.use_sentinel(replicas).call("SENTINEL", "SET", "main", "down-after-milliseconds", 60_000)
        groups.append((site.url, group))
    (new_url, (new, *new_replicas)), (_, (old, *old_replicas)) = groups
    # RENAME ends the hold, and leaves a key of the module's type.
    old.call("LOCK.ACQUIRE", "held", "alice", 600_000)
    old.call("RENAME", "held", "lock")
    old.call("SET", b"\xff\n", "binary", "EX", 3600)
    old.call("EVAL", "for n = 1, 10000 do redis.call('XADD', 'stream', '*', 'n', n) end", 0)
    old.call("XGROUP", "CREATE", "stream", "group", 0)
    old.call("FUNCTION", "LOAD", "#!lua name=library\nredis.register_function('one', function() return 1 end)")

    with ThreadPoolExecutor() as pool:
        writer, start = pool.submit(write_until_refused, old), time.monotonic()
        site.shell(f"redis-lock move-out {new_url}")
        end, (count, refused) = time.monotonic(), writer.result()
    print(f"{KEYS} keys in {end - start:.1f} s, {count} transactions, refused for the last {end - refused:.3f} s")

    for server in old, *old_replicas:
        server.call("REPLICAOF", "NO", "ONE")
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            server.call("SET", "late", "write")
    old.call("CONFIG", "SET", "min-replicas-to-write", 0)
    old.call("DEL", "lock")
    new.call("SAVE")
    assert {server.call("DEBUG", "DIGEST") for server in (new, *new_replicas)} == {old.call("DEBUG", "DIGEST")}
    new.kill()
    assert new.start()
    assert int(new.call("GET", "count")) == count > 0
    assert new.client.xpending("stream", "group") == old.client.xpending("stream", "group")
    assert new.call("PEXPIRETIME", b"\xff\n") == old.call("PEXPIRETIME", b"\xff\n") > 0
    assert new.call("FCALL", "one", 0) == 1


def test_steps_fit_into_the_free_memory(site: Site) -> None:
    old, new = site.use("maxmemory 30mb", "maxmemory-policy volatile-lru"), site.add(module=False)
    for number in range(100):
        old.call("SET", number, os.urandom(200_000), "EX", 3600)
    old.call("CONFIG", "SET", "client-output-buffer-limit", "normal 2mb 0 0")
    site.shell(f"redis-lock move-out {url(new)}")
    times = [[server.call("PEXPIRETIME", number) for number in range(100)] for server in (old, new)]
    assert times[0] == times[1]
    assert old.call("DBSIZE") == new.call("DBSIZE") == 100


def test_other_clients_get_a_turn_between_large_keys(site: Site) -> None:
    old = site.server
    old.call("EVAL", "for n = 1, 20000 do redis.call('HSET', 0, n, redis.sha1hex(n)) end", 0)
    for number in 1, 2, 3:
        old.call("COPY", 0, number)
    site.shell(f"redis-lock move-out {url(site.add(module=False))}")
    calls = old.client.info("commandstats")
    assert calls["cmdstat_exec"]["calls"] == calls["cmdstat_dump"]["calls"] == 4


FILL = """
for n = 1, 1200 do
    for key, size in pairs({small = 5, large = 1200}) do
        if n <= size then
            redis.call('HSET', 'hash:' .. key, n, n)
            redis.call('SADD', 'set:' .. key, 'member' .. n)
            redis.call('ZADD', 'zset:' .. key, n / 10, n)
            redis.call('RPUSH', 'list:' .. key, 'item' .. n)
            redis.call('XADD', 'stream:' .. key, n, 'field', 'a value that can be compressed')
            redis.call('APPEND', 'string:' .. key, 'repeated')
        end
    end
end
redis.call('XGROUP', 'CREATE', 'stream:large', 'group', 0)
redis.call('XREADGROUP', 'GROUP', 'group', 'reader', 'COUNT', 3, 'STREAMS', 'stream:large', '>')
"""
OTHER_ENCODINGS = ["rdbcompression no", "hash-max-listpack-entries 0", "zset-max-listpack-entries 0"]


def test_equal_values_with_other_encodings_count_as_equal(site: Site) -> None:
    old, new = site.use(DEBUG), site.add(DEBUG, *OTHER_ENCODINGS, module=False)
    old.call("EVAL", FILL, 0)
    site.shell(f"redis-lock move-out {url(new)}")
    assert new.call("DEBUG", "DIGEST") == old.call("DEBUG", "DIGEST")


@pytest.mark.parametrize(
    "change",
    [
        "HSET hash:large 1100 other",
        "SADD set:large other",
        "ZINCRBY zset:large 0.000001 1100",
        "LSET list:large 1100 other",
        "XDEL stream:large 1100",
        "XACK stream:large group 1",
        "SETRANGE string:large 9000 other",
        "PEXPIRE hash:small 3600000",
        "DEL set:small",
    ],
)
def test_a_copy_that_differs_is_no_success(site: Site, change: str) -> None:
    old, new, key = site.server, site.add(module=False), change.split()[1]
    old.call("EVAL", FILL, 0)
    original = dump(old, key)
    old.call(*change.split())
    expires = old.call("PEXPIRETIME", key)
    # A time in the past deletes the key.
    damage = (1, original) if expires == -2 else (max(expires, 0), dump(old, key))
    old.call("RESTORE", key, 0, original, "REPLACE")
    with damaging_proxy(new, key, *damage) as address:
        error = site.shell(f"redis-lock move-out {address}", 1).stderr
    assert f"the servers differ in the key '{key}'" in error
    assert is_writable(old)


def servers_with(command: str, site: Site, monkeypatch: pytest.MonkeyPatch) -> tuple[Server, Server]:
    """Returns an old and a new server that have the command."""
    if not site.server.call("COMMAND LIST", "FILTERBY", "PATTERN", command):
        choose_server(monkeypatch, "redis-8.8")
        site.use()
    return site.server, site.add(module=False)


def test_keys_and_fields_that_expire_during_the_move(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    old, new = servers_with("hpexpire", site, monkeypatch)
    old.client.hset("hash", mapping={str(number): number for number in range(3000)})
    old.call("HEXPIRE", "hash", 3600, "FIELDS", 1, 0)
    script = """for n = 1, 2999 do
        redis.call('HSET', n, 'field', n)
        redis.call('HPEXPIRE', n, n, 'FIELDS', 1, 'field')
        redis.call('HPEXPIRE', 'hash', n, 'FIELDS', 1, n)
        redis.call('SET', -n, n, 'PX', n)
    end"""
    old.call("EVAL", script, 0)
    site.shell(f"redis-lock move-out {url(new)}")
    assert new.call("HPEXPIRETIME", "hash", "FIELDS", 1, 0) == old.call("HPEXPIRETIME", "hash", "FIELDS", 1, 0)


def test_a_vector_set(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    old, new = servers_with("vadd", site, monkeypatch)
    old.call("EVAL", "for n = 1, 700 do redis.call('VADD', 'v', 'VALUES', 2, n, n % 7, n, 'SETATTR', '{}') end", 0)
    site.shell(f"redis-lock move-out {url(new)}")
    assert new.call("VCARD", "v") == 700
