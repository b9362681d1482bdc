"""The map of the files is true, and the names that pickles contain stay valid."""

import ast
import pickle
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import redislock
from redislock._native import NoThread

PACKAGE = Path(redislock.__file__).parent
FILES = sorted(path.relative_to(PACKAGE).as_posix() for path in PACKAGE.rglob("*.py"))
MAP = re.findall(r"^#   (\S+\.py) +\S", (PACKAGE / "__init__.py").read_text(), re.MULTILINE)

LEAVES = "_errors.py", "_options.py", "_native.py"
FOLDERS = "_system", "_net", "_lock"

PUBLIC_NAMES = {
    "redislock._asyncio": ["AsyncBlock", "AsyncHold", "AsyncLocks"],
    "redislock._dropin": ["Lock"],
    "redislock._errors": [
        "Deadlock",
        "Halted",
        "LockError",
        "LockLost",
        "LockTaken",
        "NestedLock",
        "Quarantine",
        "Unconfirmed",
    ],
    "redislock._exit": ["handle_signals"],
    "redislock._memory": ["AsyncMemoryLocks", "MemoryLocks"],
    "redislock._options": ["Options"],
    "redislock._protocols": [
        "AsyncCommittingHoldProtocol",
        "AsyncCommittingLocksProtocol",
        "AsyncHoldProtocol",
        "AsyncLocksProtocol",
        "CommittingHoldProtocol",
        "CommittingLocksProtocol",
        "HoldProtocol",
        "LocksProtocol",
    ],
    "redislock._threads": ["Block", "Hold", "Locks"],
}

# Version 0.5.0 has written these. Queues of jobs, such as Celery, keep errors across an upgrade.
PICKLES: dict[type[Exception], bytes] = {
    redislock.Deadlock: b"credislock._errors\nDeadlock\np0\n(Vwhy\np1\ntp2\nRp3\n.",
    redislock.LockError: b"credislock._errors\nLockError\np0\n(Vwhy\np1\ntp2\nRp3\n.",
    redislock.LockLost: b"credislock._errors\nLockLost\np0\n(Vwhy\np1\ntp2\nRp3\n.",
    redislock.LockTaken: b"credislock._errors\nLockTaken\np0\n(Vwhy\np1\ntp2\nRp3\n.",
    redislock.NestedLock: b"credislock._errors\nNestedLock\np0\n(Vwhy\np1\ntp2\nRp3\n.",
    redislock.Quarantine: b"credislock._errors\nQuarantine\np0\n(Vwhy\np1\ntp2\nRp3\n.",
    NoThread: b"credislock._native\nNoThread\np0\n(Vwhy\np1\ntp2\nRp3\n.",
}


def imports(file: str) -> Iterator[str]:
    """Yields the files of the package that a file imports, also in a function or under TYPE_CHECKING."""
    package = ["redislock", *Path(file).parent.parts]
    for node in ast.walk(ast.parse((PACKAGE / file).read_text())):
        if isinstance(node, ast.Import):
            yield from files_of([alias.name for alias in node.names])
        elif isinstance(node, ast.ImportFrom):
            start = package[: len(package) + 1 - node.level] if node.level else []
            module = ".".join([*start, node.module] if node.module else start)
            yield from files_of([f"{module}.{alias.name}" for alias in node.names])


def files_of(names: list[str]) -> Iterator[str]:
    """Yields the file that defines each dotted name, if the package has it."""
    for name in names:
        top, *parts = name.split(".")
        if top == "redislock":
            candidates = "/".join(parts) + ".py", "/".join(parts[:-1]) + ".py"
            yield next((file for file in candidates if file in FILES), "__init__.py")


def layer(file: str) -> int:
    if file in LEAVES:
        return 0
    if "/" in file:
        return 1 + FOLDERS.index(file.partition("/")[0])
    return 1 + len(FOLDERS)


def test_the_folders_import_in_one_direction() -> None:
    assert [(file, other) for file in FILES for other in imports(file) if layer(other) > layer(file)] == []


def test_the_map_names_every_file() -> None:
    assert sorted(MAP) == [file for file in FILES if not file.endswith("__init__.py")]


def test_each_file_imports_only_files_that_the_map_names_earlier() -> None:
    assert [(file, other) for at, file in enumerate(MAP) for other in imports(file) if other not in MAP[:at]] == []


def test_public_names_keep_their_modules() -> None:
    expected = {name: module for module, names in PUBLIC_NAMES.items() for name in names}
    assert {name: getattr(redislock, name).__module__ for name in redislock.__all__} == expected


@pytest.mark.parametrize("kind", PICKLES)
def test_pickled_errors_pass_between_releases(kind: type[Exception]) -> None:
    error = pickle.loads(PICKLES[kind])
    assert type(error) is kind
    assert error.args == ("why",)
    assert pickle.dumps(error, protocol=0) == PICKLES[kind]
