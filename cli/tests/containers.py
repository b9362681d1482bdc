"""Imitates containers with namespaces. They share the network and the files of this machine."""

import os
import subprocess
from pathlib import Path

from servers import eventually
from tiers import require

# In a user namespace, a process may not look into other processes. Root in a container has that limit too.
AS_STRANGER = ["unshare", "--map-root-user"]
OWN_RIGHTS = ["unshare"] if os.geteuid() == 0 else AS_STRANGER
AS_PID_1 = [*OWN_RIGHTS, "--pid", "--fork", "--kill-child", "--mount-proc"]


def require_namespaces() -> None:
    works = subprocess.run([*AS_STRANGER, *AS_PID_1, "true"], capture_output=True).returncode == 0
    require(works, "this user cannot create namespaces")


def first_process(parent: int) -> int:
    """Returns the id that PID 1 has outside of the container. `parent` is the id of unshare."""
    children = Path(f"/proc/{parent}/task/{parent}/children")
    return int(eventually("PID 1 runs", children.read_text))


def wrapper(file: Path, start: str) -> str:
    """Writes a program for REDIS_SERVER, which runs the usual server behind the words `start`."""
    file.write_text(f"#!/bin/sh\n{start} '{os.environ.get('REDIS_SERVER', 'redis-server')}' \"$@\"\n")
    file.chmod(0o755)
    return str(file)
