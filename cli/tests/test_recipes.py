"""Runs the cron scripts of RECIPES as cron would, and the recipe for `QUEUE` in a cluster."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from tempfile import mkdtemp

import pytest
import redis
from pages import block
from servers import PATIENCE_S, PROGRAM, ROOT, Server, eventually
from site_under_test import SHELL_LIMIT_S, Site

RECIPES = (ROOT / "docs/RECIPES.md").read_text()
WITH_REDIS_CLI, WITH_TAKEOVER, MASTER_CLI = re.findall(r"```sh\n(#!/bin/sh.*?)```", RECIPES, re.DOTALL)
each_script = pytest.mark.parametrize("script", [WITH_REDIS_CLI, WITH_TAKEOVER], ids=["redis-cli", "takeover"])


class Hosts:
    """Hosts with a script in their crontabs. A folder stands for their /usr/local/bin."""

    def __init__(self, site: Site, script: str, port: int) -> None:
        self.local = Path(mkdtemp(dir=site.folder))
        (self.local / "redis-lock").symlink_to(PROGRAM)
        self.set_job("echo made")
        script = script.replace("-h redis.example", f"-p {port}").replace("redis.example", f"127.0.0.1:{port}")
        # The day must not change during the test.
        self.script = script.replace("/usr/local/bin", str(self.local)).replace("$(date +%F)", "2030-01-01")

    def set_job(self, line: str) -> None:
        self.install("make-report", f"#!/bin/sh\n{line}\n")

    def install(self, name: str, text: str) -> None:
        program = self.local / name
        program.write_text(text)
        program.chmod(0o755)

    def run_one(self) -> tuple[int, str]:
        command = ["/bin/sh", "-c", self.script]
        done = subprocess.run(
            command, env={"PATH": "/usr/bin:/bin"}, input="", stdout=subprocess.PIPE, text=True, timeout=SHELL_LIMIT_S
        )
        return done.returncode, done.stdout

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


@each_script
def test_the_job_runs_once(site: Site, script: str) -> None:
    Hosts(site, script, site.server.port).assert_one_run()


@pytest.mark.parametrize(
    ("script", "command"),
    [
        pytest.param(WITH_REDIS_CLI, rb"LOCK\.ACQUIRE", id="redis-cli"),
        pytest.param(WITH_TAKEOVER, rb"LOCK\.ACQUIRE", id="takeover-acquire"),
        pytest.param(WITH_TAKEOVER, rb"\nGET\r", id="takeover-read"),
        pytest.param(WITH_TAKEOVER, rb"\nSET\r", id="takeover-write"),
    ],
)
def test_the_host_that_loses_a_reply_runs_the_job(site: Site, script: str, command: bytes) -> None:
    proxy = site.add_proxy()
    proxy.lose_replies(command, 1)
    hosts = Hosts(site, script, proxy.port)
    assert [hosts.run_one() for _ in range(2)] == [(0, "made\n"), (0, "")]
    assert proxy.replies_to_lose == 0


@pytest.mark.parametrize(
    ("script", "command"), [(WITH_REDIS_CLI, rb"LOCK\.ACQUIRE"), (WITH_TAKEOVER, rb"\nGET\r")], ids=["first", "second"]
)
def test_a_silent_connection_does_not_stop_the_job(site: Site, script: str, command: bytes) -> None:
    proxy = site.add_proxy()
    proxy.silent_after = command
    with ThreadPoolExecutor() as threads:
        host = threads.submit(Hosts(site, script, proxy.port).run_one)
        eventually("it is silent", lambda: any(link.is_cut and link.has_sent(command) for link in proxy.links))
        proxy.silent_after = None
        assert host.result() == (0, "made\n")


def test_the_first_script_outlasts_a_short_outage(site: Site) -> None:
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 1)
    with ThreadPoolExecutor() as threads:
        host = threads.submit(Hosts(site, WITH_REDIS_CLI, site.server.port).run_one)
        end_outage_after_three_refusals(site.server)
        assert host.result() == (0, "made\n")


def test_the_end_of_the_job_is_recorded_after_a_short_outage(site: Site) -> None:
    hosts = Hosts(site, WITH_TAKEOVER, site.server.port)
    hosts.set_job(f"echo made; redis-cli -p {site.server.port} CONFIG SET min-replicas-to-write 1 >/dev/null")
    with ThreadPoolExecutor() as threads:
        host = threads.submit(hosts.run_one)
        end_outage_after_three_refusals(site.server)
        assert host.result() == (0, "made\n")
    assert hosts.run_one() == (0, "")


def test_the_end_of_the_job_is_recorded_with_a_commit(site: Site) -> None:
    assert Hosts(site, WITH_TAKEOVER, site.server.port).run_one() == (0, "made\n")
    calls = site.server.call("INFO", "commandstats")
    assert (calls["cmdstat_lock.guard"]["calls"], calls["cmdstat_lock.commit"]["calls"]) == (1, 1)
    assert site.server.call("TTL", "report:{nightly}:2030-01-01:finished") > 0


@each_script
def test_the_job_runs_once_with_the_setup_of_failover(site: Site, script: str) -> None:
    settings = block("confirm-grants yes")
    assert any("max-ttl-ms" in line for line in settings)
    master = site.use(*settings)
    for _ in range(2):
        site.add_replica(*settings)
    master.call("LOCK.ACQUIRE", "ready", "test", 1000, "BLOCK", 20_000)
    Hosts(site, script, master.port).assert_one_run()


@each_script
@pytest.mark.parametrize("entry", [0, 1])
def test_the_job_runs_once_through_each_master_of_a_cluster(site: Site, script: str, entry: int) -> None:
    nodes = site.use_cluster()
    Hosts(site, script.replace("redis://", "redis+cluster://"), nodes[entry].port).assert_one_run()


@each_script
def test_the_job_runs_once_with_a_password(site: Site, script: str) -> None:
    (export,) = re.findall(r"`(export REDISCLI_AUTH=.*?)`", RECIPES)
    ((option, path),) = re.findall(r"`(--password-file) (\S+)`", RECIPES)
    script = f"{export}\n" + script.replace("redis-lock -u", f"redis-lock {option} {path} -u")
    password_file = site.folder / "password"
    password_file.write_text("secret\n")
    site.server.demand_password("secret")
    Hosts(site, script.replace(path, str(password_file)), site.server.port).assert_one_run()


@each_script
def test_an_error_starts_no_job(site: Site, script: str) -> None:
    status, output = Hosts(site, script, site.use(module=False).port).run_one()
    assert status != 0
    assert output == ""


def test_another_host_takes_over_a_failed_job(site: Site) -> None:
    hosts = Hosts(site, WITH_TAKEOVER, site.server.port)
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
