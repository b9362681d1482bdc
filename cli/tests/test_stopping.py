"""Which processes `redis-lock run` stops, and what a daemon under it can expect."""

import os
import signal

import pytest
from processes import Process
from servers import eventually
from site_under_test import Site, is_running
from tiers import require

# Each prints its id. `cat` ends at the latest with the tests, when its input closes.
LINGER = "sh -c 'echo $$; exec cat <&3'"
STUBBORN = "sh -c 'trap \"\" TERM; echo $$; exec cat <&3'"
STRAYS = f"exec 3<&0; setsid {LINGER} & setsid {STUBBORN} & timeout 100 {LINGER}; true"


def start(site: Site, options: str, script: str) -> Process:
    return site.start("redis-lock", "run", *options.split(), "k", "--", "sh", "-c", script)


@pytest.mark.parametrize(("event", "status"), [("DEL", 76), ("SIGTERM", -signal.SIGTERM)])
def test_processes_that_left_the_group_are_gone_before_the_program(site: Site, event: str, status: int) -> None:
    job = start(site, "--grace 300ms", f"exec 3<&0; (setsid {STUBBORN} &); {STRAYS}")
    strays = [int(job.read()) for _ in range(4)]
    if event == "DEL":
        site.server.call("DEL", "k")
    else:
        job.process.terminate()
    assert job.wait() == status
    assert not any(map(is_running, strays))


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_the_watcher_ends_processes_that_left_the_group(site: Site, number: int) -> None:
    job = start(site, "-t 2s --grace 200ms", STRAYS)
    strays = [int(job.read()) for _ in range(3)]
    job.process.send_signal(number)
    eventually("they are gone", lambda: not any(map(is_running, strays)))


def test_a_process_that_left_the_group_gets_its_grace(site: Site) -> None:
    stray = "trap 'echo term; read x; exit' TERM; echo up; read x"
    job = start(site, "-t 10m --grace 1m", f'setsid sh -c "{stray}"; true')
    job.read("up")
    site.server.call("DEL", "k")
    job.read("term")
    assert job.process.poll() is None
    job.send("")
    assert job.wait() == 76


def test_a_process_that_cannot_be_stopped_is_named(site: Site) -> None:
    require(os.geteuid() == 0, "only root can start a process of another user")
    job = f"sh -c '\"$@\"; true' - setsid setpriv --reuid 65534 {LINGER}"
    line = f"exec setpriv --bounding-set -kill --inh-caps -kill redis-lock run --grace 0s k -- {job} 2>&1 3<&0"
    program = site.start("sh", "-c", line)
    stray = program.read()
    site.server.call("DEL", "k")
    program.read(f"redis-lock: k: cannot stop the job, whose process {stray} ")
    assert program.wait() == 76


def test_the_processes_of_the_caller_are_spared(site: Site) -> None:
    script = f"exec 3<&0; setsid {LINGER} & exec redis-lock run k -- {LINGER} 2> >(cat)"
    job = site.start("bash", "-c", script)
    ids = [int(job.read()) for _ in range(2)]
    site.server.call("DEL", "k")
    job.read("redis-lock: k: stopped the job")
    assert job.wait() == 76
    assert sum(map(is_running, ids)) == 1


@pytest.mark.parametrize("name", ["USR1", "USR2", "HUP"])
def test_a_daemon_gets_its_signals_and_a_standby_survives_them(site: Site, name: str) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "leader", 60_000)
    script = f"exec 3<&0; trap 'echo signal' {name}; {LINGER} & wait; wait; wait"
    job = start(site, "--reload-on-hup --grace 0s", script)
    eventually("it waits", lambda: site.server.waiters("k"))
    job.process.send_signal(signal.Signals[f"SIG{name}"])
    site.server.call("DEL", "k")
    worker = int(job.read())
    for _ in range(2):
        job.process.send_signal(signal.Signals[f"SIG{name}"])
        job.read("signal")
    assert is_running(worker)
    assert site.server.call("EXISTS", "k")


def test_a_daemon_gets_its_signals_after_its_parent_has_ended(site: Site) -> None:
    job = start(site, "", "exec 3<&0; sh -c 'trap \"echo signal\" USR1; echo $1; read x <&3' - $$ &")
    leader = int(job.read())
    eventually("the parent is reaped", lambda: not os.path.exists(f"/proc/{leader}"))
    job.process.send_signal(signal.SIGUSR1)
    job.read("signal")


@pytest.mark.parametrize(("code", "status"), [(0, 0), (143, -signal.SIGTERM), (3, 3)])
def test_the_status_after_sigterm_is_clean_unless_the_job_fails(site: Site, code: int, status: int) -> None:
    job = start(site, "", f"trap 'exit {code}' TERM; echo up; read x")
    job.read("up")
    job.process.terminate()
    assert job.wait() == status


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_daemon_drains_for_as_long_as_the_lease_is_extended(site: Site, is_lost: bool) -> None:
    job = start(site, "-t 2s --grace 10m", "trap 'trap \"\" TERM; echo draining; read x; exit 0' TERM; echo up; read x")
    job.read("up")
    job.process.terminate()
    job.read("draining")
    if is_lost:
        site.server.call("DEL", "k")
    else:
        assert site.server.call("LOCK.ACQUIRE", "k", "next", 1000, "BLOCK", 2500) is None
        job.send("")
    assert job.wait() == (76 if is_lost else 0)
