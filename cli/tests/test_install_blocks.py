"""The blocks of docs/INSTALL.md and docs/UPGRADE.md. After a step that fails, the server runs, and can restart."""

from pathlib import Path

import pytest
from pasting import Terminal, find_block
from sales import SAFEST, restart
from servers import MODULE
from site_under_test import Site

FROM_SOURCE = find_block("docs/INSTALL.md", "make build")
FROM_PACKAGE = find_block("docs/INSTALL.md", "make deb")
FROM_RELEASE = find_block("docs/INSTALL.md", "curl")
ENABLE_AOF = find_block("docs/INSTALL.md", "appendonly")
REPLACE_MODULE = find_block("docs/UPGRADE.md", "install")
BUILD = "target/release/libredis_lock.so"
INSTALLS = {"source": FROM_SOURCE, "package": FROM_PACKAGE}
# In place of the build and the package.
INSTALLERS = f"""
make() {{ step make "$@" && if [ "$1" = install ]; then install '{MODULE}' libredis_lock.so; fi; }}
apt-get() {{ step apt-get "$@" && install '{MODULE}' libredis_lock.so; }}
"""


def without_module(site: Site) -> Terminal:
    server = site.use(*SAFEST, module=False)
    server.call("SET", "data", "kept")
    return Terminal(site, server, INSTALLERS)


@pytest.mark.parametrize("way", INSTALLS)
def test_an_installation_loads_the_module_and_can_be_repeated(site: Site, way: str) -> None:
    terminal = without_module(site)
    for key in "first", "second":
        terminal.paste(INSTALLS[way]).expect_success()
        assert site.server.call("LOCK.ACQUIRE", key, "alice", 1000)
    assert site.server.call("GET", "data") == "kept"


@pytest.mark.parametrize(
    ("way", "step"),
    [
        *(("source", it) for it in ["make build", "make install", "daemon-reload", "tee -a", "systemctl restart"]),
        *(("package", it) for it in ["make deb", "apt-get", "tee -a", "systemctl restart"]),
    ],
)
def test_an_installation_that_fails_takes_no_server_down(site: Site, way: str, step: str) -> None:
    without_module(site).paste(INSTALLS[way], step).expect_stop_at(step)
    restart(site.server)
    assert site.server.call("GET", "data") == "kept"


@pytest.mark.parametrize("way", INSTALLS)
def test_an_installation_creates_no_configuration_file(site: Site, way: str) -> None:
    outcome = without_module(site).paste(INSTALLS[way].replace("redis.conf", "wrong.conf"))
    outcome.expect_stop_at("wrong.conf")
    assert not (site.server.folder / "wrong.conf").exists()


def test_a_download_that_breaks_replaces_no_file(site: Site) -> None:
    site.shell("head -c 1000000 /dev/urandom >program && tar -czf release program")
    program = site.server.folder / "program"
    program.write_text("old")
    curl = """curl() {
      [ "$1" = -fLO ] && file=${2##*/} || file=/dev/stdout
      if step curl "$@"; then cat ../release >$file; else head -c 500000 ../release >$file; false; fi
    }"""
    terminal = Terminal(site, site.server, curl)
    for step in "curl", "tar -x":
        terminal.paste(FROM_RELEASE, step).expect_stop_at(step)
        assert program.read_bytes() == b"old"
    terminal.paste(FROM_RELEASE).expect_success()
    assert program.read_bytes() == (site.folder / "program").read_bytes()


@pytest.mark.parametrize("step", ["CONFIG SET", "INFO", "tee -a"])
def test_an_aof_is_not_saved_after_a_step_that_fails(site: Site, step: str) -> None:
    Terminal(site, site.server).paste(ENABLE_AOF, step).expect_stop_at(step)
    assert "appendonly" not in (site.server.folder / "redis.conf").read_text()


def test_an_aof_that_cannot_be_written_ends_the_wait_and_is_not_saved(site: Site) -> None:
    server = site.use("rdb-key-save-delay 100000000")
    server.call("SET", "data", "kept")
    # The process that writes the AOF dies, as from a lack of memory.
    sleep = """sleep() { kill -KILL $(sed -n 's/.*rewriting started by pid //p' log | tail -n 1); command sleep 1; }"""
    try:
        Terminal(site, server, sleep).paste(ENABLE_AOF).expect_stop_at("INFO")
    finally:
        server.call("CONFIG", "SET", "appendonly", "no")  # This ends a further slow process.
    assert "appendonly" not in (server.folder / "redis.conf").read_text()


def with_new_build(site: Site) -> Terminal:
    """The server runs with an installed module. Its folder is also the clone, whose build has one more byte."""
    terminal = without_module(site)
    terminal.paste(FROM_SOURCE).expect_success()
    build = site.server.folder / BUILD
    build.parent.mkdir(parents=True)
    build.write_bytes(Path(MODULE).read_bytes() + b"\0")
    return terminal


def test_the_module_of_a_running_server_can_be_replaced(site: Site) -> None:
    with_new_build(site).paste(REPLACE_MODULE).expect_success()
    folder = site.server.folder
    assert (folder / "libredis_lock.so").read_bytes() == (folder / BUILD).read_bytes()
    assert site.server.call("LOCK.ACQUIRE", "k", "alice", 1000)
    restart(site.server)


@pytest.mark.parametrize("fault", [f"rm {BUILD}", "ulimit -f 100"], ids=["no build", "full disk"])
def test_a_module_that_cannot_be_replaced_stays_whole(site: Site, fault: str) -> None:
    with_new_build(site).paste(f"{fault}\n{REPLACE_MODULE}").expect_stop_at("install ")
    restart(site.server)
    assert site.server.call("LOCK.ACQUIRE", "k", "alice", 1000)
