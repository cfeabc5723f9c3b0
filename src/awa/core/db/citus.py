"""Recognise the coordinator of a Citus cluster, where `awa migrate` is the wrong advice."""

from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import DatabaseError, SchemaNotMigrated

SETUP_TEMPLATE: Final = "awa citus setup {table} --coordinator URL"
SETUP_COMMAND: Final = SETUP_TEMPLATE.format(table="TABLE")
USE_THE_NODES: Final = (
    "list its nodes in AWA_DATABASES; to enqueue through the coordinator, use awa.Fleet with "
    f"options(connection=…, key=…) after: {SETUP_COMMAND}"
)


async def is_coordinator(conn: Connection) -> bool:
    """Return whether the database coordinates other nodes."""
    has_citus = await run.value(conn, "fleet/has_citus")
    return bool(has_citus and await run.value(conn, "fleet/is_coordinator"))


async def is_bare_coordinator(conn: Connection) -> bool:
    """Return whether the database coordinates other nodes, and doesn't have Awa's schema."""
    return await is_coordinator(conn) and not await run.value(conn, "db/schema_exists")


async def explain(conn: Connection, error: SchemaNotMigrated) -> None:
    """Correct the error's advice if the database is a coordinator."""
    try:
        if await is_bare_coordinator(conn):
            error.message = "this database is the coordinator of Citus, and stores no jobs"
            error.hint = USE_THE_NODES
    except DatabaseError:  # the error has aborted the caller's transaction
        error.hint = f"{error.hint}\nOn a Citus coordinator, see instead: awa citus setup --help"
