"""`redis-lock doctor` foresees the next start. Each test starts the server again, to see that doctor was right."""

import re
import shutil
import time
from pathlib import Path
from typing import Any

import pytest
from doctor_report import GOOD, NO_TITLE, faults, report
from servers import MODULE, ROOT, eventually
from site_under_test import Site
from tiers import require

LINE = f"loadmodule {MODULE}"


def verdict(site: Site) -> Any:
    return next(it for it in report(site) if it["check"] == "loadmodule")


def replace(site: Site, old: str, new: str) -> None:
    file = site.server.folder / "redis.conf"
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def restarts(site: Site, *options: str) -> bool:
    site.server.kill()
    return site.server.start(*options)


@pytest.mark.parametrize(
    ("lines", "cause"),
    [
        (f"{LINE}\n{LINE}", "load the module"),
        (f"{LINE}\ninclude HERE/*.conf", "load the module"),
        (f"{LINE}\nloadmodule HERE/link.so", "load the module"),
        (f"{LINE} max-ttl-ms 5", "has arguments"),
        ("loadmodule missing/libredis_lock.so", "No such file"),
        ("loadmodule HERE/libredis_lok.so", "No such file"),
        (f"{LINE}\nloadmodule HERE/another_module.so", "No such file"),
        ("loadmodule HERE/more.conf", "not a library"),
        ("loadmodule HERE/cut.so", "whole module"),
        ("loadmodule /bin/sh", "whole module"),
        ("loadmodule", "lacks a value"),
        (f"{LINE}\nredislock.quarantine", "lacks a value"),
        (f'loadmodule "{MODULE}', "closing quote"),
        (f'{LINE}\nuser app on >pass"word', "closing quote"),
        ("user app on (+lock.acquire ~k)", "needs the module"),
        ("loadmodule 'HERE/a b/libredis_lock.so'", "not executable"),
        (f"{LINE}\ninclude HERE/missing", "No such file"),
        (f"{LINE}\ninclude HERE/1/redis.conf", "includes itself"),
        (f"{LINE}\nredislock.max-ttl 5", "redis.conf:6"),
        (f"{LINE}\nredislock.quarantine on", "redis.conf:6"),
        (f"{LINE}\nredis-lock.confirm-grants yes", "redis.conf:6"),
        (f"{LINE}\nredis_lock.confirm-grants yes", "redis.conf:6"),
        (f"{LINE}\nuser app on +lock.acquire +lock.aquire", "redis.conf:6"),
        (f"# {LINE}", "lacks the module"),
        ("redislock.quarantine no", "needs the module"),
        ("user app on +lock.acquire", "needs the module"),
        ("role locker ~* +lock.acquire", "needs the module"),
        (f"{LINE}\nrole locker +lock.aquire", "redis.conf:6"),
    ],
)
def test_a_start_that_will_fail(site: Site, lines: str, cause: str) -> None:
    site.use(NO_TITLE).call("LOCK.ACQUIRE", "k", "owner", 60_000)
    site.server.call("SAVE")
    (site.folder / "more.conf").write_text(LINE)
    (site.folder / "link.so").symlink_to(MODULE)
    (site.folder / "a b").mkdir()
    site.shell(f"head -c 100000 {MODULE} >cut.so && chmod +x cut.so")
    shutil.copyfile(MODULE, site.folder / "a b/libredis_lock.so")
    replace(site, LINE, lines.replace("HERE", str(site.folder)))
    found = verdict(site)
    assert cause in found["text"]
    assert found["level"] == "FAIL"
    assert not restarts(site)


@pytest.mark.parametrize(
    "lines",
    [
        f"{LINE}\nhz 20\nuser app on +LOCK.ACQUIRE -lock.info",
        f'  LoadModule\t"{MODULE}"\r',
        f"# {LINE}\n{LINE}\ninclude HERE/none*",
        'loadmodule "HERE/\\xc3\\xa4 \\"/libredis_lock.so"',
        "loadmodule './ä \"/libredis_lock.so'\ndir HERE",
    ],
)
def test_an_edit_that_does_no_harm(site: Site, lines: str) -> None:
    site.use(NO_TITLE)
    (site.folder / 'ä "').mkdir()
    (site.folder / 'ä "/libredis_lock.so').symlink_to(MODULE)
    replace(site, LINE, lines.replace("HERE", str(site.folder)))
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)


