"""Runs the programs of this folder. They do what a release allowed, and its tests did not try."""

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from languages import BRIEF_JVM, HERE, ROOT, Failure, Job, maven, require_tests, rust_options
from servers import Server


@contextmanager
def started_server(job: Job) -> Iterator[Server]:
    module = f"loadmodule {os.environ['REDIS_LOCK_MODULE']}"
    server = Server(job.folder, module, f"unixsocket {job.folder}/socket", "user app on >s ~* &* +@all", module=False)
    try:
        yield server
    finally:
        server.kill()


def check_addresses(job: Job, language: str, *command: str | Path) -> str:
    lines = [line.split() for line in (HERE / "addresses.txt").read_text().splitlines() if line and line[0] != "#"]
    with started_server(job) as server:
        expected = {
            address.format(host=f"127.0.0.1:{server.port}", socket=job.folder / "socket"): int(database)
            for languages, database, address in lines
            if language in languages.split(",")
        }
        job.run(job.folder, *command, *expected)
        found: dict[str, int] = {}
        for database in range(16):
            server.call("SELECT", database)
            found |= dict.fromkeys(server.call("KEYS", "*"), database)
    wrong = [
        f"\n  {address} must lock in database {database}, but locks in {found.get(address, 'none')}"
        for address, database in expected.items()
        if found.get(address) != database
    ]
    if wrong:
        raise Failure("".join(wrong))
    return f"{require_tests(len(expected))} passed"


def check_java_addresses(job: Job) -> str:
    maven(job, "compile", "dependency:build-classpath", f"-Dmdep.outputFile={job.folder}/classpath")
    classpath = os.pathsep.join([".", "clients/java/target/classes", (job.folder / "classpath").read_text()])
    lints = ["-Xlint:all,-classfile,-path", "-Werror"]
    job.run(job.folder, "javac", *lints, "-proc:none", "-cp", classpath, "-d", ".", HERE / "LockAt.java")
    return check_addresses(job, "java", "java", *BRIEF_JVM.split(), "-cp", classpath, "LockAt")


def compile_rust(job: Job, name: str) -> Path:
    has_clippy = subprocess.run(["cargo", "clippy", "--version"], capture_output=True).returncode == 0
    compiler = "clippy-driver" if has_clippy else "rustc"
    job.run(ROOT, compiler, *rust_options(job), "-Dwarnings", HERE / f"{name}.rs")
    return job.folder / name


def check_rust_addresses(job: Job) -> str:
    return check_addresses(job, "rust", compile_rust(job, "lock_at"))


def check_generic_rust(job: Job) -> str:
    program = compile_rust(job, "generic")
    with started_server(job) as server:
        job.run(job.folder, program, str(server.port))
    return "passed"


CALLERS: dict[str, dict[str, Callable[[Job], str]]] = {
    "java": {"addresses": check_java_addresses},
    "rust": {"addresses": check_rust_addresses, "generic": check_generic_rust},
}
