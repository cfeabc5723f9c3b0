"""Read `postmaster.pid`, and check whether it is current.

After a crash, its process id may belong to another program, and PostgreSQL would refuse to start.
The file must not be deleted, because it also contains the shared memory segment that PostgreSQL
checks. So its id is replaced by an impossible one.
"""

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

IMPOSSIBLE_PID = 2**31 - 1  # higher than any process id
PS_TIMEOUT_S = 10
READY = "ready"
STOPPING = "stopping"


@dataclass(frozen=True, slots=True)
class Postmaster:
    """A running server, as described by its file."""

    pid: int
    port: int
    socket_dir: Path
    listens: bool
    status: str


def running_postmaster(cluster: Path) -> Postmaster | None:
    """Return the running server of a cluster, or None."""
    postmaster = read_postmaster(cluster)
    return postmaster if postmaster and is_server_of(postmaster.pid, cluster) else None


def read_postmaster(cluster: Path) -> Postmaster | None:
    """Return the content of the file, which may be stale, or None if it is missing or
    incomplete.
    """
    try:
        lines = (cluster / "postmaster.pid").read_text().splitlines()
        pid = int(lines[0])
        port = int(lines[3])
        socket_dir = lines[4]
        listens = lines[5]
    except FileNotFoundError, IndexError, ValueError:
        return None
    status = lines[7].strip() if len(lines) > 7 else ""
    return Postmaster(pid, port, Path(socket_dir), bool(listens.strip()), status)


def replace_stale_pid(cluster: Path) -> None:
    """Replace the process id if it isn't this cluster's server.

    This includes a killed server that is a zombie, because PostgreSQL considers zombies alive.
    """
    path = cluster / "postmaster.pid"
    try:
        pid = int(path.read_text().split("\n", 1)[0])
    except FileNotFoundError, ValueError:
        return
    if not _exists(pid) or is_server_of(pid, cluster):
        return
    file = os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        _, newline, rest = os.read(file, 10_000).partition(b"\n")
        os.ftruncate(file, 0)
        os.pwrite(file, str(IMPOSSIBLE_PID).encode() + newline + rest, 0)
    finally:
        os.close(file)


def is_server_of(pid: int, cluster: Path) -> bool:
    """Return whether a process is a PostgreSQL server of this folder."""
    if not is_alive(pid):
        return False
    if not sys.platform.startswith("linux"):
        command = _ps(pid, "command=")
        return "postgres" in command and str(cluster) in command
    process = Path("/proc") / str(pid)
    try:
        name = (process / "comm").read_text().strip()
        return name.startswith("post") and (process / "cwd").readlink() == cluster
    except OSError:
        return False


def is_alive(pid: int) -> bool:
    """Return whether a process is running. Zombies aren't."""
    if not _exists(pid):
        return False
    if not sys.platform.startswith("linux"):
        return not _ps(pid, "state=").startswith("Z")
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return False
    return state not in {"Z", "X"}


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True


def _ps(pid: int, column: str) -> str:
    command = ["ps", "-o", column, "-p", str(pid)]
    return subprocess.run(
        command, capture_output=True, text=True, check=False, timeout=PS_TIMEOUT_S
    ).stdout.strip()
