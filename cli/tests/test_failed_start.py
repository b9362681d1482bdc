"""A job that cannot start keeps no lock, and the message names the cause."""

import pytest
from site_under_test import Site, url

CRON = "redis-lock run -n -E 0 --at-least 1m"


def write_job(site: Site, text: str, name: str = "job") -> None:
    (site.folder / name).write_text(text)
    (site.folder / name).chmod(0o755)


@pytest.mark.parametrize(
    ("line", "status", "cause"),
    [
        ("#!/bin/sh\r", 127, "its first line ends with CRLF"),
        ("#!/usr/bin/env sh\r", 127, "its first line ends with CRLF"),
        ("#! /missing -e", 127, "its interpreter /missing: No such file"),
        ("#!/usr/bin/env missing", 127, "its interpreter missing: No such file"),
        ("#!/etc/passwd", 126, "its interpreter /etc/passwd: Permission denied"),
    ],
)
def test_a_bad_first_line(site: Site, line: str, status: int, cause: str) -> None:
    write_job(site, f"{line}\necho ran\n")
    assert cause in site.shell(f"{CRON} k -- job", status).stderr
    assert "cmdstat_lock.acquire" not in {name.lower() for name in site.server.client.info("commandstats")}
    if "env" not in line:
        assert cause in site.shell("redis-lock run k -- job", status).stderr


@pytest.mark.parametrize("line", ["#!/usr/bin/env sh", "#!/usr/bin/env -S sh -e", "#! /bin/sh -e", "#!", ""])
def test_a_job_that_has_run_keeps_the_lock_whatever_its_exit_code(site: Site, line: str) -> None:
    write_job(site, f"{line}\nexit 127\n")
    assert site.shell(f"{CRON} k -- job", 127).stderr == ""
    assert site.server.call("EXISTS", "k")


@pytest.mark.parametrize("kind", ["single", "cluster", "majority"])
def test_a_start_that_fails_under_the_lock(site: Site, kind: str) -> None:
    keys = "{a}1 {a}2"
    if kind == "cluster":
        site.use_cluster()
    if kind == "majority":
        keys = "k"
        site.url = url(site.server, site.add(), site.add(), scheme="redis+majority")
    write_job(site, "#!/missing\n", "interpreter")
    write_job(site, f"#!{site.folder}/interpreter\n")
    error = site.shell(f"{CRON} {keys} -- job", 127).stderr
    assert error == "redis-lock: cannot run job: it exists, but its interpreter or loader does not\n"
    assert site.shell(f"{CRON} {keys} -- echo ran").stdout == "ran\n"


def test_too_few_file_descriptors(site: Site) -> None:
    errors = []
    for limit in range(12, 40):
        done = site.shell(f"ulimit -n {limit}; {CRON} k -- echo ran || true")
        assert bool(site.server.call("EXISTS", "k")) == (done.stdout == "ran\n"), done
        if done.stdout:
            break
        errors.append(done.stderr)
    assert done.stdout
    # Each C library has its own words for this error.
    assert any("cannot start the job: " in error and "(os error 24)" in error for error in errors)


@pytest.mark.parametrize("header", [b"\x7fELF\2\1\1".ljust(16, b"\0") + b"\2\0\xff\x7f", b"\xcf\xfa\xed\xfe\7\0"])
@pytest.mark.parametrize("job", ["job", "./job"])
def test_a_binary_for_another_processor_or_system(site: Site, header: bytes, job: str) -> None:
    """The first header names a processor that no emulator has. The second one is from macOS."""
    write_job(site, "")
    (site.folder / "job").write_bytes(header.ljust(256, b"\0") + b"\n(")
    error = site.shell(f"{CRON} k -- {job}", 126).stderr
    assert error == f"redis-lock: cannot run {job}: it is damaged, or is for another processor or system\n"
    assert not site.server.call("EXISTS", "k")


def test_a_script_without_a_first_line_may_end_with_binary_data(site: Site) -> None:
    write_job(site, 'echo "$1"; exit\n\0\0')
    assert site.shell("redis-lock run k -- job ran").stdout == "ran\n"


def test_a_binary_keeps_its_name_and_dies_of_a_closed_pipe(site: Site) -> None:
    assert site.shell("redis-lock run k -- sh -c 'echo $0; yes | head -n 1' 2>&1").stdout == "sh\ny\n"
