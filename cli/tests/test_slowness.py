"""`redis-lock run` takes a slow server for slow, and says why it waits or leaves its lock."""

from servers import eventually
from site_under_test import Site


def test_only_a_job_that_does_not_wait_ends_at_the_connect_timeout(site: Site) -> None:
    site.server.freeze()
    job = site.start("sh", "-c", "exec redis-lock --connect-timeout 1s run -w 10m k -- echo ran 2>/dev/null")
    assert "no reply within 700ms" in site.shell("redis-lock --connect-timeout 700ms run -n k -- true", 69).stderr
    assert "no reply" in site.shell("redis-lock --connect-timeout 1s run -w 2s k -- true", 69).stderr
    site.server.thaw()
    job.read("ran")
    assert job.wait() == 0


def test_a_connect_timeout_of_zero_is_refused(site: Site) -> None:
    assert "above 0" in site.shell("redis-lock --connect-timeout 0s list", 64).stderr


def test_a_release_is_repeated_before_the_program_ends(site: Site) -> None:
    refuse = f"redis-cli -p {site.server.port} CONFIG SET min-replicas-to-write 1"
    job = site.start(*f"redis-lock --connect-timeout 1m run -t 10m k -- {refuse}".split())

    def refusals() -> int:
        return int(site.server.client.info("errorstats").get("errorstat_NOREPLICAS", {}).get("count", 0))

    eventually("the release has failed for over a second", lambda: refusals() >= 8)
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 0)
    assert job.wait() == 0
    assert not site.server.call("EXISTS", "k")


def test_a_refused_release_is_named_once(site: Site) -> None:
    site.server.call("ACL", "SETUSER", "default", "-lock.release")
    [line] = site.shell("redis-lock run seat -- true").stderr.splitlines()
    assert "seat: the release failed" in line
    assert "NOPERM" in line


def test_a_wait_in_a_quarantine_says_so(site: Site) -> None:
    site.use("redislock.quarantine yes")
    program = site.start("sh", "-c", "exec redis-lock run k -- echo ran 2>&1")
    assert "QUARANTINE" in program.read("redis-lock: k: still waiting")
    site.server.call("CONFIG", "SET", "redislock.quarantine", "no")
    program.read("ran")
