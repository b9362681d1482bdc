"""Runs the tests in a copy of a release with today's package. The tools are those of `make test-clients`."""

import json
import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
CLIENTS = HERE.parent
ROOT = CLIENTS.parent
# Programs that run for seconds gain nothing from the optimizing compiler.
BRIEF_JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData"


class Failure(Exception):
    pass


@dataclass
class Job:
    folder: Path
    log: Path

    def run(self, where: Path, *command: str | Path, **variables: str) -> str:
        """Appends the command's output to the log, and returns it. The time limit only ends a command that hangs."""
        with self.log.open("a+", errors="replace") as log:
            start = log.tell()
            status = subprocess.call(
                ["timeout", "20m", *command],
                cwd=where,
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
            if status != 0:
                raise Failure(f"{command[0]} has ended with status {status}")
            log.seek(start)
            return log.read()


def count_passed(pattern: str, output: str) -> int:
    """Reads the number from a test runner's summary."""
    match = re.search(pattern, output, re.MULTILINE)
    return require_tests(int(match[1]) if match else 0)


def require_tests(count: int) -> int:
    if count == 0:
        raise Failure("no test has run")
    return count


def renew(job: Job, language: str, *names: str) -> Path:
    """Replaces these files and folders of the release's package with today's. Returns the package's folder."""
    package = job.folder / "clients" / language
    package.mkdir(parents=True, exist_ok=True)
    job.run(package, "rm", "-rf", *names)
    job.run(CLIENTS / language, "cp", "-r", "--parents", *names, package)
    return package


def go_path(module: Path) -> str:
    return (module / "go.mod").read_text().split()[1]


def test_go(job: Job) -> int:
    package = job.folder / "clients/go"
    # The release can have another address of the repository.
    for test in package.rglob("*_test.go"):
        test.write_text(test.read_text().replace(go_path(package), go_path(CLIENTS / "go")))
    job.run(package, "find", "-name", "*.go", "!", "-name", "*_test.go", "!", "-path", "*/testdata/*", "-delete")
    shutil.copytree(CLIENTS / "go", package, ignore=shutil.ignore_patterns("*_test.go", "*.md"), dirs_exist_ok=True)
    passed = 0
    for module in package, package / "redsync":
        output = job.run(module, ROOT / "scripts/with-go", "go", "test", "-v", "-vet=off", "-count=1", "-parallel=8")
        passed += require_tests(output.count("\n--- PASS"))
    return passed


def maven(job: Job, *arguments: str) -> str:
    job.run(ROOT, "clients/java/require-tools")
    package = renew(job, "java", "pom.xml", "src/main")
    return job.run(package, "mvn", "-B", "-ntp", *arguments, MAVEN_OPTS=f"{os.getenv('MAVEN_OPTS', '')} {BRIEF_JVM}")


def test_java(job: Job) -> int:
    return count_passed(r"Tests run: (\d+),.* Skipped: \d+$", maven(job, "test"))


def test_node(job: Job) -> int:
    job.run(ROOT, "scripts/setup", "npm")
    job.run(CLIENTS / "node", "npm", "install", "--no-save", "--ignore-scripts", "--prefer-offline", "--no-audit")
    package = renew(job, "node", "package.json", "tsconfig.json", "src")
    (package / "node_modules").symlink_to(CLIENTS / "node/node_modules")
    job.run(package, "node_modules/.bin/tsc", "--noCheck")
    if (package / "examples").exists():  # Releases since 0.8.0 have it, and their tests run its programs.
        job.run(package, "node_modules/.bin/tsc", "-p", "examples")
    job.run(package, "node_modules/.bin/tsc", "-p", "test")
    files = [f"build/{test.stem}.js" for test in sorted(package.glob("test/*.test.ts"))]
    output = job.run(package, "node", "--test", "--test-concurrency=1", "--test-reporter=spec", *files)
    return count_passed(r" pass (\d+)$", output)


def test_python(job: Job) -> int:
    tools = ROOT / "target/clients/python"
    if not (tools / "bin/pip").exists():
        job.run(ROOT, "scripts/python", "-m", "venv", tools)
    job.run(CLIENTS / "python", tools / "bin/pip", "install", "-q", "-r", "requirements-dev.txt")
    package = renew(job, "python", "src")
    variables = {
        "PATH": f"{tools}/bin:{os.environ['PATH']}",
        "PYTHONPATH": str(package / "src"),
        "PYTHONDONTWRITEBYTECODE": "",  # Hundreds of processes import the same files.
    }
    return count_passed(r"^(\d+) passed", job.run(package, "pytest", "-q", "-n3", "--tb=short", **variables))


def rust_options(job: Job) -> list[str]:
    """Returns the options with which rustc finds today's package, and the crates that its tests have.

    Cargo would compile the package again for each release, or confuse the release's crates with today's.
    """
    build = "scripts/cargo-on redis-lock-client build -q --example worker"
    job.run(ROOT, "sh", "-c", f'{build} --message-format json-render-diagnostics >"$0"', job.folder / "build.json")
    options = ["--edition=2024", f"--out-dir={job.folder}", f"-L{job.folder}"]
    for message in map(json.loads, (job.folder / "build.json").read_text().splitlines()):
        name = message.get("target", {}).get("name")
        for file in map(Path, message.get("filenames", [])):
            options.append(f"-Ldependency={file.parent}")
            if name in {"fastrand", "log", "redis", "redis_lock_client", "tempfile", "tokio"}:
                options.append(f"--extern={name}={file}")
    return options


def test_rust(job: Job) -> int:
    if not shutil.which("kill"):  # The released tests send their signals with this program.
        job.run(ROOT, "scripts/setup", "procps")
    rustc = ["rustc", *rust_options(job), "--cap-lints=allow"]
    testkit = job.folder / "testkit"
    if (testkit / "build.rs").exists():  # Releases since 0.6.0 have it.
        job.run(ROOT, *rustc, testkit / "build.rs")
        job.run(testkit, job.folder / "build", OUT_DIR=str(job.folder))
    if testkit.exists():
        library = ["--crate-type=lib", "--crate-name=redis_lock_testkit"]
        variables = {"CARGO_MANIFEST_DIR": str(testkit), "OUT_DIR": str(job.folder)}
        job.run(ROOT, *rustc, *library, testkit / "src/lib.rs", **variables)
        rustc.append("--extern=redis_lock_testkit")
    package = job.folder / "clients/rust"
    features = [f'--cfg=feature="{name}"' for name in ("blocking", "cluster", "connection-manager", "sentinel", "tls")]
    job.run(ROOT, *rustc, *features, "--test", package / "tests/client/main.rs", CARGO_MANIFEST_DIR=str(package))
    return count_passed(r"ok\. (\d+) passed", job.run(package, job.folder / "main", "--test-threads=8"))


TESTS = {"java": test_java, "go": test_go, "node": test_node, "rust": test_rust, "python": test_python}
