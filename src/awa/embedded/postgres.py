"""An embedded PostgreSQL server in a folder, without a system service or root's rights.

    with start_server(Path("data")) as server:
        psycopg.connect(server.url())

Processes that name the same folder share the server, and the last one stops it. If a process dies,
the server continues, and the next `start_server` uses it.
"""

import socket
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self
from urllib.parse import quote

from awa.core.errors import AwaError
from awa.embedded.account import HINT_DATA_DIR, Account, choose_account
from awa.embedded.binaries import PostgresBinaries, find_binaries
from awa.embedded.folder import DataFolder, prepare_folder, prepare_socket_dir, remove_socket_dir
from awa.embedded.initdb import has_lz4, make_cluster
from awa.embedded.locks import Membership, folder_lock
from awa.embedded.pidfile import STOPPING, Postmaster, running_postmaster
from awa.embedded.process import StopMode, launch, shut_down, wait_until_gone, wait_until_ready
from awa.embedded.relocate import reachable_binaries
from awa.embedded.settings import refuse_managed, server_settings

START_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 60.0
LOCK_TIMEOUT_S = 300.0
SOCKET_PORT = 5432  # part of the socket's file name only


def start_server(
    data_dir: Path,
    *,
    settings: Mapping[str, str] | None = None,
    tcp_port: int | None = None,
    binaries: PostgresBinaries | None = None,
    start_timeout_s: float = START_TIMEOUT_S,
) -> Server:
    """Start the server of this data folder, or use it if it is running.

    `settings` apply if the server is started here. `tcp_port` enables TCP on loopback with a
    generated password; 0 takes a free port. `start_timeout_s` limits the time without progress, so
    a long recovery is waited for. Raises AwaError.
    """
    refuse_managed(settings or {})
    try:
        folder = DataFolder(data_dir.expanduser().resolve())
        account = choose_account(folder.cluster)
        prepare_folder(folder, account)
    except (OSError, RuntimeError) as error:  # RuntimeError: the user has no home folder
        message = f"can't use the data folder {data_dir}: {error}"
        raise AwaError(message, hint=HINT_DATA_DIR) from error
    programs = binaries or find_binaries()
    return Server(folder, account, programs, dict(settings or {}), tcp_port, start_timeout_s)


@dataclass(eq=False)
class Server:
    """A running server, as returned by `start_server`."""

    _folder: DataFolder
    _account: Account
    binaries: PostgresBinaries
    _settings: Mapping[str, str]
    _tcp_port: int | None
    _start_timeout_s: float

    def __post_init__(self) -> None:
        with folder_lock(self.data_dir, LOCK_TIMEOUT_S):
            self._membership = Membership(self.data_dir)
            try:
                self._adopt_or_start()
            except BaseException:
                self._membership.leave()
                raise

    @property
    def data_dir(self) -> Path:
        """The data folder."""
        return self._folder.path

    @property
    def log(self) -> Path:
        """The server's log."""
        return self._folder.log

    @property
    def pid(self) -> int | None:
        """The server's process id, or None while it isn't running."""
        postmaster = running_postmaster(self._folder.cluster)
        return postmaster.pid if postmaster else None

    def url(self, dbname: str = "postgres") -> str:
        """Return the URL for the Unix socket, as superuser. It doesn't change when the server
        restarts.
        """
        postmaster = self._last_seen
        host = quote(str(postmaster.socket_dir), safe="")
        port = postmaster.port
        return f"postgresql:///{quote(dbname, safe='')}?host={host}&port={port}&user=postgres"

    def tcp_url(self, dbname: str = "postgres") -> str:
        """Return the URL for TCP on loopback. Requires `tcp_port`."""
        postmaster = self._last_seen
        if not postmaster.listens:
            raise AwaError(
                "the embedded server has no TCP port", hint="start the server with tcp_port"
            )
        password = quote(self._folder.password, safe="")
        return (
            f"postgresql://postgres:{password}@127.0.0.1:{postmaster.port}/{quote(dbname, safe='')}"
        )

    def stop(self, mode: StopMode = "fast", timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Release the server, and stop it if no other process uses it."""
        with folder_lock(self._folder.path, LOCK_TIMEOUT_S):
            if self._membership.leave():
                shut_down(self._folder, mode, timeout_s)
                remove_socket_dir(self._folder)

    def halt(self, mode: StopMode = "fast", timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Stop the server now, even if others use it. `restart` starts it again with the same
        URL.
        """
        with folder_lock(self._folder.path, LOCK_TIMEOUT_S):
            shut_down(self._folder, mode, timeout_s)

    def restart(self, mode: StopMode = "fast", timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Restart the server, even if others use it."""
        with folder_lock(self._folder.path, LOCK_TIMEOUT_S):
            shut_down(self._folder, mode, timeout_s)
            self._adopt_or_start()

    def _adopt_or_start(self) -> None:
        self._last_seen = self._adopt() or self._start()
        if self._tcp_port is not None and not self._last_seen.listens:
            raise AwaError(
                f"the server in {self._folder.path} is running without a TCP port",
                hint="stop it first, or leave tcp_port out",
            )

    def _adopt(self) -> Postmaster | None:
        """Return the running server when it is ready, or None. Its settings don't change."""
        postmaster = running_postmaster(self._folder.cluster)
        if postmaster is None:
            return None
        if postmaster.status.startswith(STOPPING):
            wait_until_gone(postmaster.pid, STOP_TIMEOUT_S)
            return None
        return wait_until_ready(self._folder, postmaster.pid, self._start_timeout_s)

    def _start(self) -> Postmaster:
        folder = self._folder
        account = self._account
        programs = reachable_binaries(self.binaries, account)
        socket_dir = prepare_socket_dir(folder, account)
        sync = self._settings.get("fsync", "on") != "off"
        make_cluster(folder, programs, account, socket_dir, sync=sync)
        settings = server_settings(
            self._settings,
            socket_dir=socket_dir,
            port=SOCKET_PORT if self._tcp_port is None else self._tcp_port or _free_port(),
            tcp=self._tcp_port is not None,
            lz4=has_lz4(folder, programs, account),
        )
        return launch(folder, programs, account, settings, self._start_timeout_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port
