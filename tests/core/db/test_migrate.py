"""Migrations run once and in order, and never on an unknown schema."""

import asyncio
import os
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from psycopg import AsyncConnection

from awa.core.db import catalog
from awa.core.db.catalog import LANES, STORAGES, Storage
from awa.core.db.migrate import check_schema, migrate, pending, record, render_sql, storage_of
from awa.core.db.pool import connect
from awa.core.errors import DatabaseError, SchemaNotMigrated, ValidationError
from awa.embedded.binaries import PostgresBinaries, find_binaries

REFERENCE = Path(__file__).parents[3] / "docs" / "internals"


async def _open(url: str) -> AsyncConnection[Any]:
    return await AsyncConnection.connect(url, autocommit=True)


async def test_second_migration_changes_nothing(empty_database_url: str) -> None:
    async with await _open(empty_database_url) as conn:
        first = await pending(conn)
        assert first[:2] == ["0001_common", "0001_lanes"]
        assert await migrate(conn) == first
        assert await pending(conn) == []
        versions = "SELECT oid, xmin FROM pg_proc WHERE pronamespace = 'awa'::regnamespace"
        before = await (await conn.execute(versions)).fetchall()
        assert await migrate(conn) == []
        assert await (await conn.execute(versions)).fetchall() == before
        await check_schema(conn)


async def test_migration_repairs_a_function_that_was_dropped(conn: AsyncConnection[Any]) -> None:
    await conn.execute("DROP FUNCTION awa.set_node_number")
    assert await migrate(conn) == []
    await conn.execute("SELECT awa.set_node_number(1)")


async def test_migrations_work_in_separate_transactions(
    empty_database_url: str,
) -> None:
    """An older version may have created the database, so the migrations can't rely on one
    transaction.
    """
    known = catalog.migrations()
    async with await _open(empty_database_url) as conn:
        for name, source in known:
            await _apply_alone(conn, name, source)
        assert await migrate(conn) == ["definitions"]
        await check_schema(conn)


