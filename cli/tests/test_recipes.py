"""Runs the cron script of examples/shell as cron would, and checks the rest of RECIPES."""

import re
import subprocess
import textwrap
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from tempfile import mkdtemp

import pytest
import redis
from pages import block
from servers import PATIENCE_S, PROGRAM, ROOT, Server, eventually
from site_under_test import SHELL_LIMIT_S, Site, url

RECIPES = (ROOT / "docs/RECIPES.md").read_text()
NIGHTLY_REPORT = (ROOT / "examples/shell/nightly-report").read_text()
DAY = "2030-01-01"  # It must not change during a test.
MARK = f"report:{{nightly}}:{DAY}:finished"


def with_password(script: str) -> str:
    """Changes the script as the page says."""
    [export] = re.findall(r"`(export REDISCLI_AUTH=.*?)`", RECIPES)
    [option] = re.findall(r"`(--password-file \S+)`", RECIPES)
    return script.replace("\n", f"\n{export}\n", 1).replace("redis-lock run", f"redis-lock {option} run")


class Hosts:
    """Hosts with the script in their crontabs. A folder stands for their /usr/local/bin."""

    def __init__(self, site: Site, address: str, script: str = NIGHTLY_REPORT) -> None:
        self.local = Path(mkdtemp(dir=site.folder))
        self.env = {"PATH": "/usr/bin:/bin", "REDIS_URL": address}
        (self.local / "redis-lock").symlink_to(PROGRAM)
        self.set_job("echo made")
        self.install("nightly-report", script.replace("/usr/local/bin", str(self.local)).replace("$(date +%F)", DAY))

    def set_job(self, line: str) -> None:
        self.install("make-report", f"#!/bin/sh\n{line}\n")

    def install(self, name: str, text: str) -> None:
        program = self.local / name
        program.write_text(text)
        program.chmod(0o755)

    def start_one(self) -> subprocess.Popen[str]:
        script = self.local / "nightly-report"
        return subprocess.Popen(script, env=self.env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)

    def run_one(self) -> tuple[int, str]:
        host = self.start_one()
        try:
            output, _ = host.communicate(timeout=SHELL_LIMIT_S)
        finally:
            host.kill()
        return host.returncode, output

    def assert_one_run(self) -> None:
        with ThreadPoolExecutor() as threads:
            hosts = [threads.submit(self.run_one) for _ in range(3)]
        assert sorted(host.result() for host in hosts) == [(0, ""), (0, ""), (0, "made\n")]
        assert self.run_one() == (0, ""), "a host with a slow clock does not repeat the job"


def end_outage_after_three_refusals(server: Server) -> None:
    def count_refusals() -> int:
        return int(server.call("INFO", "errorstats").get("errorstat_NOREPLICAS", {}).get("count", 0))

    eventually("the host tries again", lambda: count_refusals() >= 3)
    server.call("CONFIG", "SET", "min-replicas-to-write", 0)


def test_each_excerpt_stands_in_the_example_that_is_linked_before_it() -> None:
    excerpts = list(re.finditer(r"```(?:python|ts|js|sh|sql)\n(.*?)```", RECIPES, re.DOTALL))
    assert excerpts
    for excerpt in excerpts:
        *_, path = re.findall(r"\]\(\.\./(examples/\S+?)\)", RECIPES[: excerpt.start()])
        example = (ROOT / path).read_text()
        assert any("\n" + textwrap.indent(excerpt[1], " " * depth) in example for depth in range(20)), excerpt[1]


def test_the_job_runs_once(site: Site) -> None:
    Hosts(site, site.url).assert_one_run()
    calls = site.server.call("INFO", "commandstats")
    assert (calls["cmdstat_lock.guard"]["calls"], calls["cmdstat_lock.commit"]["calls"]) == (4, 1)
    assert site.server.call("TTL", MARK) > 24 * 3600


@pytest.mark.parametrize("has_committed", [False, True])
def test_another_host_finishes_the_day_of_a_killed_one(site: Site, has_committed: bool) -> None:
    proxy = site.add_proxy()
    commit = rb"LOCK\.COMMIT"
    if has_committed:
        proxy.slow_after, proxy.delay_s = commit, 600
    else:
        proxy.silent_after = commit
    with Hosts(site, f"redis://127.0.0.1:{proxy.port}").start_one() as host:
        try:
            eventually("the commit is sent", lambda: any(link.has_sent(commit) for link in proxy.links))
            eventually("it has run, if it may", lambda: site.server.call("EXISTS", MARK) == has_committed)
        finally:
            host.kill()
    site.server.call("DEL", "report:{nightly}:lock")  # as if it had expired
    others = Hosts(site, site.url)
    others.set_job('echo "made $1"')
    assert [others.run_one() for _ in range(2)] == [(0, "" if has_committed else f"made {DAY}\n"), (0, "")]


