"""`redis-lock move-out` loses no write. KEYS sets the number of keys."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from servers import Server, eventually
from site_under_test import Site, url

KEYS = int(os.environ.get("KEYS", "100000"))
DEBUG = "enable-debug-command yes"
LIMIT_S = 300


def write_until_refused(server: Server) -> tuple[int, float]:
    """Returns the number of transactions that succeeded, and the time of the refusal."""
    end, count = time.monotonic() + LIMIT_S, 0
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
    old.call("LOCK.ACQUIRE", "lock", "alice", 600_000)
    old.call("SET", b"\xff\n", "binary", "EX", 3600)
    old.call("EVAL", "for n = 1, 50000 do redis.call('XADD', 'stream', '*', 'n', n) end", 0)
    old.call("XGROUP", "CREATE", "stream", "group", 0)
    old.call("FUNCTION", "LOAD", "#!lua name=library\nredis.register_function('one', function() return 1 end)")

    with ThreadPoolExecutor() as pool:
        writer, start = pool.submit(write_until_refused, old), time.monotonic()
        site.shell(f"redis-lock move-out {new_url}", timeout=LIMIT_S)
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
    assert 3000 < new.call("TTL", b"\xff\n") <= 3600
    assert new.call("FCALL", "one", 0) == 1


def test_an_unfit_server_is_refused(site: Site) -> None:
    used, full = site.add(module=False), site.add("maxmemory 1", module=False)
    used.call("SET", "precious", "data")
    site.server.call("MSET", "a", 1, "b", 2)
    for server, status, cause in (site.server, 64, "has loaded"), (used, 64, "not empty"), (full, 69, "OOM"):
        assert site.shell(f"redis-lock move-out {url(server)}", status).stderr.count(cause) == 1
        assert site.server.call("SET", "still", "writable")


@pytest.mark.parametrize("event", ["FLUSHALL", "SWAPDB 0 1"])
def test_a_spoilt_copy_leaves_the_old_server_writable(site: Site, event: str) -> None:
    new = site.add(module=False)
    site.server.call("SET", "k", "v")
    new.call("CLIENT", "PAUSE", 60_000, "WRITE")
    move = site.start("redis-lock", "move-out", url(new))
    eventually("the copy waits", lambda: new.client.info()["blocked_clients"])
    site.server.call(*event.split())
    new.call("CLIENT", "UNPAUSE")
    assert move.wait() == 1
    assert site.server.call("SET", "still", "writable")