async def test_an_upgrade_applies_only_new_migrations_and_keeps_jobs(
    conn: AsyncConnection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    await conn.execute("SELECT awa.enqueue('send_email', '{}', 'email')")
    released = catalog.migrations
    new = ("9000_new", "ALTER TABLE awa.lanes ADD COLUMN colour text DEFAULT 'red'")
    monkeypatch.setattr(catalog, "migrations", lambda storage=LANES: (*released(storage), new))

    assert await pending(conn) == ["9000_new"]
    with pytest.raises(SchemaNotMigrated, match="9000_new"):
        await check_schema(conn)
    assert await migrate(conn) == ["9000_new"]
    await check_schema(conn)

    cursor = await conn.execute("SELECT colour FROM awa.lanes JOIN awa.jobs USING (queue)")
    assert await cursor.fetchall() == [("red",)]


async def _apply_alone(conn: AsyncConnection[Any], name: str, source: str) -> None:
    async with conn.transaction():
        await conn.execute(catalog.text("db/migrations_table").encode())
        await conn.execute(source.encode())
        await record(conn, name, catalog.checksum(source))


async def test_concurrent_migrations_wait_for_each_other(empty_database_url: str) -> None:
    async with await _open(empty_database_url) as one, await _open(empty_database_url) as two:
        applied = await asyncio.gather(migrate(one), migrate(two))
    assert sorted(len(names) > 0 for names in applied) == [False, True]


async def test_missing_schema_is_reported(empty_database_url: str) -> None:
    async with await _open(empty_database_url) as conn:
        with pytest.raises(SchemaNotMigrated, match="awa migrate"):
            await check_schema(conn)


async def test_newer_schema_is_rejected(conn: AsyncConnection[Any]) -> None:
    await conn.execute("INSERT INTO awa.schema_migrations VALUES ('9999_from_the_future', 'x')")
    for refuse in (check_schema, migrate, pending):
        with pytest.raises(SchemaNotMigrated, match="9999_from_the_future"):
            await refuse(conn)


@pytest.mark.lanes
async def test_changed_migration_is_rejected(conn: AsyncConnection[Any]) -> None:
    await conn.execute(
        "UPDATE awa.schema_migrations SET checksum = 'other' WHERE name = '0001_lanes'"
    )
    with pytest.raises(SchemaNotMigrated, match="0001_lanes"):
        await migrate(conn)


async def test_changed_functions_are_replaced(
    conn: AsyncConnection[Any],
) -> None:
    await conn.execute("DROP FUNCTION awa.promote(int, timestamptz)")
    await conn.execute(
        "UPDATE awa.schema_migrations SET checksum = 'older' WHERE name = 'definitions'"
    )
    assert await migrate(conn) == ["definitions"]
    cursor = await conn.execute("SELECT awa.promote(1)")
    assert await cursor.fetchone() == (0,)


async def test_failed_migration_leaves_nothing_behind(empty_database_url: str) -> None:
    async with await _open(empty_database_url) as conn:
        await conn.execute("CREATE SCHEMA awa")
        await conn.execute("CREATE TABLE awa.leases (name text)")
        with pytest.raises(DatabaseError, match="already exists"):
            await migrate(conn)
        cursor = await conn.execute("SELECT to_regclass('awa.ready_entries')")
        assert await cursor.fetchone() == (None,)


async def test_migration_starts_again_after_a_deadlock(
    conn: AsyncConnection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    released = catalog.migrations
    once = "IF nextval('awa.job_positions') = 1 THEN RAISE deadlock_detected; END IF"
    new = ("9000_new", f"DO $$ BEGIN {once}; END $$")
    monkeypatch.setattr(catalog, "migrations", lambda storage=LANES: (*released(storage), new))
    assert await migrate(conn) == ["9000_new"]


async def test_migration_ignores_the_limits_of_the_role(
    empty_database_url: str, monkeypatch: pytest.MonkeyPatch, server_version: int
) -> None:
    limits = ["statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout"]
    limits += ["transaction_timeout"] if server_version >= 17 else []
    released = catalog.migrations
    columns = ", ".join(f"current_setting('{name}') AS {name}" for name in limits)
    new = ("9000_new", f"CREATE TABLE awa.limits AS SELECT {columns}")
    monkeypatch.setattr(catalog, "migrations", lambda storage=LANES: (*released(storage), new))
    async with await _open(empty_database_url) as conn:
        for name in limits:
            await conn.execute(f"SET {name} = '30s'".encode())
        await migrate(conn)
        cursor = await conn.execute("TABLE awa.limits")
        assert await cursor.fetchone() == ("0",) * len(limits)


@pytest.mark.parametrize(
    "setting", ["citus.enable_ddl_propagation", "citus.use_citus_managed_tables"]
)
async def test_citus_does_not_repeat_a_migration_on_its_other_nodes(
    empty_database_url: str, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    """Other servers accept the setting, too, so this test shows its value there."""
    released = catalog.migrations
    new = ("9000_new", f"CREATE TABLE awa.seen AS SELECT current_setting('{setting}') AS value")
    monkeypatch.setattr(catalog, "migrations", lambda storage=LANES: (*released(storage), new))
    async with await _open(empty_database_url) as conn:
        await conn.execute(f"SET {setting} = 'on'".encode())
        await migrate(conn)
        cursor = await conn.execute(f"SELECT value, current_setting('{setting}') FROM awa.seen")
        assert await cursor.fetchone() == ("off", "on")


async def test_invalid_url_is_rejected_without_being_printed() -> None:
    with pytest.raises(ValidationError) as refused:
        await connect("postgresql://user:s3cret@host:port:port/x?=")
    assert "s3cret" not in str(refused.value)


@pytest.fixture
def pg_dump(pg_binaries: PostgresBinaries | None) -> Path:
    return (pg_binaries or find_binaries()).bin_dir / "pg_dump"


@pytest.mark.parametrize("storage", STORAGES)
async def test_migrated_and_scripted_databases_match_the_committed_schema(
    empty_database_url: str, pg_dump: Path, server_version: int, storage: Storage
) -> None:
    async with await _open(empty_database_url) as conn:
        await migrate(conn, storage)
        migrated = _schema(pg_dump, empty_database_url)
        # The script of `awa migrate --sql` creates the same schema.
        await conn.execute("DROP SCHEMA awa CASCADE")
        await conn.execute(render_sql(storage).encode())
    assert _schema(pg_dump, empty_database_url) == migrated
    committed = REFERENCE / ("schema.sql" if storage == LANES else f"schema-{storage}.sql")
    if os.environ.get("AWA_RENEW_SCHEMA"):
        committed.write_text(migrated)
    # The committed text is from PostgreSQL 18. Other versions print some defaults differently.
    if server_version == 18:
        assert committed.read_text() == migrated, "renew it: make schema"


@pytest.mark.parametrize("storage", STORAGES)
async def test_migration_keeps_the_storage_engine(
    empty_database_url: str, storage: Storage
) -> None:
    async with await _open(empty_database_url) as conn:
        await migrate(conn, storage)
        assert await storage_of(conn) == storage
        assert await (await conn.execute("SELECT awa.storage()")).fetchone() == (storage,)
        assert await migrate(conn) == await migrate(conn, storage) == []
        (other,) = (one for one in STORAGES if one != storage)
        with pytest.raises(ValidationError, match=f"{storage}.*{other}"):
            await migrate(conn, other)
        await check_schema(conn)


def _schema(pg_dump: Path, url: str) -> str:
    command = [str(pg_dump), "--schema-only", "--no-owner", "--no-privileges", "--schema=awa"]
    dumped = subprocess.run(
        [*command, "--exclude-table=awa.*_[0-9]", f"--dbname={url}"],
        check=True,
        capture_output=True,
        text=True,
    ).stdout
    kept = [
        line for line in dumped.splitlines() if line and not line.startswith(("--", "\\", "SET "))
    ]
    # The functions are in files of their own. This text contains only their tables.
    return re.sub(
        r"CREATE (?:FUNCTION|PROCEDURE) .*?(?:AS \$(_*)\$.*?\$\1\$|\n    RETURN .*?|\nEND);\n",
        "",
        "\n".join(kept) + "\n",
        flags=re.DOTALL,
    )
