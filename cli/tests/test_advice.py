"""The advice of doctor and of the pages, followed literally. The next start loses nothing."""

import re
import shutil

import pytest
from doctor_report import NO_TITLE, faults
from pasting import Terminal
from servers import MODULE, ROOT, eventually
from site_under_test import Site
from test_doctor_start import LINE, replace
from test_install_blocks import ENABLE_AOF
from test_remove import RETIRE, type_in


class Fragile:
    """A server with data and a lock. After CONFIG REWRITE, it would not start. Its file lacks the last newline."""

    def __init__(self, site: Site, setup: str) -> None:
        included = site.folder / "more.conf"
        included.write_text({"option": "", "include": LINE, "user": "user app on nopass +get"}[setup])
        self.options = ["--loadmodule", MODULE] * (setup == "option")
        self.server = site.use(NO_TITLE, f"include {included}", module=setup == "user")
        self.file = self.server.folder / "redis.conf"
        self.file.write_text(self.file.read_text().rstrip())
        self.restart()
        self.server.call("SET", "data", "kept")
        self.token = self.server.call("LOCK.ACQUIRE", "k", "alice", 600_000)

    def restart(self) -> None:
        self.server.kill()
        assert self.server.start(*self.options), (self.server.folder / "log").read_text()

    def save(self, advice: str, line: str) -> None:
        if "CONFIG REWRITE" in advice:
            self.server.call("CONFIG", "REWRITE")
        else:
            assert "redis.conf" in advice
            self.file.write_text(f"{self.file.read_text()}\n{line}\n")

    def expect_no_loss(self) -> None:
        self.restart()
        assert self.server.call("GET", "data") == "kept"
        assert self.server.call("LOCK.FENCE", "k", self.token) == 1


@pytest.fixture(params=["option", "include", "user"])
def fragile(site: Site, request: pytest.FixtureRequest) -> Fragile:
    return Fragile(site, request.param)


def test_the_fixes_of_doctor_for_the_aof(site: Site, fragile: Fragile) -> None:
    fragile.server.call("CONFIG", "SET", "appendonly", "yes")
    advice = faults(site)["WARN saved"]["fix"]
    fragile.server.await_aof()
    fragile.save(advice, "appendonly yes")
    assert "WARN saved" not in faults(site)
    fragile.expect_no_loss()
    assert "when the AOF is complete" in advice


def test_the_fix_of_doctor_awaits_an_aof_that_a_snapshot_delays(site: Site) -> None:
    server = site.use(NO_TITLE, "rdb-key-save-delay 500000")
    server.call("SET", "data", "kept")
    replace(site, LINE, f"{LINE}\nappendonly yes")
    command, condition = faults(site)["FAIL saved"]["fix"].split(", and wait until ")
    server.call("BGSAVE")
    server.call(*command.split())
    fields = re.findall(r"aof_\w+", condition)
    eventually(condition, lambda: not any(map(server.client.info().get, fields)))
    server.kill()
    assert server.start()
    assert server.call("GET", "data") == "kept"


def test_the_lines_of_doctor_for_changed_settings(site: Site) -> None:
    old_lines = [f"replicaof 127.0.0.1 {site.add().port}", "save 60 1", "timeout 9"]
    server = site.use(NO_TITLE, *old_lines)
    server.call("REPLICAOF", "NO", "ONE")
    server.call("CONFIG", "SET", "save", "", "timeout", 0, "masterauth", "secret")
    lines = faults(site)["WARN saved"]["fix"].split(": ")[1].split("; ")
    assert lines == ["masterauth PASSWORD", "replicaof no one", "save ''", "timeout 0"]
    replace(site, "\n".join(old_lines), "\n".join(lines).replace("PASSWORD", "secret"))
    assert "WARN saved" not in faults(site)
    server.kill()
    assert server.start()
    assert server.client.info()["role"] == "master"


def test_the_commands_that_enable_the_aof(site: Site, fragile: Fragile) -> None:
    type_in(site, fragile.server, ENABLE_AOF)
    fragile.expect_no_loss()


def test_the_commands_that_retire_the_module(site: Site, fragile: Fragile) -> None:
    type_in(site, fragile.server, RETIRE)
    fragile.restart()
    assert fragile.server.client.config_get("redislock.retire") == {"redislock.retire": "yes"}


@pytest.mark.parametrize("block", [ENABLE_AOF, RETIRE], ids=["aof", "retire"])
def test_a_setting_that_the_server_refuses_is_not_saved(site: Site, block: str) -> None:
    server = site.use("user default on nopass ~* +@all -config")
    before = (server.folder / "redis.conf").read_text()
    Terminal(site, server).paste(block).expect_stop_at("CONFIG SET")
    assert (server.folder / "redis.conf").read_text() == before


def test_doctor_asks_for_no_second_line_while_the_module_awaits_the_restart(site: Site) -> None:
    site.use(NO_TITLE, module=False)
    replace(site, NO_TITLE, f"{NO_TITLE}\n{LINE}")
    assert faults(site)["FAIL module"]["fix"] == "install it by the steps of docs/INSTALL.md"


def test_the_line_of_doctor_for_a_path_with_a_space(site: Site) -> None:
    module = shutil.copy(MODULE, site.folder / "a b.so")
    server = site.use(NO_TITLE, "enable-module-command yes", module=False)
    server.call("MODULE", "LOAD", str(module))
    line = faults(site)["FAIL loadmodule"]["fix"].split(": ")[1]
    replace(site, NO_TITLE, line)
    server.kill()
    assert server.start()


@pytest.mark.parametrize("clean_up", [["DEL", "k"], ["PEXPIRE", "k", 1]])
def test_an_old_lock_that_cleans_up_becomes_a_second_holder(site: Site, clean_up: list[object]) -> None:
    server = site.server
    server.call("LOCK.ACQUIRE", "k", "new", 600_000)
    assert not server.call("SET", "k", "old", "NX")
    assert f"A new lock has a `TTL` of {server.call('TTL', 'k')}." in (ROOT / "docs/MOVING.md").read_text()
    server.call(*clean_up)
    eventually("the old program gets the lock", lambda: server.call("SET", "k", "old", "NX"))
