"""Create a cluster with initdb. The caller holds the folder lock."""

import re
import shutil
from pathlib import Path

from awa.core.errors import AwaError
from awa.embedded.account import Account
from awa.embedded.binaries import PostgresBinaries, major_of
from awa.embedded.folder import DataFolder, write_private

BUILTIN_LOCALE_SINCE_MAJOR = 17


def make_cluster(
    folder: DataFolder,
    binaries: PostgresBinaries,
    account: Account,
    socket_dir: Path,
    *,
    sync: bool,
) -> None:
    """Run initdb unless there is a cluster. Incomplete ones are deleted. Raises an error for
    another version.
    """
    if folder.cluster.exists():
        _require_same_major(folder, binaries)
        return
    staging = folder.path / "pgdata.new"  # renamed when it is complete
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir(mode=0o700)
    account.own(staging)
    password = socket_dir / "password"
    password.unlink(missing_ok=True)
    write_private(password, folder.password)
    try:
        account.own(password)
        result = account.run(_initdb(binaries, staging, password, sync=sync), folder.path)
    finally:
        password.unlink()
    if result.returncode != 0:
        reasons = re.findall(r"(?:FATAL|error): +(.*)", result.stderr)
        raise AwaError(
            f"initdb failed: {reasons[0] if reasons else result.stderr.strip()}",
            hint=f"check the free space and the permissions of {folder.path}",
        )
    staging.rename(folder.cluster)


def has_lz4(folder: DataFolder, binaries: PostgresBinaries, account: Account) -> bool:
    """Return whether this PostgreSQL supports lz4 compression."""
    name = "default_toast_compression"
    command = [str(binaries.program("postgres")), "-D", str(folder.cluster)]
    return account.run([*command, "-C", name, "-c", f"{name}=lz4"], folder.path).returncode == 0


def _initdb(
    binaries: PostgresBinaries, target: Path, password: Path, *, sync: bool
) -> list[str | Path]:
    locale = ["--locale=C"]
    if binaries.major >= BUILTIN_LOCALE_SINCE_MAJOR:
        locale += ["--locale-provider=builtin", "--builtin-locale=C.UTF-8"]
    return [
        binaries.program("initdb"),
        f"--pgdata={target}",
        "--username=postgres",
        "--encoding=UTF8",
        *locale,
        "--auth-local=trust",  # only the server's user can enter the socket's folder
        "--auth-host=scram-sha-256",
        f"--pwfile={password}",
        "--no-instructions",
        *([] if sync else ["--no-sync"]),
    ]


def _require_same_major(folder: DataFolder, binaries: PostgresBinaries) -> None:
    made_by = (folder.cluster / "PG_VERSION").read_text().strip()
    if major_of(made_by) != binaries.major:
        raise AwaError(
            f"the data in {folder.path} belongs to PostgreSQL {made_by}, but the installed "
            f"version is {binaries.version}",
            hint=f"set AWA_POSTGRES_BIN to PostgreSQL {made_by}, or choose another data folder",
        )
