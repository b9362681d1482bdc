"""`redis-lock doctor` finds the settings with which a server loses its data files, or a part of them."""

from itertools import chain

import pytest
from doctor_report import CONFIRMED, GOOD, faults, mend, report, use_confirmed
from sales import LEASE_MS, is_free, restart
from servers import Server, eventually
from site_under_test import Site, choose_server
from test_doctor_start import LINE, replace, restarts

NO_FSYNC = "no-appendfsync-on-rewrite yes"
NAMES = ["appenddirname", "appendfilename", "dbfilename"]


def saved(site: Site) -> str:
    return str(next(it["level"] for it in report(site) if it["check"] == "saved"))


def let_the_file_age(server: Server) -> None:
    """doctor trusts only files that are three seconds older than the server."""
    written = (server.folder / "redis.conf").stat().st_ctime
    eventually("the file is older than the start", lambda: server.client.time()[0] > written + 3)


@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_no_fsync_during_a_rewrite(site: Site, policy: str) -> None:
    site.use(*GOOD, f"appendfsync {policy}", NO_FSYNC)
    mend(site, "WARN appendfsync")


def test_no_fsync_during_a_rewrite_hides_no_other_warning(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    choose_server(monkeypatch, "redis-8.8")
    site.use(*GOOD, "appendfsync no", "io-threads 2", NO_FSYNC)
    assert faults(site)["WARN appendfsync"]["fix"] == "CONFIG SET appendfsync everysec"
    site.server.call("CONFIG", "SET", "appendfsync", "always")
    assert "io-threads 1" in faults(site)["WARN appendfsync"]["fix"]


def show_preload_file(site: Site, file: str) -> None:
    """Adds the setting to the reply of CONFIG GET. Only Redis 8.10 and newer have it."""
    settings = site.server.client.config_get("*") | {"preload-file": file}
    site.server.call("HSET", "settings", *chain.from_iterable(settings.items()))
    proxy = site.add_proxy(lambda words: [b"HGETALL", b"settings"] if words == [b"CONFIG", b"GET", b"*"] else words)
    site.url = f"redis://127.0.0.1:{proxy.port}"


def test_a_server_that_has_started_with_preload_file(site: Site) -> None:
    site.use(*GOOD)
    replace(site, LINE, f"{LINE}\npreload-file rdb:/backup/dump.rdb")
    show_preload_file(site, "rdb:/backup/dump.rdb")
    found = faults(site)
    assert list(found) == ["WARN saved"]
    assert found["WARN saved"]["fix"].startswith("remove preload-file")
    show_preload_file(site, "")
    assert "a restart changes preload-file" in faults(site)["WARN saved"]["text"]
    replace(site, "preload-file rdb:/backup/dump.rdb", "")
    assert faults(site) == {}


def test_preload_file_hides_no_failure(site: Site) -> None:
    replace(site, LINE, f"{LINE}\nappendonly yes")
    show_preload_file(site, "rdb:/backup/dump.rdb")
    found = faults(site)["FAIL saved"]
    assert "loses the keys" in found["text"]
    assert "each start loads that backup" in found["text"]
    assert found["fix"].startswith("CONFIG SET appendonly yes")
    assert "remove preload-file" in found["fix"]


@pytest.mark.parametrize("is_cured", [True, False])
@pytest.mark.parametrize("name", NAMES)
def test_another_name_of_a_data_file_costs_holders_their_locks(site: Site, name: str, is_cured: bool) -> None:
    """The two names differ only in their case."""
    files = ["appendonly no", "save 3600 1", "stop-writes-on-bgsave-error no"] if name == "dbfilename" else []
    server = site.use(*GOOD, *files, f"{name} Data")
    token = server.call("LOCK.ACQUIRE", "k", "alice", LEASE_MS)
    assert saved(site) == "PASS"
    replace(site, f"{name} Data", f"{name} data")
    found = faults(site)["WARN saved"]
    assert f"a restart changes {name}," in found["text"]
    if is_cured:
        replace(site, f"{name} data", found["fix"].split(": ")[1])
        assert saved(site) == "PASS"
    restart(server)
    assert server.call("LOCK.FENCE", "k", token) == is_cured
    assert not is_free(server, "k")


def test_a_directory_that_differs_only_in_its_case(site: Site) -> None:
    for name in "data", "Data":
        (site.folder / name).mkdir()
    site.use(*GOOD, f"dir {site.folder}/data")
    replace(site, f"{site.folder}/data", f"{site.folder}/Data")
    assert "a restart changes dir," in faults(site)["WARN saved"]["text"]


def test_a_name_that_only_config_set_has_changed(site: Site) -> None:
    let_the_file_age(site.use(*GOOD, "enable-protected-configs local"))
    assert restarts(site, "--dbfilename", "first.rdb")
    site.server.call("CONFIG", "SET", "dbfilename", "second.rdb")
    assert "a restart changes dbfilename," in faults(site)["WARN saved"]["text"]


@pytest.mark.parametrize(
    "lines",
    [
        'dbfilename dump.rdb\nappendfilename "appendonly.aof"\nappenddirname "appendonlydir"',
        "DBFILENAME 'My Dump.rdb'\nappendfilename first\nappendfilename \"\\xc3\\x84.aof\"\nappenddirname 'A b'",
    ],
    ids=["as in Debian", "quoted"],
)
def test_spellings_of_the_names_are_no_change(site: Site, lines: str) -> None:
    site.use(*GOOD, lines)
    for command in "CONFIG SET hz 20", "CONFIG REWRITE":
        site.server.call(*command.split())
        assert faults(site) == {}


@pytest.mark.parametrize("shows_options", [True, False])
def test_names_on_the_command_line_are_no_change(site: Site, shows_options: bool) -> None:
    """If a title hides the options, only an unchanged file shows that they have set the names."""
    server = site.use(*GOOD, "dbfilename dump.rdb", f"set-proc-title {'no' if shows_options else 'yes'}")
    if not shows_options:
        let_the_file_age(server)
    assert restarts(site, *(word for name in NAMES for word in (f"--{name}", f"other-{name}")))
    server.call("CONFIG", "SET", "hz", 20)
    if shows_options:
        replace(site, LINE, f"{LINE}\nhz 20")
    assert saved(site) == "PASS"


def test_a_changed_name_hides_no_missing_line(site: Site) -> None:
    use_confirmed(site)
    [line] = [it for it in CONFIRMED if "confirm-grants" in it]
    replace(site, line, "dbfilename other.rdb")
    text = faults(site)["WARN saved"]["text"]
    assert "a restart changes dbfilename," in text
    assert "stays on only with this dir" in text
