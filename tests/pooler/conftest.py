"""PgBouncer in transaction mode between the test and its database."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from awa.embedded.account import choose_account
from awa.embedded.temporary import temporary_base
from tests.fixtures.waiting import until

PORT = 6432
SERVER_CONNECTIONS = 3
CONFIGURATION = """
[databases]
* = host={host} port={port} user=postgres

[pgbouncer]
pool_mode = {mode}
default_pool_size = {connections}
unix_socket_dir = {folder}
listen_port = {own_port}
auth_type = any
server_login_retry = 1
pidfile = {folder}/pgbouncer.pid
"""


@pytest.fixture
def pooled_url(database_url: str) -> Iterator[str]:
    """The URL of this test's database through PgBouncer with few server connections."""
    with pooler(database_url) as url:
        yield url


@contextmanager
def pooler(
    database_url: str, mode: str = "transaction", connections: int = SERVER_CONNECTIONS
) -> Iterator[str]:
    """Start PgBouncer in front of this database, and yield the URL that leads through it."""
    program = find_pgbouncer()
    if program is None:
        skip_unless_required("PgBouncer is not installed")
    folder = Path(tempfile.mkdtemp(prefix="awa-pooler-", dir=temporary_base()))
    try:
        process = start(program, folder, database_url, mode, connections)
        try:
            url = database_url_through(folder, database_url)
            until(lambda: accepts_connections(url, process))
            yield url
        finally:
            process.kill()
            process.wait()
    finally:
        shutil.rmtree(folder)


def find_pgbouncer() -> str | None:
    """Return the path of PgBouncer, if it is installed."""
    return shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")


def skip_unless_required(reason: str) -> NoReturn:
    """Skip a test for a missing program. In CI, fail instead."""
    if os.environ.get("AWA_TEST_POOLER") == "required":
        pytest.fail(reason)
    pytest.skip(reason)


def start(
    program: str, folder: Path, database_url: str, mode: str, connections: int
) -> subprocess.Popen[bytes]:
    account = choose_account()
    server = conninfo_to_dict(database_url)
    configuration = folder / "pgbouncer.ini"
    configuration.write_text(
        CONFIGURATION.format(
            host=server["host"],
            port=server.get("port", 5432),
            connections=connections,
            folder=folder,
            own_port=PORT,
            mode=mode,
        )
    )
    for path in (folder, configuration):
        account.own(path)
    with (folder / "log").open("wb") as log:
        return account.launch([program, str(configuration)], folder, log)


def database_url_through(folder: Path, database_url: str) -> str:
    name = conninfo_to_dict(database_url)["dbname"]
    return f"postgresql:///{name}?host={folder}&port={PORT}&user=postgres"


def accepts_connections(url: str, process: subprocess.Popen[bytes]) -> bool:
    assert process.poll() is None, "PgBouncer did not start"
    try:
        psycopg.connect(url, connect_timeout=60).close()
    except psycopg.OperationalError:
        return False
    return True
