"""Create an embedded server with full durability, and a new database for each measurement.

The schema of each system is installed once in a template database. Each measurement gets a copy and
starts with a checkpoint, so that it isn't charged for earlier writes.
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import psycopg
from psycopg import sql

from awa.core.errors import AwaError
from awa.embedded.binaries import PostgresBinaries, binaries_in
from awa.embedded.postgres import Server
from awa.embedded.temporary import temporary_server
from bench.cpu import process_cpu_s
from bench.peers import BenchError, System, run
from bench.statements import statement
from tests.pooler.conftest import find_pgbouncer, pooler

# The same for every system. No checkpoint happens during a measurement. WAL files are reused, as on
# a server that has run for a while, because commits wait for the creation of new ones.
SERVER_SETTINGS = {
    "shared_buffers": "2GB",
    "max_wal_size": "32GB",
    "min_wal_size": "4GB",
    "checkpoint_timeout": "60min",
    "max_connections": "200",
    "shared_preload_libraries": "pg_stat_statements",
    "pg_stat_statements.track": "top",
}
# What the embedded server would otherwise change.
POSTGRES_DEFAULTS = {
    "shared_buffers": "128MB",
    "max_wal_size": "1GB",
    "min_wal_size": "80MB",
    "checkpoint_timeout": "5min",
    "random_page_cost": "4",
    "jit": "on",
    "wal_compression": "off",
}
SETTLE_S = 0.1
SETTLE_TIMEOUT_S = 10.0
LZ4_PG_BIN = "LZ4_PG_BIN"
PGBOUNCER_POOL_SIZE = 20  # its default


def lz4_binaries() -> PostgresBinaries | None:
    """Return the PostgreSQL with lz4 that the environment names. The embedded one has no lz4."""
    folder = os.environ.get(LZ4_PG_BIN)
    try:
        return binaries_in(Path(folder)) if folder else None
    except AwaError as error:
        raise BenchError(f"{LZ4_PG_BIN} must be a bin folder of PostgreSQL: {error}") from error


def pgbouncer(url: str) -> AbstractContextManager[str]:
    """Start PgBouncer in transaction mode, and yield the database's URL through it."""
    if find_pgbouncer() is None:
        raise BenchError("this row needs PgBouncer")
    return pooler(url, connections=PGBOUNCER_POOL_SIZE)


class Testbed:
    """The server for the measurements. `quick` uses small sizes, which only shows that a row
    works.
    """

    def __init__(
        self, server: Server, *, quick: bool, rounds: int, log: Callable[[str], None]
    ) -> None:
        self.quick = quick
        self.rounds = rounds
        self.log = log
        self.version = server.binaries.version
        self._server = server
        self._templates: set[str] = set()

    def server_cpu_s(self, url: str) -> float:
        """Return the server's CPU time in seconds, after all sessions of this database have
        ended.
        """
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        while self.value(url, "other_sessions") and time.monotonic() < deadline:
            time.sleep(SETTLE_S)
        time.sleep(SETTLE_S)
        return self.current_server_cpu_s()

    def current_server_cpu_s(self) -> float:
        """Return the server's CPU time in seconds, while there are sessions."""
        return process_cpu_s(self._server.pid)

    def settle(self) -> None:
        """Write the operating system's cached data to disk. Otherwise this happens during the
        measurement and delays commits.
        """
        if not self.quick:
            os.sync()

    def scaled(self, full: int, quick: int) -> int:
        """Return the size for a full or a quick run."""
        return quick if self.quick else full

    @contextmanager
    def fresh(
        self,
        system: System,
        name: str = "bench",
        fill: Callable[[Testbed, str], None] | None = None,
    ) -> Iterator[str]:
        """Yield the URL of a new database with the system's schema, and drop it afterwards.

        `fill` adds data to the database at a URL. It runs once, and later databases get a copy.
        """
        template = f"template_{system.runner}{system.release[:8]}{fill.__name__ if fill else ''}"
        with self.connect("postgres") as admin:
            if template not in self._templates:
                self._drop(admin, template)
                self._create(admin, template, "template1")
                run(system, "install", self.url(template))
                if fill is not None:
                    fill(self, self.url(template))
                self._templates.add(template)
            self._drop(admin, name)
            self._create(admin, name, template)
            admin.execute("checkpoint")
            try:
                yield self.url(name)
            finally:
                self._drop(admin, name)

    def program(self, name: str) -> str:
        """Return the path of one of PostgreSQL's programs."""
        return str(self._server.binaries.program(name))

    @contextmanager
    def with_defaults(self) -> Iterator[Testbed]:
        """Yield a testbed whose server has PostgreSQL's default settings."""
        if self.quick:
            yield self
            return
        with temporary_server(settings=POSTGRES_DEFAULTS) as server:
            yield Testbed(server, quick=False, rounds=self.rounds, log=self.log)

    @contextmanager
    def with_lz4(self, *, defaults: bool = False) -> Iterator[Testbed | None]:
        """Yield a testbed whose server has lz4. Without one, only a quick run gets a testbed.

        With `defaults`, the server has PostgreSQL's default settings.
        """
        if binaries := lz4_binaries():
            settings = SERVER_SETTINGS | POSTGRES_DEFAULTS if defaults else SERVER_SETTINGS
            with temporary_server(settings=settings, binaries=binaries) as server:
                yield Testbed(server, quick=self.quick, rounds=self.rounds, log=self.log)
        else:
            self.log(f"{LZ4_PG_BIN} doesn't name a PostgreSQL with lz4")
            yield self if self.quick else None

    def url(self, database: str) -> str:
        """Return the URL of a database on this server."""
        return self._server.url(database)

    @contextmanager
    def connect(self, database_or_url: str) -> Iterator[psycopg.Connection[Any]]:
        """Open an autocommit connection to a database, given by name or URL."""
        is_url = "://" in database_or_url
        url = database_or_url if is_url else self.url(database_or_url)
        with psycopg.connect(url, autocommit=True) as connection:
            yield connection

    def value(self, url: str, name: str, params: dict[str, Any] | None = None) -> Any:
        """Return the single value of a statement in bench/sql."""
        with self.connect(url) as connection:
            row = connection.execute(statement(name).encode(), params).fetchone()
        assert row is not None
        return row[0]

    def _create(self, admin: psycopg.Connection[Any], name: str, template: str) -> None:
        admin.execute(
            sql.SQL(statement("create_database")).format(
                name=sql.Identifier(name), template=sql.Identifier(template)
            )
        )

    def _drop(self, admin: psycopg.Connection[Any], name: str) -> None:
        admin.execute(sql.SQL(statement("drop_database")).format(name=sql.Identifier(name)))
