"""Runs the image's entrypoint without an image. A folder is the volume, and a process is the container."""

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from servers import MODULE, PATIENCE_S, ROOT, eventually, free_port

CONF = "/usr/local/etc/redis/redis.conf"
OURS = "redis-lock-entrypoint"
OFFICIAL = "docker-entrypoint.sh"
# Like the official entrypoint, it sets a private umask unless it finds one of the user's.
OFFICIAL_SCRIPT = '#!/bin/sh\n[ "$(umask)" != 0022 ] || umask 077\nexec "$@"\n'


class Volume:
    """At most one container uses the volume at a time."""

    def __init__(self, home: Path, server: str) -> None:
        self.home = home
        self.folder = home / "data"
        self.folder.mkdir(parents=True)
        self.port = free_port()
        self.process: subprocess.Popen[bytes] | None = None
        self.conf = home / "redis.conf"
        self.install(OFFICIAL, OFFICIAL_SCRIPT)
        self.install(OURS, (ROOT / "packaging/entrypoint").read_text())
        self.server = server
        self.use(server, MODULE)

    def install(self, name: str, script: str) -> None:
        (self.home / name).write_text(script.replace(CONF, str(self.conf)))
        (self.home / name).chmod(0o755)

    def use(self, server: str, module: str) -> None:
        # The module's settings in that file are its defaults, and the previous release lacks some.
        settings = re.sub(r"(?m)^(loadmodule |redislock\.).*", "", (ROOT / "redis.conf").read_text())
        self.conf.write_text(f"{settings}loadmodule {module}\n")
        program = shutil.which(server)
        assert program
        self.install("redis-server", f'#!/bin/sh\nexec "{os.path.abspath(program)}" "$@"\n')

    @contextmanager
    def using(self, server: str, module: str) -> Iterator[None]:
        self.use(server, module)
        yield
        self.use(self.server, MODULE)

    def start(self, *words: str, image: str = OURS) -> bool:
        """Returns whether the server has started."""
        command = [image, "redis-server", *words, "--port", str(self.port), "--bind", "127.0.0.1"]
        env = {**os.environ, "PATH": f"{self.home}:{os.environ['PATH']}"}
        with (self.home / "log").open("w") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=env, stdout=log, stderr=log, umask=0o022, start_new_session=True
            )
        self.process = process
        eventually("it starts or ends", lambda: process.poll() is not None or "Ready to accept" in self.log())
        return process.poll() is None

    def log(self) -> str:
        return (self.home / "log").read_text()

    def call(self, *words: object) -> Any:
        with redis.Redis("127.0.0.1", self.port, decode_responses=True, retry=Retry(NoBackoff(), 0)) as client:
            return client.execute_command(*words)

    def await_children(self) -> None:
        """Waits until the server has written its snapshot and its AOF."""
        fields = "rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"
        eventually("the files are complete", lambda: not any(map(self.call("INFO").get, fields)))

    def stop(self) -> None:
        assert self.process
        self.await_children()
        self.process.terminate()
        assert self.process.wait(PATIENCE_S) == 0

    def kill(self) -> None:
        """Also kills the server's children, as the end of a container does."""
        if self.process and self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def write(self, value: str, *words: str, image: str = OURS) -> None:
        assert self.start(*words, image=image), self.log()
        self.call("SET", "data", value)
        self.stop()

    def read(self, *words: str) -> Any:
        assert self.start(*words), self.log()
        value = self.call("GET", "data")
        self.stop()
        return value

    def shell(self, script: str) -> None:
        subprocess.run(["sh", "-ec", script], cwd=self.folder, check=True, umask=0o022)

    def copy(self, script: str) -> None:
        """Replaces the volume with the copy that a script makes in the folder `../copy`."""
        self.shell(f"mkdir ../copy; {script}")
        shutil.rmtree(self.folder)
        (self.home / "copy").rename(self.folder)

    def files(self) -> dict[Path, tuple[bytes, int, int]]:
        paths = [it for it in self.folder.rglob("*") if it.is_file()]
        return {it: (it.read_bytes(), it.stat().st_mode, it.stat().st_mtime_ns) for it in paths}

    def expect_refusal(self, *words: str) -> dict[str, str]:
        """Returns the commands that the log offers, for the choices `the AOF` and `dump.rdb`."""
        before = self.files()
        assert not self.start(*words), "the server has started"
        assert self.files() == before
        choices = dict(re.findall(r"(?m)^redis-lock: to use (.*?), .*?:  (.*)", self.log()))
        assert len(choices) == 2, self.log()
        return choices