@pytest.mark.parametrize("command", [rb"LOCK\.ACQUIRE", rb"\nGET\r", rb"\nSET\r"], ids=["acquire", "read", "write"])
def test_the_host_that_loses_a_reply_runs_the_job(site: Site, command: bytes) -> None:
    proxy = site.add_proxy()
    proxy.lose_replies(command, 1)
    hosts = Hosts(site, f"redis://127.0.0.1:{proxy.port}")
    assert [hosts.run_one() for _ in range(2)] == [(0, "made\n"), (0, "")]
    assert proxy.replies_to_lose == 0


def test_a_silent_connection_does_not_stop_the_job(site: Site) -> None:
    proxy = site.add_proxy()
    proxy.silent_after = read = rb"\nGET\r"
    with ThreadPoolExecutor() as threads:
        host = threads.submit(Hosts(site, f"redis://127.0.0.1:{proxy.port}").run_one)
        eventually("it is silent", lambda: any(link.is_cut and link.has_sent(read) for link in proxy.links))
        proxy.silent_after = None
        assert host.result() == (0, "made\n")


def test_the_end_of_the_job_is_recorded_after_a_short_outage(site: Site) -> None:
    hosts = Hosts(site, site.url)
    hosts.set_job(f"echo made; redis-cli -p {site.server.port} CONFIG SET min-replicas-to-write 1 >/dev/null")
    with ThreadPoolExecutor() as threads:
        host = threads.submit(hosts.run_one)
        end_outage_after_three_refusals(site.server)
        assert host.result() == (0, "made\n")
    assert hosts.run_one() == (0, "")


def test_the_job_runs_once_with_the_setup_of_failover(site: Site) -> None:
    settings = block("confirm-grants yes")
    master = site.use(*settings)
    for _ in range(2):
        site.add_replica(*settings)
    master.call("LOCK.ACQUIRE", "ready", "test", 1000, "BLOCK", 20_000)
    Hosts(site, site.url).assert_one_run()


@pytest.mark.parametrize("entry", [0, 1])
def test_the_job_runs_once_through_each_master_of_a_cluster(site: Site, entry: int) -> None:
    Hosts(site, url(site.use_cluster()[entry], scheme="redis+cluster")).assert_one_run()


def test_the_job_runs_once_with_a_password(site: Site) -> None:
    password_file = site.folder / "password"
    password_file.write_text("secret\n")
    site.server.demand_password("secret")
    script = with_password(NIGHTLY_REPORT).replace("/etc/redis-password", str(password_file))
    Hosts(site, site.url, script).assert_one_run()


def test_an_error_starts_no_job(site: Site) -> None:
    status, output = Hosts(site, url(site.use(module=False))).run_one()
    assert status != 0
    assert output == ""


def test_another_host_takes_over_a_failed_job(site: Site) -> None:
    hosts = Hosts(site, site.url)
    hosts.set_job("exit 3")
    assert hosts.run_one() == (3, "")
    hosts.set_job("echo made")
    hosts.assert_one_run()


def test_the_user_of_operations_may_use_the_keys_of_the_seats(site: Site) -> None:
    (keys,) = re.findall(r"ACL SETUSER app .*(~\S+)", (ROOT / "docs/OPERATIONS.md").read_text())
    site.server.call("ACL", "SETUSER", "app", "on", "nopass", "+@all", keys)
    ((lock, data),) = re.findall(r"the lock `(\S+)` guards `(\S+)`", RECIPES)
    site.server.call("AUTH", "app", "any")
    token = site.server.call("LOCK.ACQUIRE", lock, "alice", 600_000)
    assert site.server.call("LOCK.GUARD", lock, token, "SET", data, "alice") == "OK"


def test_a_waiter_with_queue_hears_of_its_grant_in_a_cluster(site: Site) -> None:
    (channel,) = re.findall(r"`SSUBSCRIBE (\S+)`", RECIPES)
    nodes = site.use_cluster()
    master = nodes[nodes[0].call("CLUSTER", "KEYSLOT", "seat:{42}") // 8192]
    request = ["LOCK.ACQUIRE", "seat:{42}", "bob", 30_000, "QUEUE", 10_000, "NOTIFY"]
    master.call("LOCK.ACQUIRE", "seat:{42}", "alice", 600_000)
    with pytest.raises(redis.exceptions.ClusterCrossSlotError):
        master.call(*request, "worker-7")
    with closing(master.client.pubsub()) as subscription:
        subscription.ssubscribe(channel)
        assert subscription.get_message(timeout=PATIENCE_S)["type"] == "ssubscribe"
        assert master.call(*request, channel) is None
        master.call("LOCK.RELEASE", "seat:{42}", "alice")
        assert subscription.get_message(timeout=PATIENCE_S)["data"] == "bob"
    assert isinstance(master.call(*request, channel), int)
