"""Locks of a data folder: who may change it, and who uses its server.

They are file locks, which the kernel releases when a process dies.
"""

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from awa.core.errors import AwaError

LOCK_POLL_S = 0.02


@contextmanager
def folder_lock(data_dir: Path, timeout_s: float) -> Iterator[None]:
    """Lock the folder for initdb, start and stop. Raises AwaError with the holder after the
    timeout.
    """
    file = _open(data_dir / "lock")
    try:
        _wait_for(file, data_dir, timeout_s)
        os.ftruncate(file, 0)
        os.pwrite(file, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        os.close(file)


class Membership:
    """A user of the server: a shared lock on the file `users`.

    The last user may stop the server. Creating one requires the folder lock.
    """

    def __init__(self, data_dir: Path) -> None:
        self._file: int | None = _open(data_dir / "users")
        fcntl.flock(self._file, fcntl.LOCK_SH)

    def leave(self) -> bool:
        """Release the shared lock, and return whether no user is left. Requires the folder lock."""
        if self._file is None:
            return False
        file, self._file = self._file, None
        try:
            fcntl.flock(file, fcntl.LOCK_UN)
            return _try_exclusive(file)
        finally:
            fcntl.flock(file, fcntl.LOCK_UN)  # a forked child may keep the file open
            os.close(file)


def is_used(data_dir: Path) -> bool:
    """Return whether any process uses this server. Requires the folder lock."""
    file = _open(data_dir / "users")
    try:
        return not _try_exclusive(file)
    finally:
        os.close(file)


def _open(path: Path) -> int:
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def _wait_for(file: int, data_dir: Path, timeout_s: float) -> None:
    give_up_at = time.monotonic() + timeout_s
    while not _try_exclusive(file):
        if time.monotonic() >= give_up_at:
            pid = os.pread(file, 20, 0).decode().strip()
            holder = f"process {pid}" if pid else "another process"
            raise AwaError(
                f"{holder} has been starting or stopping {data_dir} for {timeout_s:g} s",
                hint=f"wait for it, or end process {pid}" if pid else "wait for it",
            )
        time.sleep(LOCK_POLL_S)


def _try_exclusive(file: int) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
