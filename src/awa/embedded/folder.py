"""The layout and permissions of a data folder.

<data folder>/      belongs to the current user; the server's user can pass through it
  lock, users       see `locks`
  password          for TCP connections; only the current user can read it
  server.log        the server writes to an inherited file descriptor
  pgdata/           the cluster; belongs to the server's user
  socket            the socket's folder, or a link to it if the path would be too long
"""

import os
import secrets
import stat
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from awa.core.errors import AwaError
from awa.embedded.account import Account, require_reach

# 104 bytes on macOS and 108 on Linux, with a final zero
SOCKET_PATH_LIMIT_BYTES = 103
SOCKET_BASES = (Path("/tmp"), Path("/var/tmp"))
LOG_LIMIT_BYTES = 20_000_000


@dataclass(frozen=True, slots=True)
class DataFolder:
    """The paths of an embedded server."""

    path: Path

    @property
    def cluster(self) -> Path:
        """PostgreSQL's data directory."""
        return self.path / "pgdata"

    @property
    def log(self) -> Path:
        """The server's log."""
        return self.path / "server.log"

    @property
    def socket(self) -> Path:
        """The folder of the Unix socket, or a link to it."""
        return self.path / "socket"

    @property
    def password(self) -> str:
        """The password for TCP, created at the first call."""
        file = self.path / "password"
        if not file.exists():
            write_private(file, secrets.token_urlsafe(24))
        return file.read_text()


def write_private(path: Path, text: str) -> None:
    """Create a file that only this user can read. Links aren't followed."""
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as out:
        out.write(text)


def prepare_folder(folder: DataFolder, account: Account) -> None:
    """Create the folder and give the server's user access. Raises an error if it contains other
    files.
    """
    require_reach(account, next(path for path in folder.path.parents if path.is_dir()))
    _make_with_parents(folder.path, account)
    if not (folder.path / "lock").exists() and any(folder.path.iterdir()):
        raise AwaError(
            f"{folder.path} is not empty and is not the data folder of an embedded server",
            hint="choose an empty or a new folder",
        )
    if folder.path.stat().st_uid != os.geteuid():
        raise AwaError(
            f"{folder.path} belongs to another user",
            hint="run this as that user, or choose another data folder",
        )
    folder.path.chmod(0o700 if account.uid is None else 0o711)
    require_reach(account, folder.path)


def prepare_socket_dir(folder: DataFolder, account: Account) -> Path:
    """Return the folder of the Unix socket, with a path that is short enough.

    Removes files of a killed server, which could prevent the start.
    """
    target = _known_socket_dir(folder, account) or _new_socket_dir(folder, account)
    for leftover in target.glob(".s.PGSQL.*"):
        leftover.unlink()
    return target


def remove_socket_dir(folder: DataFolder) -> None:
    """Remove the socket's folder if it is outside the data folder."""
    if folder.socket.is_symlink():
        target = folder.socket.readlink()
        folder.socket.unlink()
        if target.is_dir() and not any(target.iterdir()):
            target.rmdir()


def open_log(folder: DataFolder) -> IO[bytes]:
    """Open the log. Only this user can read it, because it may quote statements.

    A large log is renamed first, replacing the previous one.
    """
    if folder.log.exists() and folder.log.stat().st_size > LOG_LIMIT_BYTES:
        folder.log.replace(folder.log.with_suffix(".log.1"))
    return os.fdopen(os.open(folder.log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab")


def _known_socket_dir(folder: DataFolder, account: Account) -> Path | None:
    link = folder.socket
    target = link.readlink() if link.is_symlink() else link
    with suppress(FileNotFoundError):
        status = target.lstat()
        if stat.S_ISDIR(status.st_mode) and status.st_uid == (account.uid or os.geteuid()):
            return target
    if link.is_symlink():
        link.unlink()
    return None


def _new_socket_dir(folder: DataFolder, account: Account) -> Path:
    target = folder.socket
    if len(os.fsencode(target / ".s.PGSQL.65535")) > SOCKET_PATH_LIMIT_BYTES:
        base = next((base for base in SOCKET_BASES if account.can_enter(base)), SOCKET_BASES[0])
        target = Path(tempfile.mkdtemp(prefix="awa-socket-", dir=base))
        folder.socket.symlink_to(target)
    else:
        target.mkdir(mode=0o700, exist_ok=True)
    account.own(target)
    return target


def _make_with_parents(path: Path, account: Account) -> None:
    if path.is_dir():
        return
    if path.exists():
        raise AwaError(f"{path} is not a folder", hint="choose an empty or a new folder")
    _make_with_parents(path.parent, account)
    path.mkdir(exist_ok=True)
    if account.uid is not None:
        path.chmod(0o755)  # regardless of the umask, because the folder is new
