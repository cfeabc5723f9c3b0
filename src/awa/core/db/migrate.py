"""Migrate a database to the schema of this version.

Migrations are applied once, in order, and never change after a release. Functions and views are
applied again when one has changed. Everything happens in one transaction, which also repairs a
database that was restored into another cluster. The storage is chosen with the first migration.

During a deploy, old and new programs use the same schema. The schema records its version and the
oldest program that can work with it. A program never changes a newer schema.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from time import monotonic
from typing import Final

from psycopg.errors import DeadlockDetected

from awa.core.db import catalog, run
from awa.core.db.catalog import CANONICAL, LANES, STORAGES, Storage
from awa.core.db.errors import mapped_errors
from awa.core.db.run import Connection, Row
from awa.core.errors import DatabaseError, FieldProblem, SchemaNotMigrated, ValidationError
from awa.core.logs import Log

# The version of this program's schema. Raise it with each new migration, and with the first change
# of a function or view after a release.
SCHEMA_VERSION: Final = 20
# The schema version of the oldest program that can work with this schema. Raise it with a migration
# that removes something, one release after the last program that used it.
OLDEST_PROGRAM: Final = 1

DEFINITIONS = "definitions"
MINIMUM_SERVER_VERSION = 150000
DEADLOCK_RETRIES: Final = 5
MIGRATION_WAIT_S: Final = 600.0
MIGRATION_CHECK_S: Final = 1.0

log = Log("awa")


async def migrate(conn: Connection, storage: Storage | None = None) -> list[str]:
    """Apply what is missing, and return its names.

    `storage` is that of a new schema (None: lanes), or must match the existing one. Raises
    SchemaNotMigrated if the schema needs a newer program, ValidationError for a different storage,
    and DatabaseError for a server older than PostgreSQL 15.
    """
    _check_server(conn)
    for _ in range(DEADLOCK_RETRIES):
        try:
            return await _migrate(conn, storage)
        except DatabaseError as error:
            # Running programs lock the tables in a different order than a migration does.
            if not isinstance(error.__cause__, DeadlockDetected):
                raise
            log.warning("the migration ran into a deadlock and starts again")
    return await _migrate(conn, storage)


async def _migrate(conn: Connection, storage: Storage | None) -> list[str]:
    async with conn.transaction():
        await _run_script(conn, catalog.text("db/migrations_table"))
        chosen = _agreed(storage, await storage_of(conn))
        missing = await _missing(conn, chosen)
        for name in missing:
            if name != DEFINITIONS:
                await apply(conn, name, chosen)
        if missing or (await run.value(conn, "db/is_exposed") and not await is_newer(conn)):
            await define(conn, chosen)
            await run.count(conn, "db/note_objects")
        await run.value(conn, "awa.recover_after_restore")
    return missing


async def pending(conn: Connection, storage: Storage | None = None) -> list[str]:
    """Return what `migrate` would apply, without changing anything."""
    if not await run.value(conn, "db/schema_exists"):
        return [name for name, _ in catalog.migrations(storage or LANES)] + [DEFINITIONS]
    return await _missing(conn, _agreed(storage, await storage_of(conn)))


async def storage_of(conn: Connection) -> Storage | None:
    """Return the storage of the schema, or None if there is no schema."""
    applied = {row["name"] for row in await run.rows(conn, "db/applied")}
    for storage in STORAGES:
        if applied & _own_migrations(storage):
            return storage
    return None


async def apply(conn: Connection, name: str, storage: Storage) -> None:
    """Apply one migration and record it."""
    source = dict(catalog.migrations(storage))[name]
    await _run_script(conn, source)
    await record(conn, name, catalog.checksum(source))


async def check_schema(conn: Connection) -> None:
    """Raise SchemaNotMigrated unless this program can work with the schema."""
    missing = await pending(conn)
    if not missing:
        return
    if missing == [DEFINITIONS]:
        found = "the database's functions and views belong to another version of Awa"
    else:
        found = (
            "the database's schema lacks "
            f"{', '.join(name for name in missing if name != DEFINITIONS)}"
        )
    raise SchemaNotMigrated(found, hint="run: awa migrate")


async def wait_for_migration(
    connect: Callable[[], AbstractAsyncContextManager[Connection]],
) -> None:
    """Wait while the schema is older than this program.

    A deploy may start workers and `awa migrate` at the same time. Raises SchemaNotMigrated if there
    is no schema, if it needs a newer program, and after `MIGRATION_WAIT_S`.
    """
    until_s = monotonic() + MIGRATION_WAIT_S
    is_waiting = False
    while True:
        async with connect() as conn:
            missing = await pending(conn)
            if not missing:
                return
            if monotonic() > until_s or not await run.value(conn, "db/schema_exists"):
                await check_schema(conn)
        if not is_waiting:
            log.warning("waiting for `awa migrate`, which has to apply %s", ", ".join(missing))
            is_waiting = True
        await asyncio.sleep(MIGRATION_CHECK_S)


async def is_newer(conn: Connection) -> bool:
    """Return whether a newer program has migrated the schema."""
    return _version_of(await run.rows(conn, "db/applied")) > SCHEMA_VERSION


def render_sql(storage: Storage = LANES) -> str:
    """Return the whole schema as one SQL script."""
    parts = [catalog.text("db/migrations_table") + ";", catalog.text("db/define_freely") + ";"]
    for name, source in (*catalog.migrations(storage), *catalog.definitions(storage)):
        parts.append(f"-- {name}\n{source}")
    for name, checksum in _checksums(storage).items():
        statement = catalog.text("db/record") + ";"
        for parameter, value in _record_of(name, checksum).items():
            statement = statement.replace(f"%({parameter})s", f"'{value}'")
        parts.append(statement)
    parts.append(catalog.text("db/note_objects") + ";")
    return "BEGIN;\n" + "\n".join(parts) + "\nCOMMIT;\n"


async def _missing(conn: Connection, storage: Storage) -> list[str]:
    rows = await run.rows(conn, "db/applied")
    if _version_of(rows) > SCHEMA_VERSION:
        _check_program(rows)
        return []
    applied = {row["name"]: row["checksum"] for row in rows}
    ours = _checksums(storage)
    unknown = sorted(set(applied) - set(ours))
    if unknown:
        raise SchemaNotMigrated(
            "the database schema is newer than this program; unknown migrations: "
            f"{', '.join(unknown)}",
            hint="upgrade awa-jobs, or connect to another database",
        )
    changed = [name for name in applied if name != DEFINITIONS and applied[name] != ours[name]]
    if changed:
        raise SchemaNotMigrated(
            f"migration {changed[0]} in the database differs from the one in this program",
            hint="the schema may come from a development version; create it again, or restore the "
            "original",
        )
    return [name for name, checksum in ours.items() if applied.get(name) != checksum]


def _version_of(applied: list[Row]) -> int:
    return max((row["version"] for row in applied), default=0)


def _check_program(applied: list[Row]) -> None:
    """Raise SchemaNotMigrated if this program is too old for a newer schema."""
    oldest = max(row["oldest_program"] for row in applied)
    if oldest > SCHEMA_VERSION:
        raise SchemaNotMigrated(
            f"the database schema is newer than this program: it needs a program with schema "
            f"version {oldest}, and this one has {SCHEMA_VERSION}",
            hint="upgrade awa-jobs, or connect to another database",
        )


def _agreed(asked: Storage | None, found: Storage | None) -> Storage:
    if asked and found and asked != found:
        hint = "the storage engine of a schema can't be changed this way"
        if (found, asked) == (CANONICAL, LANES):
            hint = "run: awa storage convert"
        raise ValidationError(
            f"this database's schema has the storage {found}, not {asked}",
            hint=hint,
            fields=[FieldProblem("storage", f"is {found} here")],
        )
    return found or asked or LANES


def _own_migrations(storage: Storage) -> set[str]:
    others = (s for s in STORAGES if s != storage)
    return {name for name, _ in catalog.migrations(storage)}.difference(
        *({name for name, _ in catalog.migrations(other)} for other in others)
    )


def _checksums(storage: Storage) -> dict[str, str]:
    return {name: catalog.checksum(source) for name, source in catalog.migrations(storage)} | {
        DEFINITIONS: catalog.definitions_checksum(storage)
    }


async def define(conn: Connection, storage: Storage) -> None:
    """Apply all functions and views."""
    await _run_script(conn, catalog.text("db/define_freely"))
    for _, source in catalog.definitions(storage):
        await _run_script(conn, source)
    await record(conn, DEFINITIONS, catalog.definitions_checksum(storage))


async def record(conn: Connection, name: str, checksum: str) -> None:
    """Record that a migration, or all functions and views, was applied."""
    await run.count(conn, "db/record", _record_of(name, checksum))


def _record_of(name: str, checksum: str) -> dict[str, str | int]:
    return {
        "name": name,
        "checksum": checksum,
        "version": SCHEMA_VERSION,
        "oldest_program": OLDEST_PROGRAM,
    }


async def _run_script(conn: Connection, script: str) -> None:
    with mapped_errors():
        await conn.execute(script)


def _check_server(conn: Connection) -> None:
    version = conn.info.server_version
    if version < MINIMUM_SERVER_VERSION:
        raise DatabaseError(
            f"PostgreSQL {version // 10000} is too old", hint="Awa requires PostgreSQL 15 or newer"
        )
