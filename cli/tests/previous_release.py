"""The module and the files of the previous release, for the tests of an upgrade."""

import subprocess

from servers import ROOT
from tiers import require


def previous_module() -> str:
    module = ROOT / "target/released/libredis_lock.so"
    require(module.exists(), "scripts/released has not built the module")
    return str(module)


def previous_file(path: str) -> str:
    commit = subprocess.run([ROOT / "scripts/released", "--commit"], capture_output=True, text=True)
    require(commit.returncode == 0, "this folder lacks the previous release")
    return subprocess.check_output(["git", "show", f"{commit.stdout.strip()}:{path}"], cwd=ROOT, text=True)
