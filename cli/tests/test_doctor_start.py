"""`redis-lock doctor` foresees the next start. Each test starts the server again, to see that doctor was right."""

import shutil
from typing import Any

import pytest
from doctor_report import GOOD, faults, report
from doctor_report import tmp_path as tmp_path
from servers import MODULE, eventually
from site_under_test import Site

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
        ("user app on (+lock.acquire ~k)", "needs the module"),
        ("loadmodule 'HERE/a b/libredis_lock.so'", "not executable"),
        (f"{LINE}\ninclude HERE/missing", "No such file"),
        (f"{LINE}\ninclude HERE/1/redis.conf", "includes itself"),
        (f"{LINE}\nredislock.max-ttl 5", "redis.conf:6"),
        (f"{LINE}\nredislock.quarantine on", "redis.conf:6"),
        (f"# {LINE}", "lacks the module"),
        ("redislock.quarantine no", "needs the module"),
        ("user app on +lock.acquire", "needs the module"),
    ],
)
def test_a_start_that_will_fail(site: Site, lines: str, cause: str) -> None:
    site.use().call("LOCK.ACQUIRE", "k", "owner", 60_000)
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
        f"{LINE}\nhz 20",
        f'  LoadModule\t"{MODULE}"\r',
        f"# {LINE}\n{LINE}\ninclude HERE/none*",
        'loadmodule "HERE/\\xc3\\xa4 \\"/libredis_lock.so"',
        "loadmodule './ä \"/libredis_lock.so'\ndir HERE",
    ],
)
def test_an_edit_that_does_no_harm(site: Site, lines: str) -> None:
    (site.folder / 'ä "').mkdir()
    (site.folder / 'ä "/libredis_lock.so').symlink_to(MODULE)
    replace(site, LINE, lines.replace("HERE", str(site.folder)))
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)


@pytest.mark.parametrize("source", ["include", "option", "option without a title"])
def test_config_rewrite_adds_a_second_line(site: Site, source: str) -> None:
    (site.folder / "more.conf").write_text(LINE * (source == "include"))
    title = "set-proc-title " + ("no" if "title" in source else "yes")
    site.use(f"include {site.folder}/*.conf", title, module=False)
    options = ["--loadmodule", MODULE] * (source != "include")
    assert restarts(site, *options)
    assert "can add a second line" in faults(site)["WARN loadmodule"]["text"]
    site.server.call("CONFIG", "REWRITE")
    assert "the next start fails" in faults(site)["FAIL loadmodule"]["text"]
    assert not restarts(site, *options)


def test_an_option_among_others_does_not_pass(site: Site) -> None:
    site.use(module=False)
    assert restarts(site, "--loadmodule", MODULE, "--hz", "20")
    site.server.call("CONFIG", "REWRITE")
    assert verdict(site)["level"] in ("SKIP", "FAIL")


def test_a_file_that_the_server_has_started_with_passes_with_any_options(site: Site) -> None:
    written = (site.server.folder / "redis.conf").stat().st_ctime
    eventually("the file is older than the start", lambda: site.server.client.time()[0] > written + 3)
    assert restarts(site, "--dbfilename", "long" * 50)
    assert verdict(site)["level"] == "PASS"


def test_the_steps_of_the_readme(site: Site) -> None:
    site.use("tcp-keepalive 10", "maxclients 10000", module=False).call("CONFIG", "REWRITE")
    with (site.server.folder / "redis.conf").open("a") as file:
        print(LINE, file=file)
    assert restarts(site)
    assert verdict(site)["level"] == "PASS"
    site.server.call("CONFIG", "REWRITE")
    assert verdict(site)["level"] == "PASS"
    assert restarts(site)


def test_a_module_that_was_loaded_by_a_command(site: Site) -> None:
    site.use("enable-module-command yes", module=False).call("MODULE", "LOAD", MODULE)
    assert "lacks the module" in faults(site)["FAIL loadmodule"]["text"]
    site.server.call("CONFIG", "REWRITE")
    assert verdict(site)["level"] == "PASS"


def test_a_retired_module_may_lose_its_line_but_only_with_its_settings(site: Site) -> None:
    site.use(*GOOD).call("CONFIG", "SET", "redislock.retire", "yes")
    assert list(faults(site)) == ["WARN retire"]
    assert "docs/REMOVE.md" in faults(site)["WARN retire"]["fix"]
    replace(site, LINE, "")
    assert "needs the module" in faults(site)["FAIL loadmodule"]["text"]
    replace(site, "redislock.max-waiters 400", "")
    assert list(faults(site)) == ["WARN retire"]


@pytest.mark.parametrize(
    ("setting", "before", "after"), [("redislock.retire", "yes", "no"), ("appendonly", "no", "yes")]
)
def test_a_setting_that_a_restart_would_undo(site: Site, setting: str, before: str, after: str) -> None:
    site.server.call("CONFIG", "SET", setting, before)
    site.server.call("CONFIG", "REWRITE")
    site.server.call("CONFIG", "SET", setting, after)
    assert f"changes {setting}" in faults(site)["WARN saved"]["text"]
