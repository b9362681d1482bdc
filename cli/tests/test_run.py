"""`redis-lock run` while nothing fails. Where flock has the case, it must behave in the same way."""

import re

import pytest
from servers import ROOT, eventually
from site_under_test import Site

both = pytest.mark.parametrize("locked", ["redis-lock run k --", "flock k"])


@both
def test_each_exit_code_is_passed_on(site: Site, locked: str) -> None:
    done = site.shell(f'for code in {{0..255}}; do {locked} sh -c "exit $code"; echo $?; done')
    assert done.stdout.split() == [str(code) for code in range(256)]
    for number in 9, 15, 40:
        site.shell(f"{locked} sh -c 'kill -{number} $$'", 128 + number)
    assert site.server.call("DBSIZE") == 0


@both
def test_the_job_gets_stdin_and_its_arguments(site: Site, locked: str) -> None:
    assert site.shell(f"echo pipe | {locked} cat").stdout == "pipe\n"
    assert site.shell(f"echo file >input; {locked} cat <input").stdout == "file\n"
    assert site.shell(f"{locked} sh -c 'cat; echo closed' <&-").stdout == "closed\n"
    assert site.shell(f"{locked} printf '[%s]' -n --json -- '$x y' ''").stdout == "[-n][--json][--][$x y][]"


@both
def test_jobs_take_turns(site: Site, locked: str) -> None:
    add = "sh -c 'n=$(cat count); sleep 0.01; echo $((n + 1)) >count'"
    assert site.shell(f"echo 0 >count; for _ in {{1..20}}; do {locked} {add} & done; wait; cat count").stdout == "20\n"


def test_the_job_inherits_no_files_and_no_signal_settings(site: Site) -> None:
    for look in "ls /proc/self/fd", "grep SigBlk /proc/self/status":
        assert site.shell(f"redis-lock run k -- {look}").stdout == site.shell(look).stdout
    assert site.shell("nohup redis-lock run k -- sh -c 'kill -HUP $PPID $$; echo alive'").stdout == "alive\n"


def test_the_job_knows_its_lock(site: Site) -> None:
    script = "echo $LOCK_KEY $LOCK_OWNER $LOCK_TOKEN; read x"
    job = site.start("redis-lock", "run", "a", "b", "--owner", "nightly", "-t", "10m", "--", "sh", "-c", script)
    owner, token = job.read("a ").split()
    [hold] = site.server.call("LOCK.INFO", "b")["held-by"]
    assert (hold["owner"], hold["token"]) == (owner, int(token))
    assert ":nightly:" in owner
    assert 500_000 < hold["ttl-ms"] <= 600_000


def test_a_job_can_outlast_its_lease(site: Site) -> None:
    site.shell("redis-lock run -t 3s k -- sleep 4")


def test_a_held_lock_has_its_own_exit_code(site: Site) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "other", 60_000)
    assert site.shell("redis-lock run -n k -- touch ran", 75).stderr == "redis-lock: k: others hold the lock\n"
    site.shell("redis-lock run -w 200ms -E 9 k -- touch ran", 9)
    assert site.shell("redis-lock run -n -E 0 k -- touch ran").stderr == ""
    assert site.shell("redis-lock run --json -n k -- touch ran", 75).stderr == '{"error":"k: others hold the lock"}\n'
    assert not (site.folder / "ran").exists()


def test_a_wait_of_two_hours_has_a_position_in_the_queue(site: Site) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "other", 60_000)
    job = site.start("redis-lock", "run", "-w", "2h", "k", "--", "echo", "ran")
    eventually("it waits", lambda: site.server.waiters("k"))
    site.server.call("LOCK.RELEASE", "k", "other")
    job.read("ran")


def test_shared_and_limited_locks_have_several_holders(site: Site) -> None:
    shared, limited = "redis-lock run -n --shared k -- ", "redis-lock run -n --limit 2 k -- "
    site.shell(shared * 3 + "true")
    site.shell(shared + "redis-lock run -n k -- true", 75)
    site.shell(limited * 2 + "true")
    site.shell(limited * 3 + "true", 75)


def test_at_least_runs_a_short_job_once(site: Site) -> None:
    assert site.shell("redis-lock run -n -E 0 --at-least 5m k -- echo ran;" * 3).stdout == "ran\n"
    refused = site.shell("redis-lock run --at-least 2days long -- echo ran", 69)
    assert refused.stdout == ""
    assert "max-ttl-ms" in refused.stderr


def test_the_lock_is_held_until_the_group_is_empty(site: Site) -> None:
    script = "exec 3<&0; (while kill -0 $$ 2>&-; do sleep 0.01; done; sleep 0.2; echo alone; read x <&3) & exit 7"
    job = site.start("redis-lock", "run", "k", "--", "sh", "-c", script)
    job.read("alone")
    assert site.server.call("EXISTS", "k")
    job.send("")
    assert job.wait() == 7
    assert not site.server.call("EXISTS", "k")


def test_a_process_that_leaves_the_group_is_not_waited_for(site: Site) -> None:
    job = site.start("redis-lock", "run", "k", "--", "setsid", "sh", "-c", "read x; echo $x")
    assert job.wait() == 0
    job.send("alive")
    job.read("alive")


@pytest.mark.parametrize(
    ("arguments", "status", "cause"),
    [
        ("k true", 64, "<COMMAND>"),
        ("-- true", 64, "<KEY>"),
        ("'' -- true", 64, "<KEY>"),
        ("-t 30 k -- true", 64, "time unit needed"),
        ("-t 30ms k -- true", 64, "--ttl"),
        ("-n -w 1s k -- true", 64, "--no-wait"),
        ("--limit 0 k -- true", 64, "--limit"),
        ("{1..65} -- true", 64, "64 keys"),
        ("k -- no-such-program", 127, "no-such-program"),
        ("--json k -- no-such-program", 127, '{"error":'),
        ("k -- /", 126, "cannot run /"),
    ],
)
def test_bad_input_is_named(site: Site, arguments: str, status: int, cause: str) -> None:
    assert cause in site.shell(f"redis-lock run {arguments}", status).stderr
    assert site.server.call("DBSIZE") == 0


def test_the_lines_of_the_manual_run(site: Site) -> None:
    lines = re.findall(r"(redis-lock run .* --) /\S+", (ROOT / "docs/CLI.md").read_text())
    assert len(lines) >= 3
    for line in lines:
        assert site.shell(f"{line} echo ran").stdout == "ran\n"
        site.server.call("FLUSHALL")


def test_a_wait_survives_a_restart(site: Site) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "other", 600_000)
    job = site.start("redis-lock", "run", "k", "--", "echo", "ran")
    eventually("it waits", lambda: site.server.waiters("k"))
    site.server.kill()
    assert site.server.start()
    eventually("it waits again", lambda: site.server.waiters("k"))
    site.server.call("LOCK.RELEASE", "k", "other")
    job.read("ran")
