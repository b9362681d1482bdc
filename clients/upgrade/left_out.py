"""Reads left-out.txt. Its tests are cut out of the source, because some would not compile."""

import re
from dataclasses import dataclass
from pathlib import Path

from languages import HERE, Failure
from releases import RELEASES


@dataclass
class Entry:
    releases: list[str]
    language: str
    file: str
    test: str  # empty for the whole file

    def remove_from(self, clients: Path) -> None:
        paths = list((clients / self.language).glob(self.file))
        if len(paths) != 1:
            raise Failure(f"left-out.txt: {self.file} matches {len(paths)} files")
        if not self.test:
            paths[0].unlink()
            return
        pattern = rf"""
            ^([ ]*)(?:[@\#].*\n(?:\1[ )].*\n)*\1)*               # the indentation, and annotations
            (?:\w+[ (])*['"`]?{re.escape(self.test)}['"`]?[(,].*\n  # the declaration
            (?:\1[ \t)].*\n|\n)*                               # the body
            (?:\1}}.*\n)?
        """
        source, count = re.subn(pattern, "", paths[0].read_text(), flags=re.MULTILINE | re.VERBOSE)
        if count != 1:
            raise Failure(f"left-out.txt: {self.test} matches {count} tests in {self.file}")
        paths[0].write_text(source)


def read() -> list[Entry]:
    entries = []
    has_reason = False
    for line in (HERE / "left-out.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            has_reason = bool(line)
            continue
        match = re.fullmatch(r"(\S+) +(\w+)/(\S+) *(.*)", line)
        if not match or not has_reason:
            raise Failure(f"left-out.txt: a file or the reason is missing: {line}")
        entry = Entry(match[1].split(","), match[2], match[3], match[4])
        for name in entry.releases:
            if name not in RELEASES:
                raise Failure(f"left-out.txt: {name} is not a name in releases.txt: {line}")
            if entry.language not in RELEASES[name].packages:
                raise Failure(f"left-out.txt: {name} has no package {entry.language} in releases.txt: {line}")
        entries.append(entry)
    return entries
