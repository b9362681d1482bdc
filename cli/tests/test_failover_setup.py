"""Sets up the group of docs/FAILOVER.md with its passwords, and runs the commands of the pages there, as typed."""

import re

import pytest
import redis
from doctor_report import GOOD, faults, report
from failover_page import PageGroup
from pages import FAILOVER, PASSWORD, block, script, sentinel_conf
from redis.backoff import NoBackoff
from redis.retry import Retry
from servers import ROOT, Server, eventually
from site_under_test import Site, choose_server, url
from test_recipes import NIGHTLY_REPORT, RECIPES, Hosts, with_password

PLANNED_FAILOVER = script("redis-password failover")


def accepts(server: Server, password: str | None = None, username: str | None = None) -> bool:
    no_retry = Retry(NoBackoff(), 0)
    with redis.Redis(
        "127.0.0.1", server.port, username=username, password=password, protocol=2, retry=no_retry
    ) as user:
        try:
            return bool(user.ping())
        except redis.AuthenticationError:
            return False


def restart(server: Server) -> None:
    server.kill()
    assert server.start()


@pytest.mark.parametrize("program", [None, "valkey-9"])
def test_the_files_doctor_and_the_planned_failover_work_together(
    site: Site, monkeypatch: pytest.MonkeyPatch, program: str | None
) -> None:
    if program:
        choose_server(monkeypatch, program)
    group = PageGroup(site)
    sentinels = group.add_sentinels()
    assert not any(accepts(server) for server in [*group.servers, *sentinels])
    assert group.type_in(script("doctor")).count("PASS  login") == 3
    group.type_in(script("has_recovered"))
    group.type_in(PLANNED_FAILOVER)
    group.expect_lock_on(group.await_new_master())
    group.type_in(script("has_recovered"))


def test_doctor_has_no_warning_for_the_setup(site: Site) -> None:
    group = PageGroup(site)
    site.url = url(*group.add_sentinels(is_patient=False), scheme="redis+sentinel") + "/mymaster"
    logins = f"--password-file {group.password_file} --sentinel-password-file {group.password_file}"
    # Under a low limit of open files, a server lowers its `maxclients`.
    has_few_files = int(group.servers[0].client.info()["maxclients"]) < 10_000
    expected = ["WARN maxclients"] if has_few_files else []
    # The title of a server's process hides its options.
    eventually(
        "doctor finds nothing", lambda: [it for it in faults(site, logins) if it != "SKIP loadmodule"] == expected
    )


def test_the_planned_failover_with_another_password_for_the_sentinels(site: Site) -> None:
    group = PageGroup(site)
    group.add_sentinels("other")
    (site.folder / "other").write_text("other")
    group.type_in(
        PLANNED_FAILOVER.replace("--sentinel-password-file /etc/redis-password", "--sentinel-password-file other")
    )
    group.expect_lock_on(group.await_new_master())


def test_redis_cli_with_another_password_for_the_sentinels(site: Site) -> None:
    group = PageGroup(site)
    group.add_sentinels("other")
    [prefix] = re.findall(r"write `(\S+)` in front of `redis-cli`", FAILOVER)
    assert group.type_in(f"REDIS_SENTINEL_PASSWORD=other\n{prefix} redis-cli -h redis-1 -p 26379 PING") == "PONG\n"


def test_the_cron_script_follows_a_failover(site: Site) -> None:
    group = PageGroup(site)
    group.add_sentinels()
    group.type_in(PLANNED_FAILOVER)
    group.expect_lock_on(group.await_new_master())
    [address] = re.findall(r"`REDIS_URL=(redis\+sentinel\S+)`", RECIPES)
    [option] = re.findall(r"`(--sentinel-password-file \S+)`", RECIPES)
    [(new, old)] = re.findall(r"`([^`]+)` in place of `([^`]+)`", RECIPES)
    commands = with_password(NIGHTLY_REPORT.replace("redis-lock run", f"redis-lock run {option}")).replace(old, new)
    hosts = Hosts(site, group.localize(address), commands.replace("/etc/redis-password", str(group.password_file)))
    hosts.install("master-cli", group.localize((ROOT / "examples/shell/master-cli").read_text()))
    hosts.assert_one_run()


def test_doctor_warns_of_an_open_sentinel_until_the_steps_close_it(site: Site) -> None:
    master = site.use(*GOOD, *block("masterauth"))
    sentinel = site.add_sentinel(*(line for line in sentinel_conf(master) if "requirepass" not in line))
    site.url = url(sentinel, scheme="redis+sentinel") + "/mymaster"
    (site.folder / "password").write_text(PASSWORD)
    both_logins = "--password-file password --sentinel-password-file password"
    assert "WARN login" in faults(site, "--password-file password")
    assert accepts(sentinel, PASSWORD, "default")
    assert not accepts(sentinel, PASSWORD)

    file = sentinel.folder / "redis.conf"
    file.write_text(f"{file.read_text()}\nrequirepass {PASSWORD}\n")
    restart(sentinel)
    assert accepts(sentinel), "the line `user default` wins"
    assert "WARN login" in faults(site, both_logins)

    sentinel.kill()
    site.shell(script("user default").replace("sentinel.conf", str(file)))
    assert sentinel.start()
    assert not accepts(sentinel)
    assert [it["level"] for it in report(site, both_logins) if it["check"] == "login"] == ["PASS"]


def test_doctor_accepts_an_open_sentinel_of_an_open_master(site: Site) -> None:
    site.use_sentinel(replicas=0)
    (site.folder / "password").write_text("a server without a password accepts each one")
    assert "login" not in [it["check"] for it in report(site, "--password-file password")]


def test_a_server_gets_a_password_after_a_rewrite(site: Site) -> None:
    page = (ROOT / "docs/INSTALL.md").read_text()
    [(old, new)] = re.findall(r"replace `(\S+)` or the old hash in that line with `(\S+)`", page)
    server = site.server
    server.call("CONFIG", "REWRITE")
    file = server.folder / "redis.conf"
    file.write_text(f"{file.read_text()}\nrequirepass {PASSWORD}\n")
    restart(server)
    assert accepts(server), "the line `user default` wins"
    file.write_text(file.read_text().replace(old, new))
    restart(server)
    assert not accepts(server)
    assert accepts(server, PASSWORD)
