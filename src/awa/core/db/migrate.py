"""Migrate a database to the schema of this version.

Migrations are applied once, in order, and never change after a release. Functions and views are
applied again when one has changed. This happens in one transaction, which also repairs a database
that was restored into another cluster. Concurrent migrations follow it, and programs don't wait for
them. The storage is chosen with the first migration.

During a deploy, old and new programs use the same schema. The schema records its version and the
oldest program that can work with it. A program never changes a newer schema.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from time import monotonic
from typing import Final

from awa.core.db import (
    catalog,
    citus,
    concurrently,
    formats,
    hidden_rows,
    migration_rights,
    owners,
    replaced_functions,
    run,
    schema_locks,
    schema_name,
)
from awa.core.db.catalog import CANONICAL, LANES, STORAGES, Storage
from awa.core.db.concurrently import UNFINISHED, is_concurrent
from awa.core.db.errors import mapped_errors
from awa.core.db.formats import FORMAT_2, LAST_BLOCKING, POSTPONED
from awa.core.db.run import Connection, Row
from awa.core.errors import DatabaseError, FieldProblem, SchemaNotMigrated, ValidationError
from awa.core.logs import Log, enable_loggers
from awa.core.support.waiting import end_tasks
from awa.core.units.formatting import quantity

# The version of this program's schema. Raise it with each new migration, and with the first change
# of a function or view after a release.
SCHEMA_VERSION: Final = 66
# The schema version of the oldest program that can work with this schema. Raise it with a migration
# that removes something, one release after the last program that used it.
OLDEST_PROGRAM: Final = 63

DEFINITIONS = "definitions"
MINIMUM_SERVER_VERSION = 150000
MIGRATION_WAIT_S: Final = 600.0
MIGRATION_CHECK_S: Final = 1.0
PROGRESS_EVERY_S: Final = 5.0

Report = Callable[[str], object]

log = Log("awa")


async def migrate(
    conn: Connection,
    storage: Storage | None = None,
    *,
    is_replacement: bool = False,
    report: Report = lambda _: None,
) -> list[str]:
    """Apply what is missing, and return its names. `report` receives the progress of long steps and
    the result, as sentences.

    `storage` chooses the storage of a new schema (None: lanes). For an existing schema, it must
    match the current storage. Raises SchemaNotMigrated if the schema needs a newer program, and
    ValidationError for a different storage. Raises DatabaseError for a server older than PostgreSQL
    15, for the schema of another program, and if a new schema would hide a table, unless it
    `is_replacement` for one that did. Only a migration with work to do needs the owner.
    """
    _check_server(conn)
    attempt = partial(_migrate, conn, storage, is_replacement)
    enable_loggers()  # Alembic's template disables them
    async with _step(conn, report, "Still changing tables and functions"):
        try:
            chosen, before, missing, remaining = await schema_locks.patiently(conn, attempt)
        except DatabaseError as error:
            await owners.explain(conn, error)
            raise
    for flaw in await schema_name.flaws(conn):
        log.warning("%s. %s To repair it, run: %s", flaw.title, flaw.detail, flaw.repair)
    if remaining and (run.in_transaction(conn) or not conn.autocommit):
        log.warning("%s can't be applied in a transaction; run `awa migrate`", ", ".join(remaining))
        return [name for name in missing if name not in remaining]
    for number, name in enumerate(remaining, 1):
        async with _step(
            conn, report, f"Still building indexes, step {number} of {len(remaining)}"
        ):
            await _apply_concurrently(conn, name, chosen)
    if before is not None and before <= SCHEMA_VERSION:
        await _repair_owners(conn, report)
    report(_result(before, missing))
    return missing


async def _repair_owners(conn: Connection, report: Report) -> None:
    strays = await owners.strays(conn)
    if repairable := [stray for stray in strays if stray.may_hand_over]:
        async with _step(conn, report, "Still changing owners"):
            await schema_locks.patiently(conn, partial(owners.repair, conn))
        report(f"Changed the owner of {quantity(len(repairable), 'object')} to {strays[0].owner}.")
    if others := [stray for stray in strays if not stray.may_hand_over]:
        log.warning(
            "%s. To repair that, run `awa migrate` as %s",
            owners.describe(others),
            owners.who_can_repair(others),
        )


@asynccontextmanager
async def _step(conn: Connection, report: Report, message: str) -> AsyncIterator[None]:
    """Report that the block still runs, and log the sessions for which it waits."""

    async def keep_reporting(began_s: float) -> None:
        while True:
            await asyncio.sleep(PROGRESS_EVERY_S)
            report(f"{message} ({monotonic() - began_s:.0f} s) …")

    reporting = asyncio.create_task(keep_reporting(monotonic()), name="awa-migration-progress")
    try:
        async with schema_locks.naming_blockers(conn):
            yield
    finally:
        await end_tasks([reporting], 0.0)


def _result(before: int | None, applied: list[str]) -> str:
    if before is None:
        return f"Created Awa's schema (version {SCHEMA_VERSION})."
    if not applied:
        return f"The schema is up to date (version {before})."
    if before == SCHEMA_VERSION:
        return f"Completed Awa's schema (version {before})."
    start = f"version {before}" if before else "an early release"
    return f"Upgraded Awa's schema from {start} to version {SCHEMA_VERSION}."


async def _migrate(
    conn: Connection, storage: Storage | None, is_replacement: bool, wait_ms: int
) -> tuple[Storage, int | None, list[str], list[str]]:
    """Run the transaction. Returns the storage, the version before it (None without a schema), what
    was missing, and what still is.
    """
    async with conn.transaction():
        await _run_script(conn, catalog.text("db/refuse_foreign"))
        await _run_script(conn, catalog.text("db/migrations_table"))
        await hidden_rows.check(conn)
        rights = await migration_rights.of_other_role(conn)
        applied = await migration_rights.read_applied(conn, rights)
        existing = _storage_in(applied)
        if existing is None and await citus.is_coordinator(conn):
            log.warning(
                "this database is the coordinator of Citus, and jobs that it stores only run if "
                "workers connect to it. Unless that is intended, %s",
                citus.USE_THE_NODES,
            )
        chosen = _choose_storage(storage, existing)
        before = _version_of(applied) if existing else None
        missing = _missing(applied, chosen)
        immediate = [name for name in missing if not _is_concurrent(name)]
        remaining = [name for name in missing if name not in immediate]
        must_define = bool(immediate) or (
            _version_of(applied) <= SCHEMA_VERSION and await run.value(conn, "awa.needs_repair")
        )
        if rights is not None and (missing or must_define):
            work = "upgrade Awa's schema" if missing else "repair Awa's functions and views"
            raise migration_rights.needs_owner(rights, work)
        if must_define:
            scripts = _scripts(
                immediate, chosen, postpones=existing is not None and LAST_BLOCKING in immediate
            )
            # Producers wait from the locks to the commit, so the changes take one round trip.
            script = _script(scripts, chosen, is_empty=not existing)
            is_owner = await migration_rights.is_the_owner_itself(conn)
            strays = [] if is_owner else await owners.in_transaction(conn)
            grants = await replaced_functions.read_grants(conn) if existing and scripts else None
            if existing:
                changing = [*scripts.values(), *dict(catalog.definitions(chosen)).values()]
                tables = schema_locks.changed_by(changing) + await owners.lockable(conn)
                locked = None if POSTPONED in scripts else tables
                await schema_locks.lock(conn, locked, wait_ms, views=True)
            else:
                remaining = []
            with replaced_functions.naming_dependents():
                await _run_script(conn, script)
            if not is_owner:
                await owners.hand_over(conn)
                await owners.refuse_new(conn, strays)
            if grants is not None:
                await replaced_functions.pass_on_grants(conn, grants)
            if not (existing or is_replacement):
                await _run_script(conn, schema_name.refusal_of_shadowing())
        await migration_rights.recover_after_restore(conn, rights)
    return chosen, before, missing, remaining


def _scripts(names: list[str], storage: Storage, *, postpones: bool) -> dict[str, str]:
    """Return the SQL of the migrations of one transaction, in order."""
    scripts = {name: source for name, source in catalog.migrations(storage) if name in names}
    if not postpones:
        return scripts
    first = {FORMAT_2: catalog.upgrade(FORMAT_2)} if FORMAT_2 in names else {}
    first[POSTPONED] = catalog.upgrade("postpone_indexes")
    return first | {name: formats.without_blocking(name, text) for name, text in scripts.items()}


def _script(migrations: dict[str, str], storage: Storage, *, is_empty: bool) -> str:
    """Return the SQL that applies and records these migrations, and all functions and views.

    With empty tables, the concurrent migrations are part of it.
    """
    concurrent = _concurrent(storage) if is_empty else {}
    sources = [*migrations.items(), *catalog.definitions(storage), *concurrent.items()]
    names = [
        done
        for name in (*migrations, DEFINITIONS, *concurrent)
        for done in (formats.baseline(storage) if name == FORMAT_2 else [name])
    ]
    checksums = _checksums(storage) | {POSTPONED: UNFINISHED}
    return "\n".join(
        [
            catalog.text("db/define_freely") + ";",
            *(f"-- {name}\n{_terminated(source)}" for name, source in sources),
            *(_recording(name, checksums[name]) for name in names),
            catalog.text("db/note_objects") + ";",
        ]
    )


def _terminated(source: str) -> str:
    return source if source.rstrip().endswith(";") else f"{source}\n;"


def _recording(name: str, checksum: str) -> str:
    statement = catalog.text("db/record") + ";"
    for parameter, value in _record_of(name, checksum).items():
        statement = statement.replace(f"%({parameter})s", f"'{value}'")
    return statement


async def _apply_concurrently(conn: Connection, name: str, storage: Storage) -> None:
    source = formats.postponed(storage) if name == POSTPONED else _concurrent(storage)[name]
    await concurrently.apply(conn, source, partial(record, conn, name))
    async with conn.transaction():
        await _run_script(conn, catalog.text("db/migrations_table"))
        if name == POSTPONED:
            await run.count(conn, "db/forget", {"name": name})
        else:
            await record(conn, name, catalog.checksum(source))
        await run.count(conn, "db/note_objects")


async def pending(conn: Connection, storage: Storage | None = None) -> list[str]:
    """Return what `migrate` would apply, without changing anything."""
    return await _pending(conn, storage, await migration_rights.of_other_role(conn))


async def _pending(
    conn: Connection, storage: Storage | None, rights: migration_rights.RoleRights | None
) -> list[str]:
    if not await run.value(conn, "db/schema_exists"):
        await schema_name.check_not_foreign(conn)
        return _in_order(list(_checksums(storage or LANES)), storage or LANES)
    await hidden_rows.check(conn)
    applied = await migration_rights.read_applied(conn, rights)
    return _missing(applied, _choose_storage(storage, _storage_in(applied)))


async def required(conn: Connection) -> list[str]:
    """Return the pending migrations without which this program can't work.

    Unlike `pending`, it fails for a producer, so that a worker or server with that role stops here.
    """
    return [
        name for name in await _pending(conn, storage=None, rights=None) if not _is_concurrent(name)
    ]


async def storage_of(conn: Connection) -> Storage | None:
    """Return the storage of the schema, or None if there is no schema."""
    return _storage_in(await run.rows(conn, "db/applied"))


def _storage_in(rows: list[Row]) -> Storage | None:
    applied = {row["name"] for row in rows}
    for storage in STORAGES:
        if applied & _own_migrations(storage):
            return storage
    return None


async def check_schema(conn: Connection) -> None:
    """Raise SchemaNotMigrated unless this program can work with the schema."""
    if missing := await required(conn):
        error = SchemaNotMigrated(await why_outdated(conn, missing), hint="run: awa migrate")
        await citus.explain(conn, error)
        raise error


async def why_outdated(conn: Connection, missing: list[str]) -> str:
    """Return what is wrong with a schema that lacks these migrations."""
    if not await run.value(conn, "db/schema_exists"):
        return "Awa's schema hasn't been created in this database"
    if FORMAT_2 in missing:
        return "the database's schema has the format of an earlier release of Awa"
    if (version := await _version(conn)) < SCHEMA_VERSION:
        return f"the schema has version {version}, and this program needs version {SCHEMA_VERSION}"
    if missing == [DEFINITIONS]:
        return "the database's functions and views belong to another version of Awa"
    return f"the database's schema lacks {missing[0]}"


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
            if not (missing := await required(conn)):
                return
            if monotonic() > until_s or not await run.value(conn, "db/schema_exists"):
                await check_schema(conn)
        if not is_waiting:
            log.warning("waiting for `awa migrate`, which has to apply %s first", missing[0])
            is_waiting = True
        await asyncio.sleep(MIGRATION_CHECK_S)


async def is_newer(conn: Connection) -> bool:
    """Return whether a newer program has migrated the schema."""
    return await _version(conn) > SCHEMA_VERSION


def render_sql(storage: Storage = LANES) -> str:
    """Return the whole schema as one SQL script, for an empty database."""
    checks = ("db/refuse_foreign", "db/migrations_table", "db/require_empty", "db/act_as_owner")
    first = [catalog.text(name) + ";" for name in checks]
    transactional = {
        name: source for name, source in catalog.migrations(storage) if not is_concurrent(source)
    }
    script = _script(transactional, storage, is_empty=True)
    last = schema_name.refusal_of_shadowing() + ";"
    return "\n".join(["BEGIN;", *first, script, last, "COMMIT;\n"])


def _missing(rows: list[Row], storage: Storage) -> list[str]:
    if _version_of(rows) > SCHEMA_VERSION:
        _check_program(rows)
        return []
    applied = {row["name"]: row["checksum"] for row in rows}
    expected = _checksums(storage)
    if formats.is_format_1(applied, storage):
        baseline = formats.baseline(storage)
        return [
            FORMAT_2,
            *_in_order([name for name in expected if name not in baseline], storage, True),
        ]
    postpones = POSTPONED in applied or (bool(applied) and LAST_BLOCKING not in applied)
    applied = {
        name: checksum for name, checksum in applied.items() if not checksum.startswith(UNFINISHED)
    }
    unknown = sorted(set(applied) - set(expected))
    if unknown:
        raise SchemaNotMigrated(
            "the database schema is newer than this program; unknown migrations: "
            f"{', '.join(unknown)}",
            hint="upgrade awa-jobs, or connect to another database",
        )
    changed = [name for name in applied if name != DEFINITIONS and applied[name] != expected[name]]
    if changed:
        raise SchemaNotMigrated(
            f"migration {changed[0]} in the database differs from the one in this program",
            hint="the schema may come from a development version; create it again, or restore the "
            "original",
        )
    return _in_order(
        [name for name in expected if applied.get(name) != expected[name]], storage, postpones
    )


def _in_order(names: list[str], storage: Storage, postpones: bool = False) -> list[str]:
    """Put the concurrent migrations last."""
    last = [name for name in names if name in _concurrent(storage)]
    first = [name for name in names if name not in last]
    if postpones:
        first.append(POSTPONED)
    return first + last


def _concurrent(storage: Storage) -> dict[str, str]:
    return {name: source for name, source in catalog.migrations(storage) if is_concurrent(source)}


def _is_concurrent(name: str) -> bool:
    return name == POSTPONED or any(name in _concurrent(storage) for storage in STORAGES)


async def _version(conn: Connection) -> int:
    return _version_of(await run.rows(conn, "db/applied"))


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


def _choose_storage(requested: Storage | None, existing: Storage | None) -> Storage:
    if requested and existing and requested != existing:
        hint = "the storage engine of a schema can't be changed this way"
        if (existing, requested) == (CANONICAL, LANES):
            hint = "run: awa storage convert"
        raise ValidationError(
            f"this database's schema has the storage {existing}, not {requested}",
            hint=hint,
            fields=[FieldProblem("storage", f"is {existing} here")],
        )
    return existing or requested or LANES


def _own_migrations(storage: Storage) -> set[str]:
    others = (s for s in STORAGES if s != storage)
    return {name for name, _ in catalog.migrations(storage)}.difference(
        *({name for name, _ in catalog.migrations(other)} for other in others)
    )


def _checksums(storage: Storage) -> dict[str, str]:
    return {name: catalog.checksum(source) for name, source in catalog.migrations(storage)} | {
        DEFINITIONS: catalog.definitions_checksum(storage)
    }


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
