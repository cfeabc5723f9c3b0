"""Unusual defaults of a role or database do no harm."""

import os
import re
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.core.db import run
from awa.core.db.catalog import STORAGES, Storage, definitions, migrations
from tests.conftest import STORAGE
from tests.fixtures.server_defaults import DEFAULTS, run_jobs, set_defaults


@pytest.mark.parametrize("storage", STORAGES)
def test_functions_mean_the_same_without_standard_conforming_strings(storage: Storage) -> None:
    """SQL programs call them with their own settings. Only E'…' always reads backslashes alike."""
    sources = [source for _, source in (*migrations(storage), *definitions(storage))]
    code = re.sub(r"--.*", "", "\n".join(sources))
    literals = re.findall(r"(\bE)?('(?:[^']|'')*'(?:\s*\n\s*'(?:[^']|'')*')*)", code)
    assert len(literals) > 100
    assert [text for prefix, text in literals if "\\" in text and not prefix] == []


async def test_plans_are_not_compiled(database_url: str) -> None:
    """Compiling the plans of maintenance takes longer than its time limit."""
    set_defaults(database_url, {"jit": "on"})
    async with awa.AsyncClient(database_url) as client, client.connection() as conn:
        assert await setting(conn, "jit") == "off"
    async with await psycopg.AsyncConnection.connect(database_url) as pooled:
        assert await setting(pooled, "jit") == "on"
        limits = dict.fromkeys(("statement_ms", "lock_ms", "idle_ms"), 60_000)
        await run.row(pooled, "engine/enter_barrier", {"name": "maintenance", **limits})
        assert await setting(pooled, "jit") == "off"


async def setting(conn: psycopg.AsyncConnection[Any], name: str) -> str:
    """Return the value of a setting in this session."""
    cursor = await conn.execute("SELECT current_setting(%s)", (name,))
    (value,) = await cursor.fetchone() or ("",)
    return str(value)


async def test_jobs_run_with_unusual_defaults(empty_database_url: str) -> None:
    set_defaults(empty_database_url, DEFAULTS)
    async with awa.AsyncClient(empty_database_url) as client:
        await client.migrate(storage=STORAGE)
        await run_jobs(client)
        async with client.connection() as pooled, await client.connect_listener() as listening:
            for conn in (pooled, listening):
                assert await setting(conn, "idle_session_timeout") == "0"


@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
async def test_jobs_run_in_databases_with_other_encodings(server_url: str, encoding: str) -> None:
    name = f"awa_test_{os.getpid()}_{encoding.lower()}"
    with psycopg.connect(server_url, autocommit=True) as admin:
        admin.execute(
            f"CREATE DATABASE {name} TEMPLATE template0 LOCALE 'C' ENCODING {encoding}".encode()
        )
        try:
            async with awa.AsyncClient(make_conninfo(server_url, dbname=name)) as client:
                await client.migrate(storage=STORAGE)
                await run_jobs(client, extra="" if encoding == "LATIN1" else "€")
                job = await client.insert({"to": "né €𝄞\\n"}, kind="k")
                assert (await client.get_job(job.id)).args == {"to": "né €𝄞\\n"}
                if encoding == "LATIN1":
                    with pytest.raises(awa.ValidationError, match="UTF8"):
                        await client.insert({}, kind="k", metadata={"to": "€"})
        finally:
            admin.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())
