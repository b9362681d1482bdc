"""Checks that programs which were written for a release work with today's packages and module.

    make test-upgrade-clients [CLIENT=go] [RELEASES=latest] [RELEASES="0.3.0 0.4.0"]

RELEASES has names or commits from releases.txt.
Each release's tests come from the git history, with their helpers and the pages whose programs they run.
left-out.txt lists those that do not run, and private.sed adapts some names, times and assertions of the others.
Java and Rust also lock at each address of addresses.txt, and Rust runs generic.rs.
The output of each check is in target/upgrade.
"""

import fcntl
import os
import resource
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
from releases import RELEASES, Release

PRIVATE = HERE / "private.sed"
LOGS = ROOT / "target/upgrade"


def check_release(release: Release, language: str, job: Job) -> str:
    job.run(ROOT, "git", "archive", "-o", job.folder / "release.tar", release.commit)
    job.run(job.folder, "tar", "-xf", "release.tar")
    if release.name == "0.1.0":  # Some of its tests load the module of the release before it.
        job.run(ROOT, "scripts/released", "0.1.0-early")
        job.run(ROOT, "install", "-Dt", job.folder / "target/released", RELEASES["0.1.0-early"].module)
    entries = [entry for entry in left_out.read() if release.name in entry.releases and entry.language == language]
    for entry in entries:
        entry.remove_from(job.folder / "clients")
    sed: list[str | Path] = ["sed", "-i", "-e", f"b {release.name}", "-f", PRIVATE]
    job.run(job.folder / "clients" / language, "find", "-type", "f", "-exec", *sed, "{}", "+")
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


def check_language(language: str, releases: list[Release]) -> list[bool]:
    releases = [release for release in releases if language in release.packages]
    if not releases:
        return []
    # scripts/clients takes the same lock, because both use the language's tools and ports.
    with (ROOT / f"target/clients/{language}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        results = [passes(f"{language}-{each.name}", partial(check_release, each, language)) for each in releases]
        return results + [passes(f"{language}-{name}", check) for name, check in CALLERS.get(language, {}).items()]


def find(word: str) -> Release:
    """Returns the release that a word of RELEASES means."""
    for release in reversed(RELEASES.values()):
        if word in ("latest", release.name, release.commit):
            return release
    sys.exit(f"{word} is not one of the releases: {' '.join(RELEASES)}")


def main(client: str, words: str) -> None:
    releases = [find(word) for word in words.split() or list(reversed(RELEASES))]
    for release in releases:
        if unknown := [package for package in release.packages if package not in TESTS]:
            sys.exit(f"releases.txt: {release.name} has an unknown package: {' '.join(unknown)}")
        if subprocess.run(["git", "cat-file", "-e", release.commit], cwd=ROOT, capture_output=True).returncode:
            sys.exit(f"This folder lacks the commit {release.commit}. Use git clone, or git fetch --unshallow.")
    for folder in LOGS, ROOT / "target/clients":
        folder.mkdir(parents=True, exist_ok=True)
    results = [result for language in TESTS if client in language for result in check_language(language, releases)]
    if not results:
        sys.exit(f"No package of these releases matches '{client}'.")
    if not all(results):
        sys.exit(f"{results.count(False)} of {len(results)} checks have failed.")


if __name__ == "__main__":
    module, client, words = sys.argv[1:]
    # Up to 0.6.0, Rust's tests can need more open files than the 1,024 of a login shell.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 4096)), hard))
    # The tests of the releases need a module whose path has no space.
    with TemporaryDirectory() as copies:
        os.environ["REDIS_LOCK_MODULE"] = shutil.copy(module, copies)
        os.environ["MODULE"] = os.environ["REDIS_LOCK_MODULE"]  # its name in Rust's tests until 0.4.0
        main(client, words)
