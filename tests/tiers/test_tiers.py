"""Checks which scenarios each tier runs, and that a release skips nothing. These tests start no server."""

import os
import re
import subprocess
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ["go", "java", "node", "python", "rust"]
# The variables that choose tests. A run must not inherit them from the tier that runs this file.
CHOICES = "TIER", "LOAD", "SETUPS", "SCENARIOS", "SEED", "SEED_OFFSET", "STORMS", "PHASES", "MAKEFLAGS", "MAKELEVEL"


def run(*command: str, **variables: str) -> subprocess.CompletedProcess[str]:
    inherited = {name: value for name, value in os.environ.items() if name not in CHOICES}
    return subprocess.run(command, cwd=ROOT, env=inherited | variables, capture_output=True, text=True, timeout=300)


@cache
def collect(**variables: str) -> frozenset[str]:
    """Returns the runs of the harness, such as `test_failover[sentinel-first]`."""
    done = run("scripts/conformance", "worker", PYTEST_ADDOPTS="--collect-only", SERVERS="first second", **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return frozenset(re.findall(r"::(test_.*)", done.stdout))


def scenarios(runs: frozenset[str]) -> set[str]:
    return {name.partition("[")[0] for name in runs}


def harness_source() -> str:
    return "".join(path.read_text() for path in (ROOT / "clients/conformance").glob("test_*.py"))


def test_each_scenario_runs_in_a_merge_or_in_the_load_test() -> None:
    written = set(re.findall(r"^def (test_\w+)", harness_source(), re.MULTILINE))
    assert scenarios(collect(TIER="merge") | collect(LOAD="1")) == written


def test_a_merge_has_a_crash_and_a_cut_zone_but_no_timed_scenario() -> None:
    runs = collect(TIER="merge")
    assert {"test_failover[sentinel-first]", "test_cut_zone_whose_master_lives[zones-first]"} <= runs
    timed = set(re.findall(r"mark\.timed\n(?:@.*\n)*def (test_\w+)", harness_source()))
    assert "test_storm" in timed
    assert not timed & scenarios(runs)


def test_the_load_test_has_crowds_zones_a_storm_and_many_locks() -> None:
    expected = {
        "test_thousand_waiters[single-first]",
        "test_cut_zone_whose_master_lives[cluster-zones-first]",
        "test_storm[zones-first-1]",
        "test_many_held_locks[sentinel-first]",
    }
    assert expected <= collect(LOAD="1")


def test_a_merge_has_one_job_in_production_and_the_load_test_has_all() -> None:
    choice = dict(re.findall(r"\b(SCENARIOS|SETUPS)=(\S+)", (ROOT / ".ci/run").read_text()))
    assert collect(TIER="merge", **choice) == {"test_jobs_in_a_crash[production-first]"}
    for fault in "crash", "restart", "planned_failover":
        for setup in "production", "cluster-production":
            assert f"test_jobs_in_a_{fault}[{setup}-first]" in collect(LOAD="1")
    assert "test_jobs_in_a_reshard[cluster-production-first]" in collect(LOAD="1")


def test_a_release_has_all_runs_of_the_other_tiers_on_each_server() -> None:
    release = collect(TIER="release") | collect(TIER="release", LOAD="1")
    assert collect(TIER="merge") | collect() | collect(LOAD="1") <= release
    assert {name.replace("-first", "-second") for name in release} <= release
    assert "test_storm[cluster-second-1]" in release


def test_only_a_measurement_can_be_skipped() -> None:
    assert re.findall(r"mark\.skip.*\n(?:@.*\n)*def (\w+)", harness_source()) == ["test_figures_of_a_cut_zone"]


@pytest.mark.parametrize("package", PACKAGES)
def test_a_package_does_not_choose_its_own_tier(package: str) -> None:
    assert not re.search(r"\b(TIER|LOAD|SETUPS)=", (ROOT / "clients" / package / "run-tests").read_text())


@pytest.mark.parametrize("package", PACKAGES)
def test_the_workflow_runs_each_load_test(package: str) -> None:
    assert f"- test-load CLIENT={package}\n" in (ROOT / ".github/workflows/ci.yml").read_text()


def test_each_release_test_has_fresh_seeds_and_the_load_test() -> None:
    # A dry run downloads no servers, so it gets the name of one.
    outputs = [run("make", "--dry-run", "test-release", "MATRIX_PATHS=server").stdout for _ in range(2)]
    first, second = (re.findall(r"^To repeat this run: .*SEED_OFFSET=(\d+)$", it, re.MULTILINE) for it in outputs)
    assert first != second
    assert "LOAD=1 scripts/clients" in outputs[0]
    assert "test_storm[zones-first-101]" in collect(LOAD="1", SEED_OFFSET="100")


def test_a_merge_checks_the_settings_only_of_servers_with_a_fixed_version() -> None:
    [matrix] = re.findall(r"test-settings MATRIX='(.+?)'", (ROOT / ".ci/run").read_text())
    [pinned] = re.findall(r"^from_conda=(.*)", (ROOT / "scripts/download").read_text(), re.MULTILINE)
    versions = run("bash", "-c", f"names={pinned}; echo ${{names[*]%.*}}").stdout.split()
    assert set(matrix.split()) <= set(versions)


@pytest.mark.parametrize(("target", "is_checked"), [("test-release", True), ("test-all", False)])
def test_only_a_release_checks_the_settings_of_all_servers(target: str, is_checked: bool) -> None:
    done = run("make", "--dry-run", target, "MATRIX_PATHS=server")
    assert done.returncode == 0, done.stderr
    assert ("tests/settings" in done.stdout) == is_checked


def test_the_environment_does_not_narrow_a_release(tmp_path: Path) -> None:
    make = tmp_path / "make"
    make.write_text("#!/bin/sh\nenv\n")
    make.chmod(0o755)
    narrowing = dict.fromkeys(["CLIENT", "FUZZ_INPUT", "PYTEST_ADDOPTS", "SCENARIOS", "STEPS", "UPDATE"], "narrow")
    done = run("make", "test-release", f"MAKE={make}", HARMLESS="narrow", **narrowing)
    assert re.findall(r"^(\w+)=narrow$", done.stdout, re.MULTILINE) == ["HARMLESS"]


def test_a_misspelt_server_is_not_left_out_in_silence() -> None:
    done = run("scripts/download", "servers", "valkey9")
    assert done.returncode == 1
    assert "valkey9" in done.stderr


def test_a_missing_prerequisite_of_a_script_fails_only_a_release() -> None:
    assert run("scripts/skip", "a check", "a tool is missing.").returncode == 0
    assert run("scripts/skip", "a check", "a tool is missing.", TIER="release").returncode == 1


def test_no_script_skips_by_itself() -> None:
    scripts = [ROOT / "Makefile", *ROOT.glob("scripts/*"), *ROOT.glob("clients/*/run-tests")]
    assert [path.name for path in scripts if 'echo "Skipping' in path.read_text()] == ["skip"]


@pytest.mark.parametrize(("tier", "result"), [("", "1 skipped"), ("release", "1 failed")])
def test_a_missing_prerequisite_of_a_test_fails_only_a_release(tmp_path: Path, tier: str, result: str) -> None:
    test = tmp_path / "test_one.py"
    test.write_text("from tiers import require\ndef test_it(): require(False, 'a tool is missing')\n")
    done = run("scripts/python", "-m", "pytest", "-q", str(test), TIER=tier, PYTHONPATH="clients/conformance")
    assert result in done.stdout
