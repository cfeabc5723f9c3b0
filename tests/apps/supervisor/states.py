"""The states of processes, as `ps` shows them."""

import subprocess


def is_running(pid: int) -> bool:
    """Return whether a process lives. In a container, nobody may remove it after its end."""
    return _state(pid) not in (b"", b"Z")


def is_stopped(pid: int) -> bool:
    """Return whether a signal has stopped a process."""
    return _state(pid) == b"T"


def _state(pid: int) -> bytes:
    shown = subprocess.run(["ps", "-o", "stat=", str(pid)], capture_output=True, check=False)
    return shown.stdout.strip()[:1]
