"""Reads releases.txt, the table of the releases."""

from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@dataclass
class Release:
    name: str
    commit: str
    packages: list[str]

    @property
    def module(self) -> Path:
        """`scripts/released` builds this file."""
        return ROOT / f"target/released/{self.commit}/libredis_lock.so"


def read() -> dict[str, Release]:
    releases = {}
    for line in (ROOT / "releases.txt").read_text().splitlines():
        if words := line.partition("#")[0].split():
            name, commit, _module, _format, _folder, packages = words
            releases[name] = Release(name, commit, packages.split(","))
    return releases


# The releases by their names, oldest first.
RELEASES = read()
