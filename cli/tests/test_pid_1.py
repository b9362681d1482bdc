"""The kernel sends the first process of a container no signal that it does not handle."""

import os
import re
import shlex
import signal
import socket
from collections.abc import Iterator

import pytest
from containers import AS_PID_1, first_process, require_namespaces
from moving import add_frozen_replica, is_writable, output
from processes import Process
from servers import PATIENCE_S, eventually
from site_under_test import Site, url
from test_failover_faults import expect_former_state
from test_terminal import Terminal, terminal
from watched_group import LEASE_MS, Group

__all__ = ["terminal"]

ENDINGS = [signal.SIGTERM, signal.SIGINT]
COMMANDS = [
    "run k -- true",
    "list",
    "info k",
    "watch",
    "stats",
    "top --json",
    "release k --all",
    "doctor --wait 5m",
    "failover",
    "move-out redis://127.0.0.1:{port}",
]


@pytest.fixture
def silent() -> Iterator[socket.socket]:
    """A server that never replies."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE_S)
        yield listener


def start(site: Site, arguments: str, before: str = "") -> Process:
    require_namespaces()
    return site.start(*AS_PID_1, "sh", "-c", f"{before} exec redis-lock {arguments} 2>&1")


def send(program: Process, number: signal.Signals) -> None:
    os.kill(first_process(program.process.pid), number)


def expect_end(program: Process, number: signal.Signals) -> None:
    send(program, number)
    assert program.wait() == 128 + number


def test_the_list_has_each_command_that_can_wait(site: Site) -> None:
    names = re.findall(r"^  ([a-z][a-z-]*)  ", site.shell("redis-lock --help").stdout, re.MULTILINE)
    assert set(names) - {"completions", "help"} == {it.split()[0] for it in COMMANDS}


@pytest.mark.parametrize("number", ENDINGS)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_signal_ends_the_wait_for_a_password(site: Site, command: str, number: signal.Signals) -> None:
    os.mkfifo(site.folder / "password")
    program = start(site, "--password-file password " + command.format(port=site.server.port))
    with (site.folder / "password").open("w"):
        expect_end(program, number)


@pytest.mark.parametrize("number", ENDINGS)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_signal_ends_the_wait_for_a_server(
    site: Site, silent: socket.socket, command: str, number: signal.Signals
) -> None:
    port = silent.getsockname()[1]
    site.url = f"redis+sentinel://127.0.0.1:{port}/main" if command == "failover" else f"redis://127.0.0.1:{port}"
    program = start(site, command.format(port=site.server.port))
    with silent.accept()[0]:
        expect_end(program, number)


def start_watch(site: Site, before: str = "") -> Process:
    program = start(site, "watch --enable", before)
    eventually("it listens", lambda: site.server.call("PUBSUB", "NUMPAT"))
    return program


@pytest.mark.parametrize("number", [*ENDINGS, signal.SIGHUP, signal.SIGQUIT])
def test_a_signal_ends_watch(site: Site, number: signal.Signals) -> None:
    expect_end(start_watch(site), number)


@pytest.mark.parametrize("number", ENDINGS)
def test_a_process_that_is_not_pid_1_dies_by_the_signal(site: Site, number: signal.Signals) -> None:
    program = site.start("redis-lock", "watch", "--enable")
    eventually("it listens", lambda: site.server.call("PUBSUB", "NUMPAT"))
    program.process.send_signal(number)
    assert program.wait() == -number


def test_an_ignored_signal_stays_ignored(site: Site) -> None:
    program = start_watch(site, before="trap '' HUP;")
    send(program, signal.SIGHUP)
    site.server.call("LOCK.ACQUIRE", "k", "alice", 600_000)
    assert program.read().endswith(" k")
    expect_end(program, signal.SIGTERM)


def test_ctrl_c_ends_watch_on_a_terminal(site: Site, terminal: Terminal) -> None:
    require_namespaces()
    terminal.press(f"{shlex.join(AS_PID_1)} redis-lock watch --enable", "Enter")
    eventually("it listens", lambda: site.server.call("PUBSUB", "NUMPAT"))
    terminal.press("C-c")
    terminal.shows("[130]")


def test_top_restores_the_terminal(site: Site, terminal: Terminal) -> None:
    require_namespaces()
    terminal.press(f"sh -c 'echo $$ >pid; exec {shlex.join(AS_PID_1)} redis-lock top'", "Enter")
    terminal.shows("q quit")
    os.kill(first_process(int((site.folder / "pid").read_text())), signal.SIGTERM)
    terminal.shows("[143]")
    assert terminal.tmux("display", "-p", "#{alternate_on} #{cursor_flag}") == "0 1\n"


def test_failover_undoes_its_changes(site: Site) -> None:
    group = Group(site)
    group.replicas[0].call("CLIENT", "PAUSE", LEASE_MS, "WRITE")
    group.old.call("SET", "other", 1)
    program = start(site, "failover")
    group.await_pause()
    expect_end(program, signal.SIGTERM)
    assert "stopped by SIGTERM" in program.read()
    expect_former_state(group)


@pytest.mark.parametrize("number", ENDINGS)
def test_run_hands_the_signal_to_its_job_and_releases_the_lock(site: Site, number: signal.Signals) -> None:
    job = 'trap "exit 7" TERM INT; echo started; for _ in $(seq 600); do sleep 0.1; done'
    program = start(site, f"run k -- sh -c '{job}'")
    program.read("started")
    send(program, number)
    assert program.wait() == 7
    assert not site.server.call("EXISTS", "k")


def test_move_out_undoes_its_changes(site: Site) -> None:
    new = site.add(module=False)
    add_frozen_replica(site, new)
    program = start(site, f"move-out {url(new)}")
    eventually("the program waits", lambda: new.client.info()["blocked_clients"])
    assert not is_writable(site.server)
    expect_end(program, signal.SIGTERM)
    assert "stopped by SIGTERM" in output(program)
    assert is_writable(site.server)


@pytest.mark.parametrize("is_pid_1", [True, False])
def test_move_out_undoes_its_changes_while_a_sentinel_is_silent(
    site: Site, silent: socket.socket, is_pid_1: bool
) -> None:
    """The thread that asks this sentinel outlives the search for the master."""
    old = site.use("maxmemory 1gb", "maxmemory-policy volatile-lru")
    site.use_sentinel(replicas=0)
    site.url = site.url.replace("/main", f",127.0.0.1:{silent.getsockname()[1]}/main")
    arguments = f"--connect-timeout 1m move-out {url(site.add(module=False))}"
    program = start(site, arguments) if is_pid_1 else site.start("redis-lock", *arguments.split())
    eventually("evictions are off", lambda: old.client.info()["maxmemory_policy"] == "noeviction")
    if is_pid_1:
        expect_end(program, signal.SIGTERM)
    else:
        program.process.terminate()
        assert program.wait() == -signal.SIGTERM
    assert old.client.info()["maxmemory_policy"] == "volatile-lru"