@pytest.mark.parametrize("keeps_users", ["user app on >secret ~* +@all", "aclfile HERE/users.acl"])
def test_a_failover_copies_the_users_of_an_included_file(site: Site, keeps_users: str) -> None:
    (site.folder / "users.acl").write_text("user app on >secret ~* +@all\n")
    (site.folder / "more.conf").write_text(keeps_users.replace("HERE", str(site.folder)))
    site.use(NO_TITLE, f"include {site.folder}/more.conf")
    assert verdict(site)["level"] == "PASS"
    site.server.call("CONFIG", "REWRITE")
    found = verdict(site)
    is_harmless = keeps_users.startswith("aclfile")
    assert found["level"] == ("PASS" if is_harmless else "FAIL")
    assert is_harmless or "define the same user" in found["text"]
    assert restarts(site) == is_harmless


@pytest.mark.parametrize("patterns", ['""', '"seat:* order:*:pay"', r"""seat:* "\xff*" """])
def test_the_patterns_of_the_figures_are_text(site: Site, patterns: str) -> None:
    site.use(NO_TITLE)
    replace(site, LINE, f"{LINE}\nredislock.stats-patterns {patterns}")
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)
    site.server.call("CONFIG", "REWRITE")
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)


@pytest.mark.parametrize(
    "line",
    ['redislock.stats-patterns "mail:*", "shop:*"', "syslog-ident 'a'b", 'syslog-ident "a""b"', 'user app on >"a"b'],
)
def test_only_valkey_9_starts_with_text_behind_a_closing_quote(site: Site, line: str) -> None:
    site.use(NO_TITLE)
    replace(site, LINE, f"{LINE}\n{line}")
    found = verdict(site)
    if restarts(site):
        assert found["level"] == "PASS"
    else:
        assert found["level"] == "FAIL"
        assert "redis.conf:6 has text behind a closing quote" in found["text"]


def test_quotes_mean_nothing_in_a_comment_or_an_acl_file(site: Site) -> None:
    site.use(NO_TITLE)
    users = site.folder / "users.acl"
    users.write_text('user ann on >"a"b\nuser ben on >a"b +lock.acquire\n')
    replace(site, LINE, f'{LINE}\n # "a", "b\naclfile {users}')
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)
    users.write_text('user ben on >a"b +lock.aquire\n')
    assert verdict(site)["level"] == "FAIL"
    assert not restarts(site)


def test_a_role_in_an_acl_file(site: Site) -> None:
    """Only Valkey 9.2 and newer have roles, so this test starts no server with the file."""
    site.use(NO_TITLE)
    users = site.folder / "users.acl"
    replace(site, LINE, f"{LINE}\naclfile {users}")
    for rule, level in ("+lock.acquire", "PASS"), ("+lock.aquire", "FAIL"):
        users.write_text(f"role locker ~* {rule}\n")
        assert verdict(site)["level"] == level


@pytest.mark.parametrize(("written", "name"), [(r"\a\b\n\r\t", "\a\b\n\r\t"), (r"\x+1", "x+1")], ids=["named", "sign"])
def test_escapes_in_a_path(site: Site, written: str, name: str) -> None:
    site.use(NO_TITLE)
    (site.folder / name).touch()
    replace(site, LINE, f'{LINE}\ninclude "{site.folder}/{written}"')
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)


def test_the_category_of_the_module(site: Site) -> None:
    site.use(NO_TITLE)
    replace(site, LINE, f"{LINE}\nuser app on +@redislock")
    level = verdict(site)["level"]
    assert level == ("PASS" if restarts(site) else "FAIL")


def test_a_replaced_library(site: Site) -> None:
    library = Path(shutil.copy(MODULE, site.folder))
    replace(site, LINE, f"loadmodule {library}")
    assert verdict(site)["level"] == "SKIP"
    with library.open("r+b") as file:
        machine = file.read(19)[18]
        file.seek(18)
        file.write(bytes([62 + 183 - machine]))  # These numbers mean x86-64 and ARM64.
    assert "another processor" in faults(site)["FAIL loadmodule"]["text"]
    assert not restarts(site)


