"""The table of the README lists the scenarios and their setups."""

import importlib
import re
from pathlib import Path


def test_the_table_is_true() -> None:
    folder, scenarios = Path(__file__).parent, {}
    for file in set(folder.glob("test_*.py")) - {Path(__file__)}:
        for name, test in vars(importlib.import_module(file.stem)).items():
            if name.startswith("test_"):
                setups = [", ".join(mark.args) for mark in getattr(test, "pytestmark", []) if mark.name == "setups"]
                scenarios[name.removeprefix("test_").replace("_", "-")] = setups[0] if setups else "all"
    table = (folder / "README.md").read_text().split("\n## ")[1]
    assert dict(re.findall(r"^\| ([a-z-]+) \| ([a-z, ]+) \|", table, re.MULTILINE)[1:]) == scenarios
