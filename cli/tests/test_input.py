"""Addresses and passwords as people type them."""

import pytest
import redis
from servers import free_port
from site_under_test import Site, url

SECRET = "hunter2"
COMMANDS = ["list", "run -n k -- true"]


def refusal(site: Site, arguments: str, status: int, variables: str = "") -> str:
    done = site.shell(f"{variables} redis-lock {arguments}", status)
    assert SECRET not in done.stdout + done.stderr
    return done.stderr


@pytest.mark.parametrize("ending", ["?db=2", "/?db=%32", "/2?db=2", "/2/?protocol=3"])
def test_the_program_and_redis_py_lock_in_the_same_database(site: Site, ending: str) -> None:
    site.url += ending
    with redis.Redis.from_url(site.url) as client:
        client.execute_command("LOCK.ACQUIRE", "k", "python", 60_000)
    site.shell("redis-lock run -n k -- true", 75)
    assert [(it["db"], it["held-by"][0]["owner"]) for it in site.json("info k")] == [(2, "python")]


def test_parameters_count_in_every_kind_of_address(site: Site) -> None:
    server = site.use("unixsocket s@1", f"user app on >{SECRET} ~* &* +@all", "user default on nopass ~other &* +@all")
    site.use_sentinel(replicas=0)
    for address in site.url, url(server), url(server, scheme="redis+majority"), f"unix://{server.folder}/s@1":
        for login in f"{address}?username=app&password={SECRET}&", address.replace("//", f"//app:{SECRET}@", 1) + "?":
            site.url = login + "db=2"
            assert [it["db"] for it in site.json("run k -- redis-lock --json list")] == [2]
            assert "other users" in refusal(site, f"-u '{site.url}' list", 64)
        site.url = address + "?socket_timeout=5"
        assert "socket_timeout" in refusal(site, "list", 64)


def test_a_reserved_character_in_a_password_is_named(site: Site) -> None:
    for scheme in "redis", "redis+sentinel", "redis+cluster", "redis+majority":
        for character, code in ("/", "%2F"), ("?", "%3F"), ("#", "%23"):
            site.url = url(site.server, scheme=scheme).replace("//", f"//:{SECRET}{character}{SECRET}@")
            assert f"{character} as {code}" in refusal(site, "list", 64)


def test_an_unreadable_variable_does_not_mean_the_default(site: Site) -> None:
    assert "REDIS_URL is not UTF-8" in refusal(site, "list", 64, f"REDIS_URL={site.url}/$'\\xff'")


@pytest.mark.parametrize("value", ["", " \t"])
def test_an_empty_variable_does_not_mean_the_default(site: Site, value: str) -> None:
    variable = f"REDIS_URL='{value}'"
    # If the refusal is missing, this file ends the program before it can reach the default address.
    for command in COMMANDS:
        assert "REDIS_URL is empty" in refusal(site, f"--password-file missing {command}", 64, variable)
    new = url(site.add(module=False))
    for arguments in "--help", "completions bash", f"-u {site.url} list", f"-u {site.url} move-out {new}":
        site.shell(f"{variable} redis-lock {arguments}")


def test_spaces_beside_a_comma_are_ignored(site: Site) -> None:
    site.server.demand_password("a, b")
    site.url = url(site.server, site.add(), site.add(), scheme="redis+majority").replace("//", "//:a, b@")
    site.url = site.url.replace(",127", " ,\n 127")
    assert len({it["server"] for it in site.json("run k -- redis-lock --json list")}) >= 2
    assert len(site.json("info k")) == 3

    site.use()
    sentinel = site.use_sentinel(replicas=0)
    site.url = f"redis+sentinel://127.0.0.1:{free_port()}, 127.0.0.1:{sentinel.port}/main"
    site.shell("redis-lock run k -- true")
    site.url = f"redis+sentinel://127.0.0.1:{sentinel.port}, 127.0.0.1:{sentinel.port}/main"
    assert "twice" in refusal(site, "list", 64)


@pytest.mark.parametrize("kind", ["sentinel", "cluster", "majority"])
def test_an_address_that_the_shell_has_cut_at_a_space_is_refused(site: Site, kind: str) -> None:
    address = url(site.server, scheme=f"redis+{kind}")
    assert "in quotes" in refusal(site, f"run -u {address}, other/main k -- true", 64)


def test_a_user_without_a_password_is_not_default(site: Site) -> None:
    site.server.call("ACL", "SETUSER", "app", "on", "nopass", "~mine", "&*", "+@all")
    address = site.url.replace("//", "//app@")
    site.shell(f"redis-lock -u {address} run mine -- true")
    for command in "info other", "run other -- true":
        assert "NOPERM" in site.shell(f"redis-lock -u {address} {command}", 69).stderr


def test_a_needless_password_works_in_all_commands(site: Site) -> None:
    site.url = site.url.replace("//", f"//:{SECRET}@")
    site.shell("redis-lock run k -- redis-lock list")