@pytest.mark.parametrize("source", ["include", "option"])
def test_config_rewrite_adds_a_second_line(site: Site, source: str) -> None:
    (site.folder / "more.conf").write_text(LINE * (source == "include"))
    site.use(f"include {site.folder}/*.conf", NO_TITLE, module=False)
    options = ["--loadmodule", MODULE] * (source != "include")
    assert restarts(site, *options)
    assert "can add a second line" in faults(site)["WARN loadmodule"]["text"]
    site.server.call("CONFIG", "REWRITE")
    assert "the next start fails" in faults(site)["FAIL loadmodule"]["text"]
    assert not restarts(site, *options)


@pytest.mark.parametrize("option", ["--loadmodule", "--dbfilename"])
def test_hidden_options_are_not_guessed(site: Site, option: str) -> None:
    """Both options have the same length, but only one of them breaks the next start."""
    is_harmless = option == "--dbfilename"
    site.use(module=is_harmless)
    options = [option, "x" * len(MODULE) if is_harmless else MODULE]
    assert restarts(site, *options)
    has_title = "redis.conf" not in Path(f"/proc/{site.server.process.pid}/cmdline").read_text()
    require(has_title, "a loader has started this server, so the title does not replace the arguments")
    site.server.call("CONFIG", "REWRITE")
    assert "hides its options" in faults(site)["SKIP loadmodule"]["text"]
    assert restarts(site, *options) == is_harmless


def test_another_module_with_the_same_file_name(site: Site) -> None:
    (site.folder / "other").mkdir()
    (site.folder / "module.so").symlink_to(MODULE)
    site.shell(f"cc -shared -fPIC -o other/module.so '{ROOT}/cli/tests/other_version.c'")
    line = f"loadmodule {site.folder}/module.so"
    site.use(line, NO_TITLE, module=False)
    replace(site, line, f"{line}\nloadmodule {site.folder}/other/module.so")
    assert verdict(site)["level"] == "PASS"


def test_a_file_that_the_server_has_started_with_passes_with_any_options(site: Site) -> None:
    site.use("appendonly yes")
    written = (site.server.folder / "redis.conf").stat().st_ctime
    eventually("the file is older than the start", lambda: site.server.client.time()[0] > written + 3)
    for option, text in ("--maxmemory 200mb", "unless an option sets it"), ("--appendonly no", "loses the keys"):
        assert restarts(site, *option.split())
        assert verdict(site)["level"] == "PASS"
        assert "WARN saved" not in faults(site)
        site.server.call("CONFIG", "SET", "slowlog-max-len", 200)
        assert text in faults(site)["WARN saved"]["text"]


def test_the_steps_of_an_installation(site: Site) -> None:
    site.use(NO_TITLE, "tcp-keepalive 10", "maxclients 10000", module=False).call("CONFIG", "REWRITE")
    with (site.server.folder / "redis.conf").open("a") as file:
        print(LINE, file=file)
    assert restarts(site)
    assert verdict(site)["level"] == "PASS"
    site.server.call("CONFIG", "REWRITE")
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)


def test_a_module_that_was_loaded_by_a_command(site: Site) -> None:
    site.use(NO_TITLE, "enable-module-command yes", module=False).call("MODULE", "LOAD", MODULE)
    assert "lacks the module" in faults(site)["FAIL loadmodule"]["text"]
    site.server.call("CONFIG", "REWRITE")
    assert verdict(site)["level"] == "PASS"


def test_a_retired_module_may_lose_its_line_but_only_with_its_settings(site: Site) -> None:
    site.use(*GOOD).call("CONFIG", "SET", "redislock.retire", "yes")
    assert list(faults(site)) == ["WARN retire", "FAIL grant"]
    assert "docs/REMOVE.md" in faults(site)["WARN retire"]["fix"]
    replace(site, LINE, "")
    assert "needs the module" in faults(site)["FAIL loadmodule"]["text"]
    replace(site, "redislock.max-waiters 400", "")
    assert list(faults(site)) == ["WARN retire", "FAIL grant"]


