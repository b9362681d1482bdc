"""The program on a terminal."""

import subprocess
from collections.abc import Iterator

import pytest
from servers import eventually
from site_under_test import Site


class Terminal:
    """An interactive shell in tmux."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.tmux("new-session", "-d", "-x", "120", "-y", "30", "env", "PS1=[$?] ", "HISTFILE=", "bash", "--norc")
        self.shows("[0]")

    def tmux(self, *words: str) -> str:
        command = ["tmux", "-u", "-f", "/dev/null", "-S", "tmux", *words]
        return subprocess.check_output(command, cwd=self.site.folder, env=self.site.env, encoding="utf-8")

    def press(self, *keys: str) -> None:
        self.tmux("send-keys", *keys)

    def screen(self) -> str:
        return self.tmux("capture-pane", "-p")

    def shows(self, text: str) -> None:
        eventually(f"the screen shows {text}", lambda: text in self.screen())


@pytest.fixture
def terminal(site: Site) -> Iterator[Terminal]:
    terminal = Terminal(site)
    yield terminal
    print(terminal.screen())
    terminal.tmux("kill-server")


@pytest.mark.parametrize("locked", ["redis-lock run k --", "true | redis-lock run k --", "flock k"])
def test_the_job_reads_from_the_terminal_and_ctrl_c_ends_it(site: Site, terminal: Terminal, locked: str) -> None:
    terminal.press(f"{locked} sh -c 'echo $((6 * 7)); read x </dev/tty; echo got $x; read x </dev/tty'", "Enter")
    terminal.shows("42")
    terminal.press("hello", "Enter")
    terminal.shows("got hello")
    terminal.press("C-c")
    terminal.shows("[130]")
    assert not site.server.call("EXISTS", "k")


@pytest.mark.parametrize("locked", ["redis-lock run k --", "flock k"])
def test_ctrl_c_also_stops_the_calling_script(site: Site, terminal: Terminal, locked: str) -> None:
    terminal.press(f"""bash -c '{locked} sh -c "echo $((6 * 7)); read x"; touch next'""", "Enter")
    terminal.shows("42")
    terminal.press("C-c")
    terminal.shows("[130]")
    assert not (site.folder / "next").exists()


def test_a_script_gets_the_terminal_back(terminal: Terminal) -> None:
    terminal.press("sh -c 'redis-lock run k -- true; echo $((6 * 7)); read x; echo got $x'", "Enter")
    terminal.shows("42")
    terminal.press("hello", "Enter")
    terminal.shows("got hello")


def test_a_wait_shows_progress_and_ctrl_z_does_not_hang(site: Site, terminal: Terminal) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "other", 60_000)
    terminal.press("redis-lock run k -- sh -c 'sleep 100 & echo $((6 * 7)); read x'", "Enter")
    terminal.shows("waiting for the lock")
    site.server.call("DEL", "k")
    terminal.shows("42")
    assert "waiting" not in terminal.screen()
    terminal.press("C-z")
    terminal.shows("cannot be suspended")
    terminal.press("C-c")
    terminal.shows("[130]")


def test_ctrl_z_in_a_pipeline_stops_nothing(terminal: Terminal) -> None:
    job = "sh -c 'echo $((6 * 7)); cat gate'"
    terminal.press(f"mkfifo gate; redis-lock run k -- {job} | tee log; echo status ${{PIPESTATUS[@]}}", "Enter")
    terminal.shows("42")
    terminal.press("C-z")
    terminal.shows("cannot be suspended")
    terminal.site.shell("echo finished >gate")
    terminal.shows("finished\nstatus 0 0")


def test_a_job_and_a_pager_take_turns_on_the_terminal(terminal: Terminal) -> None:
    job = "sh -c 'echo $((6 * 7)) >&2; read x; echo $x; cat gate'"
    pager = "sh -c 'read x; echo got $x; read x </dev/tty; echo got $x >gate; cat'"
    terminal.press(f"mkfifo gate; redis-lock run k -- {job} | {pager}; echo status ${{PIPESTATUS[@]}}", "Enter")
    terminal.shows("42")
    terminal.press("one", "Enter")
    terminal.shows("got one")
    terminal.press("two", "Enter")
    terminal.shows("got two\nstatus 0 0")


def test_top_sorts_filters_and_opens(site: Site, terminal: Terminal) -> None:
    for key, owners in ("slow", "ab"), ("crowded", "cde"):
        for owner in owners:
            site.server.call("LOCK.ACQUIRE", key, f"owner-{owner}", 600_000, "QUEUE", 600_000)
        site.server.call("BLPOP", "pause", 0.02)

    def expect(*keys: str) -> None:
        eventually(str(keys), lambda: tuple(it.split()[0] for it in terminal.screen().splitlines()[3:-1] if it) == keys)

    terminal.press("redis-lock top", "Enter")
    terminal.shows("locks 2   waiters 3   grants per second 0")
    expect("slow", "crowded")
    terminal.press("s")
    expect("crowded", "slow")
    terminal.press("/", "low", "Enter")
    expect("slow")
    terminal.press("Enter")
    terminal.shows("owner-b")
    site.server.kill()
    terminal.shows("refused")
    terminal.press("q")
    terminal.shows("redis-lock top\n[0]")
