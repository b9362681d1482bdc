"""Restores a backup by the block of docs/OPERATIONS.md. A step that fails loses no data."""

import os
import shutil
from pathlib import Path

import pytest
from pasting import Terminal, find_block
from sales import LEASE_MS, SAFEST, restart
from site_under_test import Site
from test_install_blocks import ENABLE_AOF

RESTORE = find_block("docs/OPERATIONS.md", "/var/lib/redis")


@pytest.fixture(autouse=True)
def checker_of_the_servers_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A server that is started by this name checks files. A script that wraps a server drops the name."""
    program = shutil.which(os.environ.get("REDIS_SERVER", "redis-server"))
    assert program
    if Path(program).read_bytes().startswith(b"#!"):
        monkeypatch.delenv("REDIS_SERVER")
    else:
        (tmp_path / "redis-check-rdb").symlink_to(Path(program).resolve())


class BackedUp(Terminal):
    """The key `data` has changed since the backup, which has Alice's lock. Only the AOF has the change."""

    def __init__(self, site: Site, *settings: str) -> None:
        server = site.use(*SAFEST, "redislock.quarantine yes", "redislock.max-ttl-ms 1", *settings)
        super().__init__(site, server)
        server.call("CONFIG", "SET", "redislock.quarantine", "no", "redislock.max-ttl-ms", LEASE_MS)
        self.token = server.call("LOCK.ACQUIRE", "k", "alice", LEASE_MS)
        server.call("SET", "data", "backed up")
        server.call("SAVE")
        self.backup = (server.folder / "dump.rdb").rename(site.folder / "dump.rdb")
        server.call("SET", "data", "later")

    def data_after_a_crash(self) -> str:
        self.server.kill()
        assert self.server.start(*self.options)
        return str(self.server.call("GET", "data"))

    def expect_no_change(self) -> None:
        assert self.server.process.poll() is None
        assert self.data_after_a_crash() == "later"


@pytest.mark.parametrize("has_include", [False, True])
def test_the_backup_and_later_writes_survive_restarts(site: Site, has_include: bool) -> None:
    included = site.folder / "more.conf"
    included.write_text("appendonly yes\n" * has_include)
    terminal = BackedUp(site, f"include {included}")
    server = terminal.server
    assert terminal.paste(RESTORE).expect_success().endswith("aof_enabled:0\n")
    assert terminal.data_after_a_crash() == "backed up"
    terminal.paste(ENABLE_AOF).expect_success()
    server.call("SET", "first", 1)
    assert terminal.data_after_a_crash() == "backed up"
    server.call("CONFIG", "REWRITE")
    restart(server)
    server.call("SET", "second", 2)
    assert terminal.data_after_a_crash() == "backed up"
    assert server.call("MGET", "first", "second") == ["1", "2"]
    assert server.call("LOCK.FENCE", "k", terminal.token) == 1


@pytest.mark.parametrize(
    "step", ["redis-check-rdb", "cp ", "chown ", "systemctl stop", "rm -f", "mv --backup", "tee -a"]
)
def test_a_step_that_fails_before_the_start_leaves_the_newest_data(site: Site, step: str) -> None:
    terminal = BackedUp(site)
    terminal.paste(RESTORE, step).expect_stop_at(step)
    assert terminal.data_after_a_crash() == "later"


def test_a_start_that_fails_leaves_the_old_aof_and_no_sign_of_a_clean_stop(site: Site) -> None:
    terminal = BackedUp(site)
    restart(terminal.server)
    terminal.paste(RESTORE, "systemctl start").expect_stop_at("systemctl start")
    assert not (terminal.server.folder / "redislock.complete").exists()
    terminal.options = ["--appendonly", "yes"]
    assert terminal.data_after_a_crash() == "later"


def test_a_server_without_an_aof_keeps_its_old_snapshot(site: Site) -> None:
    terminal = BackedUp(site, "appendonly no", "save 3600 1")
    for _ in range(2):
        terminal.paste(RESTORE).expect_success()
    assert terminal.data_after_a_crash() == "backed up"
    terminal.options = ["--dbfilename", "dump.rdb.~1~"]
    assert terminal.data_after_a_crash() == "later"


@pytest.mark.parametrize("setting", ["dir", "dbfilename"])
def test_a_server_with_other_names_is_not_stopped(site: Site, setting: str) -> None:
    terminal = BackedUp(site, "enable-protected-configs yes")
    name = str(site.folder) if setting == "dir" else "other.rdb"
    terminal.server.call("CONFIG", "SET", setting, name)
    outcome = terminal.paste(RESTORE)
    outcome.expect_stop_at("CONFIG GET")
    assert outcome.output == f"{name}\n"
    terminal.expect_no_change()


def test_a_server_without_config_gets_its_backup(site: Site) -> None:
    terminal = BackedUp(site)
    terminal.options = ["--rename-command", "CONFIG", "secret"]
    assert terminal.serve("restart", "redis-server") == 0
    terminal.paste(RESTORE).expect_success()
    assert terminal.data_after_a_crash() == "backed up"


def test_a_stopped_server_with_a_broken_manifest_starts_without_its_old_aof(site: Site) -> None:
    terminal = BackedUp(site)
    server = terminal.server
    server.stop()
    aof = server.folder / "appendonlydir"
    (aof / "appendonly.aof.manifest").write_text("broken\n")
    terminal.paste(RESTORE).expect_stop_at("systemctl start")
    assert "AOF manifest" in (server.folder / "log").read_text()
    aof.rename(server.folder / "broken")
    assert terminal.data_after_a_crash() == "backed up"


@pytest.mark.parametrize("fault", ["missing", "empty", "text", "cut", "changed"])
def test_a_bad_backup_stops_no_server(site: Site, fault: str) -> None:
    terminal = BackedUp(site)
    good = terminal.backup.read_bytes()
    terminal.backup.unlink()
    contents = {"empty": b"", "text": b"Not found\n", "cut": good[:-20], "changed": good.replace(b"backed", b"broken")}
    if fault in contents:
        terminal.backup.write_bytes(contents[fault])
    terminal.paste(RESTORE).expect_stop_at("redis-check-rdb")
    terminal.expect_no_change()


def test_an_unknown_service_changes_nothing(site: Site) -> None:
    terminal = BackedUp(site)
    terminal.paste(RESTORE.replace("redis-server", "redis")).expect_stop_at("systemctl stop")
    terminal.expect_no_change()


def test_another_service_that_stops_changes_nothing(site: Site) -> None:
    terminal = BackedUp(site)
    terminal.setup.append("systemctl() { :; }")
    outcome = terminal.paste(RESTORE)
    outcome.expect_stop_at("PING")
    assert outcome.output.endswith("PONG\n")
    terminal.expect_no_change()


def test_an_option_that_enables_the_aof_fails_the_restore(site: Site) -> None:
    terminal = BackedUp(site)
    terminal.options = ["--appendonly", "yes"]
    outcome = terminal.paste(RESTORE)
    outcome.expect_stop_at("INFO")
    assert outcome.output.endswith("appendonly no\n")
    terminal.expect_no_change()
