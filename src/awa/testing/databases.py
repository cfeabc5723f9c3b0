"""Databases for tests. Each is a copy of a migrated one, which takes milliseconds."""

import os
import re
import sys
from collections import ChainMap
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from itertools import count
from typing import Final
from urllib.parse import quote, urlsplit

import psycopg
from psycopg import sql

from awa.apps.client.blocking import Client
from awa.apps.client.client import AsyncClient, on_selector_loop
from awa.apps.fleet.fleet import Fleet
from awa.core.db import run
from awa.core.db.errors import mapped_errors
from awa.core.db.pool import Pool
from awa.core.db.urls import checked
from awa.core.errors import AwaError, Conflict
from awa.testing import django

SERVER_VARIABLE: Final = "AWA_TEST_DATABASE_URL"
# Faster, and a crash doesn't matter.
_SETTINGS: Final = {"fsync": "off", "full_page_writes": "off", "max_connections": "200"}

_TEST_NAME: Final = re.compile(r"(?<![a-z])test(s|ing|db)?(?![a-z])", re.IGNORECASE)

_numbers = count(1)


@contextmanager
def server_for_tests() -> Iterator[str]:
    """Return the URL of AWA_TEST_DATABASE_URL, or of an embedded server."""
    if url := os.environ.get(SERVER_VARIABLE):
        yield checked(url)
        return
    if sys.platform == "win32":
        hint = f"on Windows, set {SERVER_VARIABLE} or use WSL"
        raise AwaError("the embedded server needs Linux or macOS", hint=hint)
    from awa.embedded.temporary import memory_base, temporary_server  # not on Windows

    with temporary_server(settings=_SETTINGS, base=memory_base()) as server:
        yield server.url()


@contextmanager
def database(server_url: str, template: str = "template0") -> Iterator[str]:
    """Create a database as a copy of `template`, and drop it after the block. Raises AwaError."""
    name = f"awa_test_{os.getpid()}_{next(_numbers)}"
    names = {"name": sql.Identifier(name), "template": sql.Identifier(template)}
    with mapped_errors(), psycopg.connect(server_url, autocommit=True) as admin:
        admin.execute(run.statement("testing/create_database").format(**names))
    try:
        yield _url_of(server_url, name)
    finally:
        with mapped_errors(), psycopg.connect(server_url, autocommit=True) as admin:
            admin.execute(run.statement("testing/drop_database").format(**names))


@contextmanager
def migrated_template(server_url: str) -> Iterator[str]:
    """Return the name of a database that contains only Awa's schema."""
    with database(server_url) as url:
        with Client(url) as client:
            client.migrate()
        yield urlsplit(url).path.removeprefix("/")


@on_selector_loop
async def reset(client: AsyncClient) -> None:
    """Delete all jobs, schedules, rules and queue settings, for tests that share a database.

    Stop any workers first.

    Args:
        client: The client of the test database. For a fleet, every database is emptied.

    Raises:
        Conflict: If a database's name doesn't contain the word "test". This protects real data.
    """
    members = list(client.databases.values()) if isinstance(client, Fleet) else [client]
    for member in members:
        async with member.connection() as conn:
            if not _TEST_NAME.search(name := conn.info.dbname):
                raise Conflict(
                    f"reset would delete all jobs of {name!r}, whose name lacks the word 'test'",
                    hint=f"use a database such as test_{name}",
                )
    for member in members:
        await empty(member)


@on_selector_loop
async def empty(client: AsyncClient) -> None:
    """Remove the jobs and everything else that a test has left in a migrated database."""
    async with client.connection() as conn:
        if used := await run.rows(conn, "testing/used_tables"):
            names = sql.SQL(", ").join(sql.Identifier("awa", table["name"]) for table in used)
            await run.rows_of(conn, run.statement("testing/empty_tables").format(names=names))


def _url_of(server_url: str, name: str) -> str:
    parts = urlsplit(server_url)
    query = f"?{parts.query}" if parts.query else ""
    return f"{parts.scheme}://{parts.netloc}/{quote(name)}{query}"


def copy_client(client: AsyncClient, database: str | Pool) -> AsyncClient:
    """Create a client for another database, with the same tasks, declared rules and settings.

    Tasks that are registered later are known to both clients.

    Args:
        client: The client to copy.
        database: The URL or connection pool of the other database.

    Returns:
        The copy. Function tasks enqueue through it until it is closed.
    """
    copy = AsyncClient(database, settings=client.settings, app=client.app)
    copy.tasks = client.tasks
    copy.declared_rules = ChainMap({}, client.declared_rules)
    client._connector.producer = copy
    return copy


@asynccontextmanager
async def use_database(client: AsyncClient, url: str) -> AsyncIterator[AsyncClient]:
    """Point the application's client at a test database during an `async with` block.

    Args:
        client: The application's client.
        url: The URL of the test database.

    Yields:
        The same client. After the block, it uses its original database again.
    """
    with elsewhere(client, url):
        try:
            yield client
        finally:
            await client.close()


@contextmanager
def elsewhere(client: AsyncClient, url: str) -> Iterator[None]:
    """Temporarily connect a client to another database. `close` then leaves its worker running."""
    node, client._node = client._node, None
    try:
        with client._connected_to(url):
            django.warn_about_other_database(client.tasks, url)
            yield
    finally:
        client._node = node
