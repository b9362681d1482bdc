"""top on a terminal with 80 columns."""

import os
import signal

import pytest
from crashes import lease_file
from servers import eventually
from site_under_test import Site, is_running
from test_terminal import Terminal, terminal

__all__ = ["terminal"]


def start_top(site: Site, terminal: Terminal) -> int:
    """Returns the id of the process."""
    terminal.tmux("resize-window", "-x", "80", "-y", "24")
    script = "stty -g >before; sh -c 'echo $$ >pid; exec redis-lock top'; echo $? >status; stty -g >after; echo ended"
    (site.folder / "script").write_text(script)
    terminal.press("sh script", "Enter")
    terminal.shows("q quit")
    return int((site.folder / "pid").read_text())


def test_top_shows_long_keys_whole(site: Site, terminal: Terminal) -> None:
    keys = [f"deploy:{'shop:' * 6}{name}:{'鍵' * 15}" for name in ("preview", "production")]
    for key in keys:
        site.server.call("LOCK.ACQUIRE", key, "owner", 600_000)
    start_top(site, terminal)
    header, *rows = terminal.screen().splitlines()[2:-1]
    assert "LONGEST WAIT" in header
    assert "".join(row.split()[0] for row in rows if row) == "".join(keys)


def test_top_marks_an_owner_that_it_cuts(site: Site, terminal: Terminal) -> None:
    site.server.call("LOCK.ACQUIRE", "long", "web-3:4711:checkout:" + "7c1e" * 9, 600_000)
    site.server.call("LOCK.ACQUIRE", "short", "alice", 600_000)
    start_top(site, terminal)
    long, short = terminal.screen().splitlines()[3:5]
    assert (len(long), long[-1], short.split()[-1]) == (80, "…", "alice")


def test_top_shows_a_quarantine_while_it_lasts(site: Site, terminal: Terminal) -> None:
    site.server.kill()
    lease_file(site.server).unlink(missing_ok=True)
    assert site.server.start("--redislock.quarantine", "yes")
    [state] = site.json("top")[0]["servers"]
    assert state["quarantine-cause"] == "start"
    assert state["quarantine-left-ms"] > 0
    start_top(site, terminal)
    terminal.shows(f"127.0.0.1:{site.server.port}: quarantine (start), no grants for up to")
    site.server.call("CONFIG", "SET", "redislock.quarantine", "no")
    eventually("the line is gone", lambda: "quarantine" not in terminal.screen())


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGHUP, signal.SIGINT])
def test_top_restores_the_terminal_after_a_signal(site: Site, terminal: Terminal, ending: int) -> None:
    os.kill(start_top(site, terminal), ending)
    terminal.shows("ended")
    assert terminal.tmux("display", "-p", "#{alternate_on} #{cursor_flag}") == "0 1\n"
    before, after, status = ((site.folder / name).read_text() for name in ("before", "after", "status"))
    assert (after, int(status)) == (before, 128 + ending)


def test_top_ends_with_its_terminal(site: Site, terminal: Terminal) -> None:
    pid = start_top(site, terminal)
    terminal.tmux("respawn-pane", "-k", "cat")
    try:
        eventually("top has ended", lambda: not is_running(pid))
    finally:
        if is_running(pid):
            os.kill(pid, signal.SIGKILL)
