"""`redis-lock move-out` refuses what it cannot move safely, names it, and harms nothing."""

import struct

import pytest
from moving import is_writable
from servers import ROOT, Server
from site_under_test import Site, url

MB = 1 << 20


def refusal(site: Site, new: str, status: int = 64) -> str:
    done = site.shell(f"redis-lock move-out {new}", status)
    assert (done.stdout, done.stderr.count("\n")) == ("", 1)
    assert is_writable(site.server)
    return done.stderr


def dumps(server: Server) -> int:
    return int(server.client.info("commandstats").get("cmdstat_dump", {"calls": 0})["calls"])


def test_an_unfit_new_server(site: Site) -> None:
    used, small = site.add(module=False), site.add("databases 2", module=False)
    used.call("SET", "precious", "data")
    site.server.call("SET", "a", 1)
    assert "OOM" in refusal(site, url(site.add("maxmemory 1", module=False)), 69)
    site.server.call("MOVE", "a", 2)
    assert "the same server" in refusal(site, f"redis://localhost:{site.server.port}")
    assert "has loaded" in refusal(site, url(site.add()))
    assert "not empty" in refusal(site, url(used))
    assert "names database 1" in refusal(site, url(small) + "/1")
    assert "has no database 2" in refusal(site, url(small))
    assert small.call("DBSIZE") == 0


def test_an_unfit_old_server(site: Site) -> None:
    new = url(site.add(module=False))
    site.use(module=False)
    assert "has not loaded redis-lock" in refusal(site, new)
    source = (ROOT / "cli/tests/other_version.c").read_text().replace('"redislock"', '"indexes"')
    (site.folder / "other.c").write_text(source)
    site.shell("cc -shared -fPIC -o other.so other.c")
    site.use(f"loadmodule {site.folder}/other.so")
    assert "other modules (indexes)" in refusal(site, new)
    site.shell(f"redis-lock move-out --keys-only 'search, indexes' {new}")


def test_a_new_server_that_needs_a_password(site: Site) -> None:
    assert "use --new-password-file" in refusal(site, url(site.add("requirepass secret", module=False)), 69)


def test_a_key_that_is_too_large(site: Site) -> None:
    old, new = site.server, site.add("proto-max-bulk-len 1mb", module=False)
    old.call("SETRANGE", "big\n", 2 * MB, "x")
    assert "(proto-max-bulk-len), but the key 'big\\n' of database 0" in refusal(site, url(new), 1)
    old.call("SETRANGE", "big\n", 40 * MB, "x")
    site.use_sentinel(0).call("SENTINEL", "SET", "main", "down-after-milliseconds", 2400)
    assert "allows keys of 37.50 MiB so that no failover starts" in refusal(site, url(new), 1)
    site.url = url(old)
    assert "name its sentinels" in refusal(site, url(new), 1)
    assert dumps(old) == 0


@pytest.mark.parametrize("seconds", [-5, 5])
def test_clocks_that_differ(site: Site, monkeypatch: pytest.MonkeyPatch, seconds: int) -> None:
    site.shell(f"cc -shared -fPIC -o clock.so '{ROOT}/tests/faults/wall_clock.c'")
    (site.folder / "offset").write_bytes(struct.pack("q", seconds))
    with monkeypatch.context() as patch:
        patch.setenv("LD_PRELOAD", f"{site.folder}/clock.so")
        patch.setenv("WALL_CLOCK", f"{site.folder}/offset")
        new = site.add(module=False)
    assert "synchronize the clocks" in refusal(site, url(new), 1)
