"""Starts a real PostgreSQL server for the tests."""

import glob
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

from servers import RESERVED, eventually, free_port
from setups import HOST
from tiers import require


def address(port: int) -> str:
    return f"postgresql://postgres@{HOST}:{port}/postgres"


@contextmanager
def running() -> Generator[int]:
    """Yields the port."""
    initdb = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default="")
    require(bool(initdb), "PostgreSQL is not installed")
    programs = Path(initdb).resolve().parent
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root.
    port = free_port()
    with RESERVED.pop(port), tempfile.TemporaryDirectory() as data:
        if user:
            shutil.chown(data, user)
        create = [initdb, "--no-sync", "--no-locale", "-E", "UTF8", "-A", "trust", "-U", "postgres", data]
        subprocess.run(create, user=user, cwd=data, check=True)
        start = [str(programs / "postgres"), "-D", data, "-F", "-h", HOST, "-p", str(port), "-k", ""]
        with subprocess.Popen(start, user=user, cwd=data) as server:
            try:
                ask = [str(programs / "pg_isready"), "-qd", address(port)]
                eventually("PostgreSQL starts", lambda: subprocess.call(ask) == 0)
                yield port
            finally:
                server.send_signal(signal.SIGQUIT)
