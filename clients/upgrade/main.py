"""Checks that programs which were written for a release work with today's packages and module.

    make test-upgrade-clients [CLIENT=go] [RELEASES=latest] [RELEASES="ee867a6 add90af"]

Each release's tests come from the git history, with their helpers and the pages whose programs they run.
left-out.txt lists those that do not run, and private.sed adapts the others to private changes. Java and Rust also
lock at each address of addresses.txt, and Rust runs generic.rs. The output of each check is in target/upgrade.

The tests of Java and Node cost the most. With SAMPLE=1, their files that have not changed since are only compiled.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import left_out
from callers import CALLERS
from languages import HERE, ROOT, TESTS, Failure, Job

# The commit of each release, with its packages. The latest comes first.
RELEASES = {
    "5fbc32e": ["go", "java", "node", "python", "rust"],
    "add90af": ["go", "java", "node", "python", "rust"],
    "ee867a6": ["go", "java", "node", "python", "rust"],
    "89e814e": ["go", "java", "node", "python", "rust"],
    "dd86a03": ["go", "node", "python", "rust"],
    "5f66fe7": ["go", "rust"],
}
PRIVATE = HERE / "private.sed"
LOGS = ROOT / "target/upgrade"


def check_release(commit: str, language: str, job: Job) -> str:
    job.run(ROOT, "git", "archive", "-o", job.folder / "release.tar", commit)
    job.run(job.folder, "tar", "-xf", "release.tar")
    if commit == "dd86a03":  # Some of its tests load the module of the release before it.
        job.run(ROOT, "scripts/released", "5f66fe7")
        job.run(ROOT, "install", "-Dt", job.folder / "target/released", "target/released/5f66fe7/libredis_lock.so")
    entries = [entry for entry in left_out.read(RELEASES) if commit in entry.commits and entry.language == language]
    for entry in entries:
        entry.remove_from(job.folder / "clients")
    job.run(job.folder / "clients" / language, "find", "-type", "f", "-exec", "sed", "-i", "-f", PRIVATE, "{}", "+")
    passed = TESTS[language](job)
    files = sum(not entry.test for entry in entries)
    return f"{passed} passed, {len(entries) - files} tests and {files} files left out"


def passes(name: str, check: Callable[[Job], str]) -> bool:
    """Runs a check in an empty folder, and prints the result."""
    start = time.monotonic()
    log = LOGS / f"{name}.log"
    log.write_text("")
    with TemporaryDirectory() as folder:
        try:
            result = check(Job(Path(folder), log))
        except Failure as failure:
            print(f"{log.read_text(errors='replace')}\n{name}: FAILED: {failure}", flush=True)
            return False
    print(f"{name}: {result} ({time.monotonic() - start:.0f} s)", flush=True)
    return True


def check_language(language: str, commits: list[str]) -> list[bool]:
    commits = [commit for commit in commits if language in RELEASES[commit]]
    if not commits:
        return []
    # scripts/clients takes the same lock, because both use the language's tools and ports.
    with (ROOT / f"target/clients/{language}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        results = [passes(f"{language}-{commit}", partial(check_release, commit, language)) for commit in commits]
        return results + [passes(f"{language}-{name}", check) for name, check in CALLERS.get(language, {}).items()]


def main(client: str, releases: str) -> None:
    commits = releases.replace("latest", next(iter(RELEASES))).split() or list(RELEASES)
    for commit in commits:
        if commit not in RELEASES:
            sys.exit(f"{commit} is not one of the releases: {' '.join(RELEASES)}")
        if subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True).returncode:
            sys.exit(f"This folder lacks the commit {commit}. Use git clone, or git fetch --unshallow.")
    for folder in LOGS, ROOT / "target/clients":
        folder.mkdir(parents=True, exist_ok=True)
    results = [result for language in TESTS if client in language for result in check_language(language, commits)]
    if not results:
        sys.exit(f"No package of these releases matches '{client}'.")
    if not all(results):
        sys.exit(f"{results.count(False)} of {len(results)} checks have failed.")


if __name__ == "__main__":
    module, client, releases = sys.argv[1:]
    # The tests of the releases need a module whose path has no space.
    with TemporaryDirectory() as copies:
        os.environ["REDIS_LOCK_MODULE"] = shutil.copy(module, copies)
        os.environ["MODULE"] = os.environ["REDIS_LOCK_MODULE"]  # its name in Rust's tests until 0.4.0
        main(client, releases)