@pytest.mark.parametrize("command", COMMANDS)
def test_a_failed_login_names_its_cause(site: Site, command: str) -> None:
    site.server.call("CONFIG", "SET", "requirepass", SECRET)
    plain = site.url
    for site.url in plain, plain + "/2", plain + "?protocol=3":
        assert "needs a password: use --password-file" in refusal(site, command, 69)
        assert "does not read REDISCLI_AUTH" in refusal(site, command, 69, f"REDISCLI_AUTH={SECRET}")
    for site.url in (url(site.server, scheme=f"redis+{kind}") for kind in ("cluster", "majority")):
        assert "needs a password: use --password-file" in refusal(site, command, 69)
    site.url = plain.replace("//", f"//{SECRET}@")
    assert "a user but no password" in refusal(site, command, 69)
    site.url = plain
    for content, status, cause in [
        (b"\n", 64, "file is empty"),
        (SECRET.encode("utf-16"), 64, "file is not UTF-8"),
        (f"{SECRET} \n".encode(), 69, "ends with a space"),
        (f" {SECRET}".encode(), 69, "begins with a space"),
        (f"{SECRET}\nold\n".encode(), 69, "several lines"),
        (f"{SECRET}3".encode(), 69, "refuses the password or the user"),
    ]:
        (site.folder / "file").write_bytes(content)
        assert cause in refusal(site, f"--password-file file {command}", status)
    site.server.call("CONFIG", "SET", "requirepass", f"{SECRET} ")
    site.shell(f"echo '{SECRET} ' >file; redis-lock --password-file file {command}")


@pytest.mark.parametrize("command", COMMANDS)
def test_a_failed_login_tells_sentinels_from_their_master(site: Site, command: str) -> None:
    master, dead = site.use(f"requirepass {SECRET}"), site.add()
    dead.kill()
    monitor = [f"sentinel monitor main 127.0.0.1 {master.port} 1", f"sentinel auth-pass main {SECRET}"]
    sentinel = site.add("requirepass watch", *monitor, sentinel=True)
    site.url = url(sentinel, dead, scheme="redis+sentinel") + "/main"
    site.shell(f"echo {SECRET} >master; echo watch >sentinel; echo 'watch ' >spaced")
    for options, cause in [
        ("--password-file master", "the sentinel needs a password: use --sentinel-password-file"),
        ("--password-file master --sentinel-password-file spaced", "the sentinel refuses the password, which ends"),
        ("--sentinel-password-file sentinel", "the server needs a password: use --password-file"),
        ("--password-file sentinel --sentinel-password-file sentinel", "the server refuses the password"),
    ]:
        assert cause in refusal(site, f"{options} {command}", 69)
    site.shell(f"redis-lock --password-file master --sentinel-password-file sentinel {command}")


@pytest.mark.parametrize("command", COMMANDS)
def test_the_password_of_the_sentinels_can_come_from_the_environment(site: Site, command: str) -> None:
    sentinel, name = site.use_sentinel(replicas=0), "REDIS_SENTINEL_PASSWORD"
    refusal(site, command, 0, f"{name}={SECRET}")
    sentinel.call("ACL", "SETUSER", "default", f">{SECRET}")
    refusal(site, command, 0, f"{name}={SECRET}")
    assert f"needs a password: use --sentinel-password-file or {name}" in refusal(site, command, 69, f"{name}=")
    assert "the sentinel refuses the password" in refusal(site, command, 69, f"{name}={SECRET}3")
    assert f"{name} is not UTF-8" in refusal(site, command, 64, f"{name}={SECRET}$'\\xff'")
    refusal(site, f"--sentinel-password-file <(echo {SECRET}) {command}", 0, f"{name}=wrong")


def test_no_process_has_the_password_of_the_sentinels_in_its_arguments(site: Site) -> None:
    site.use_sentinel(replicas=0).call("ACL", "SETUSER", "default", f">{SECRET}")
    job = "cat /proc/$PPID/cmdline $(printf '/proc/%s/cmdline ' $(cat /proc/$PPID/task/$PPID/children))"
    (site.folder / "job").write_text(job)
    arguments = site.shell(f"REDIS_SENTINEL_PASSWORD={SECRET} redis-lock run k -- sh job").stdout
    assert "--internal-watcher" in arguments
    assert SECRET not in arguments


def test_an_unknown_scheme_gets_the_list(site: Site) -> None:
    for scheme in "sentinel", "tcp", "redis+sentinal", "http+cluster", "rediss+unix", SECRET:
        site.url = url(site.server, scheme=scheme)
        assert "must begin with redis://, redis+sentinel://, redis+cluster://" in refusal(site, "list", 64)
    for scheme in "valkey", "REDIS", "Redis+Majority":
        site.url = url(site.server, scheme=scheme)
        site.shell("redis-lock list")