@pytest.mark.parametrize(
    ("setting", "before", "after"),
    [
        ("redislock.retire", "yes", "no"),
        ("appendonly", "no", "yes"),
        ("maxmemory-policy", "allkeys-lru", "noeviction"),
        ("tcp-keepalive", "300", "10"),
    ],
)
def test_a_setting_that_a_restart_would_undo(site: Site, setting: str, before: str, after: str) -> None:
    site.server.call("CONFIG", "SET", setting, before)
    site.server.call("CONFIG", "REWRITE")
    site.server.call("CONFIG", "SET", setting, after)
    assert f"changes {setting}" in faults(site)["WARN saved"]["text"]


def test_a_start_that_would_lose_the_keys(site: Site) -> None:
    site.server.call("SET", "k", "data")
    site.server.call("SAVE")
    replace(site, LINE, f"{LINE}\nappendonly yes")
    assert "loses the keys" in faults(site)["FAIL saved"]["text"]
    replace(site, "appendonly yes", f"dir {site.folder}")
    assert "changes dir" in faults(site)["WARN saved"]["text"]
    replace(site, f"dir {site.folder}", "appendonly yes")
    assert not restarts(site)
    assert "overwrite its snapshot" in (site.server.folder / "log").read_text()


@pytest.mark.parametrize(
    "lines",
    [
        "",
        "maxmemory 2GB\nsave 60 5\nsave 10 100\nmin-slaves-max-lag 7\nmasterauth Secret\nslaveof no one",
        "maxmemory 500m\nappendfsync no\nappendfsync Always",
    ],
)
def test_defaults_and_spellings_are_no_change(site: Site, lines: str) -> None:
    replace(site, 'save ""\nrepl-diskless-sync-delay 0', lines)
    assert restarts(site)
    for command in "CONFIG SET hz 20", "CONFIG REWRITE":
        site.server.call(*command.split())
        assert "has the running value" in next(it for it in report(site) if it["check"] == "saved")["text"]


def test_each_setting_that_a_check_reads_is_compared_with_the_file(site: Site) -> None:
    def settings(*files: Path) -> set[str]:
        words = re.findall(r'"([a-z._-]+)"', "".join(file.read_text() for file in files))
        return {word.replace("_", "-") for word in words} & set(site.server.client.config_get("*"))

    folder = ROOT / "cli/src/doctor"
    checks = [folder / f"{name}.rs" for name in ("settings", "failover", "group", "link", "wait", "facts")]
    # The default of this setting depends on the server's version, so a file without it says nothing.
    assert settings(*checks) - settings(folder / "saved.rs") <= {"cluster-bus-port-protected-mode"}


def test_a_comment_after_a_value(site: Site) -> None:
    replace(site, LINE, f"{LINE}\ntcp-keepalive 10 # for locks")
    assert "invalid value" in faults(site)["FAIL saved"]["text"]
    assert not restarts(site)


@pytest.mark.parametrize("name", ["*.conf", "link"])
def test_an_included_file_that_has_gone(site: Site, name: str) -> None:
    folder = site.folder / "more"
    folder.mkdir()
    (folder / "aof.conf").write_text("appendonly yes")
    (folder / "empty").touch()
    (folder / "link").symlink_to("aof.conf")
    replace(site, LINE, f"{LINE}\ninclude {folder}/{name}")
    time.sleep(3.1)  # doctor trusts only files that are three seconds older than the server.
    assert restarts(site)
    for file in "aof.conf", "link":
        (folder / file).unlink()
    (folder / "link").symlink_to("empty")
    assert "changes appendonly" in faults(site)["WARN saved"]["text"]


def test_no_lock_is_written_into_files_that_the_next_start_reads_without_the_module(site: Site) -> None:
    site.use("appendonly yes", "enable-module-command yes", module=False)
    site.server.call("MODULE", "LOAD", MODULE)
    assert "SKIP grant" in faults(site)
    assert restarts(site)
