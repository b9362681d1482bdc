"""`redis-lock doctor` reads files only where they are the server's. A sidecar has other files at the same paths."""

import json
import os
import re
import shlex
import shutil
import subprocess

import pytest
from containers import AS_PID_1, AS_STRANGER, OWN_RIGHTS, first_process, require_namespaces, wrapper
from doctor_report import GOOD, NO_TITLE
from servers import Server, eventually, free_port
from site_under_test import Site
from test_doctor_start import LINE, replace
from tiers import require

TITLE = "set-proc-title yes"
DOCTOR = "redis-lock --json doctor"
CHECKS = ["loadmodule", "saved", "directory"]


def use_broken(site: Site, *settings: str) -> Server:
    """The server's file fails the next start. `good.conf` is its former text."""
    require_namespaces()
    server = site.use(*GOOD, "redislock.confirm-grants yes", f"unixsocket {site.folder}/socket", *settings)
    shutil.copy(server.folder / "redis.conf", site.folder / "good.conf")
    replace(site, LINE, f"{LINE}\n{LINE}")
    # Two processes that have just started can have used the same CPU time.
    server.call("EVAL", "for i = 1, 2e7 do end", 0)
    return server


def use_container(site: Site, monkeypatch: pytest.MonkeyPatch, *settings: str) -> Server:
    with monkeypatch.context() as patch:
        patch.setenv("REDIS_SERVER", wrapper(site.folder / "contained", f"exec {shlex.join(AS_PID_1)}"))
        server = use_broken(site, *settings)
    assert server.client.info()["process_id"] == 1
    return server


def with_good_file(site: Site, line: str) -> list[str]:
    return ["sh", "-ec", f"mount --bind good.conf {site.server.folder}/redis.conf; {line}"]


def findings(site: Site, command: list[str]) -> dict[str, str]:
    done = subprocess.run(command, env=site.env, cwd=site.folder, stdout=subprocess.PIPE, timeout=60)
    rows = map(json.loads, done.stdout.splitlines())
    return {it["check"]: f"{it['level']} {it['text']}" for it in rows if it["check"] in CHECKS}


def expect_skips(site: Site, command: list[str]) -> None:
    assert findings(site, command) == dict.fromkeys(CHECKS, "SKIP the server's files are out of reach")


def expect_fault(site: Site, command: list[str]) -> None:
    assert findings(site, command)["loadmodule"].startswith("FAIL the next start fails")


def enter(parent: int) -> list[str]:
    """Returns the beginning of a command that works like `docker exec`."""
    user = ["--user", "--preserve-credentials"] * (OWN_RIGHTS == AS_STRANGER)
    return ["nsenter", "--target", str(first_process(parent)), "--pid", "--mount", *user]


@pytest.mark.parametrize(
    "line",
    [
        "exec {doctor} -u redis://127.0.0.1:{port}",
        "exec {doctor} -u unix://{folder}/socket unixsocket:key",
        "exec {doctor} {file}",
        "exec {doctor}",
        "{doctor} -u redis://127.0.0.1:{port} && true",
        "REDIS_URL=redis://127.0.0.1:{port} {doctor} && true",
        "exec sh -c '{doctor} -u redis://$0 && true' 127.0.0.1:{port}",
        "exec timeout 60 {doctor} -u redis://127.0.0.1:{port}",
    ],
)
def test_doctor_or_its_parent_has_the_id_of_the_server(site: Site, monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    server = use_container(site, monkeypatch)
    line = line.format(doctor=DOCTOR, port=server.port, folder=site.folder, file=server.folder / "redis.conf")
    expect_skips(site, [*AS_PID_1, *with_good_file(site, line)])


def test_doctor_is_not_the_server_even_with_the_same_cpu_time(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    server = use_container(site, monkeypatch)
    server.call("RPUSH", "cpu", *(f"used_cpu_sys:0\r\nused_cpu_user:{seconds}\r\n" for seconds in (0, 1000)))
    proxy = site.add_proxy(lambda words: [b"LPOP", b"cpu"] if words == [b"INFO", b"cpu"] else words)
    site.url = f"redis://127.0.0.1:{proxy.port}"
    expect_skips(site, [*AS_PID_1, *with_good_file(site, f"exec {DOCTOR} key:{server.port}")])


@pytest.mark.parametrize(
    "options",
    [
        "{file} --port {other} --unixsocket {folder}/other",
        "{file} --port 0 --unixsocket {folder}/other --set-proc-title yes",
        "{file} --bind 127.0.0.2 --unixsocket {folder}/other --set-proc-title yes",
        "{folder}/empty.conf --sentinel --bind 127.0.0.2 --port {port}",
    ],
    ids=["same file", "socket", "same port", "sentinel"],
)
def test_another_server_has_the_id_of_the_server(site: Site, monkeypatch: pytest.MonkeyPatch, options: str) -> None:
    server = use_container(site, monkeypatch)
    (site.folder / "empty.conf").touch()
    options = options.format(file=server.folder / "redis.conf", folder=site.folder, port=server.port, other=free_port())
    other = site.start(*AS_PID_1, *with_good_file(site, f"exec {server.find_program()} {options}"))
    eventually("it runs", lambda: re.search("eady to accept|Sentinel ID", other.read()))
    expect_skips(site, [*enter(other.process.pid), *DOCTOR.split()])


def test_a_sidecar_that_sees_the_process_has_another_file(site: Site) -> None:
    require(os.geteuid() == 0, "only root can mount a file and still look into the server's process")
    use_broken(site)
    expect_skips(site, ["unshare", "--mount", *with_good_file(site, f"exec {DOCTOR}")])


def test_a_sidecar_that_may_not_look_into_the_process_has_another_root(site: Site) -> None:
    """A pod with `shareProcessNamespace` is such a case."""
    use_broken(site)
    (site.folder / "root").mkdir()
    line = f"""mount -t tmpfs none root
        for it in /*/; do mkdir root$it; mount --rbind $it root$it; done
        exec unshare --root root {DOCTOR}"""
    expect_skips(site, [*AS_STRANGER, "--mount", *with_good_file(site, line)])


@pytest.mark.parametrize("rights", [[], AS_STRANGER], ids=["same user", "stranger"])
@pytest.mark.parametrize("title", [NO_TITLE, TITLE, f'{TITLE}\nproc-title-template "locks {{port}}"'])
def test_the_file_is_checked_in_the_container(
    site: Site, monkeypatch: pytest.MonkeyPatch, title: str, rights: list[str]
) -> None:
    server = use_container(site, monkeypatch, title)
    for address in site.url, f"unix://{site.folder}/socket":
        expect_fault(site, [*enter(server.process.pid), *rights, *DOCTOR.split(), "-u", address])


@pytest.mark.parametrize("rights", [[], AS_STRANGER], ids=["same user", "stranger"])
def test_the_file_is_checked_in_a_sandbox(site: Site, monkeypatch: pytest.MonkeyPatch, rights: list[str]) -> None:
    """systemd gives a server mounts of its own, and can limit its CPU time."""
    start = f"ulimit -t 600; exec {shlex.join(OWN_RIGHTS)} --mount"
    monkeypatch.setenv("REDIS_SERVER", wrapper(site.folder / "sandboxed", start))
    use_broken(site, "io-threads 2")
    expect_fault(site, [*rights, *DOCTOR.split()])
