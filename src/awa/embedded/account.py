"""The user that runs the server, because PostgreSQL refuses to run as root.

As root, child processes use an existing unprivileged account. Permissions above the data folder
never change; if the account can't reach it, the error names the folder that prevents it.
"""

import os
import pwd
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from awa.core.errors import AwaError

CANDIDATES = ("nobody", "postgres", "daemon")
COMMAND_TIMEOUT_S = 300
HINT_URL = "use an existing server with --database-url instead"
HINT_DATA_DIR = "set AWA_DATA_DIR to a folder that this user can write to"
_KEPT_VARIABLES = ("PATH", "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH")


@dataclass(frozen=True, slots=True)
class Account:
    """A system user for child processes. If the ids are None, it is the current user."""

    name: str
    uid: int | None
    gid: int | None

    def run(self, command: Sequence[str | Path], cwd: Path) -> subprocess.CompletedProcess[str]:
        """Run a program as this user, and return its output."""
        return self._call(
            subprocess.run, command, cwd, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S
        )

    def launch(
        self, command: Sequence[str | Path], cwd: Path, log: IO[bytes]
    ) -> subprocess.Popen[bytes]:
        """Start a program as this user, in its own session, so that Ctrl-C doesn't reach it."""
        return self._call(
            subprocess.Popen, command, cwd, stdout=log, stderr=log, start_new_session=True
        )

    def can_enter(self, folder: Path) -> bool:
        """Return whether this user can use a folder, including all folders above it."""
        if self.uid is None:
            return os.access(folder, os.X_OK)
        return self.run(["/bin/sh", "-c", 'cd -- "$1"', "sh", folder], Path("/")).returncode == 0

    def own(self, path: Path) -> None:
        """Make this user the owner of a path."""
        if self.uid is not None and self.gid is not None:
            os.chown(path, self.uid, self.gid, follow_symlinks=False)

    def _call[T](
        self, start: Callable[..., T], command: Sequence[str | Path], cwd: Path, **options: Any
    ) -> T:
        environment = {name: os.environ[name] for name in _KEPT_VARIABLES if name in os.environ}
        try:
            return start(
                command,
                cwd=cwd,
                env=environment | {"LC_ALL": "C"},
                user=self.uid,
                group=self.gid,
                extra_groups=None if self.uid is None else [],
                umask=0o077,
                stdin=subprocess.DEVNULL,
                **options,
            )
        except (OSError, subprocess.SubprocessError) as error:
            raise AwaError(
                f"could not run a program of PostgreSQL as the user {self.name}: {error}",
                hint=HINT_URL,
            ) from error


def choose_account(cluster: Path | None = None) -> Account:
    """Return the current user, or as root the owner of an existing cluster or the first
    unprivileged account.
    """
    if os.geteuid() != 0:
        return Account(_name_of(os.geteuid()), None, None)
    if cluster and cluster.exists() and (owner := cluster.stat().st_uid) != 0:
        return _account(pwd.getpwuid(owner))
    for name in CANDIDATES:
        try:
            return _account(pwd.getpwnam(name))
        except KeyError:
            continue
    raise AwaError(
        f"PostgreSQL can't run as root, and none of the users {', '.join(CANDIDATES)} exists",
        hint=f"run this as another user, or {HINT_URL}",
    )


def require_reach(account: Account, folder: Path) -> None:
    """Raise AwaError with the folder that this user can't enter, if any."""
    if account.can_enter(folder):
        return
    way = [*reversed(folder.parents), folder]
    obstacle = next((step for step in way if not account.can_enter(step)), folder)
    hint_for_root = f"choose another data folder, such as {default_data_dir()}"
    raise AwaError(
        f"the server runs as the user {account.name}, which has no access to {obstacle}",
        hint=HINT_DATA_DIR if account.uid is None else hint_for_root,
    )


def default_data_dir(name: str = "main") -> Path:
    """Return the default data folder. As root, it is one that the server's user can reach.

    It can start with `~`, which `start_server` expands.
    """
    if os.geteuid() == 0:
        return Path("/var/lib/awa") / name
    home = os.environ.get("XDG_DATA_HOME") or "~/.local/share"
    return Path(home) / "awa" / name


def _account(entry: pwd.struct_passwd) -> Account:
    return Account(entry.pw_name, entry.pw_uid, entry.pw_gid)


def _name_of(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
