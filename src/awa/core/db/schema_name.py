"""Check the surroundings of the schema `awa`: its place in a role's search_path, and its owner.

PostgreSQL's default path starts with the schema that has the role's name. So for a role called
`awa`, an unqualified `jobs` is Awa's view, and no longer the application's table.
"""

from typing import Final, NamedTuple

from awa.core.db import catalog, run
from awa.core.db.errors import mapped_errors
from awa.core.db.run import Connection, Row
from awa.core.errors import DatabaseError, SchemaNotMigrated

NAMED_MAX_TABLES: Final = 5
NAME_IS_TAKEN: Final = "AW004"  # the SQLSTATE of the refusals


class Misconfiguration(NamedTuple):
    """A misconfiguration that doesn't stop the schema working. `repair` is an SQL statement."""

    code: str
    role: str
    title: str
    detail: str
    next_step: str
    repair: str


def refusal_of_shadowing() -> str:
    """Return the statement that fails if the schema hides a table."""
    return catalog.text("db/refuse_shadowing").replace("{shadowed}", catalog.text("db/shadowed"))


async def check_not_foreign(conn: Connection) -> None:
    """Raise SchemaNotMigrated if the schema belongs to another program."""
    try:
        await run.script(conn, "db/refuse_foreign")
    except DatabaseError as error:
        if getattr(error.__cause__, "sqlstate", None) != NAME_IS_TAKEN:
            raise
        raise SchemaNotMigrated(error.message, hint=error.hint) from error


async def flaws(conn: Connection) -> list[Misconfiguration]:
    """Return what is wrong around an existing schema."""
    with mapped_errors():
        async with conn.transaction(force_rollback=True):
            await run.script(conn, "db/only_built_in")
            shadowing = await run.rows(conn, "db/shadowed")
            owners = await run.rows(conn, "db/other_owner")
    return [*map(_of_search_path, shadowing), *map(_of_owner, owners)]


def _of_search_path(row: Row) -> Misconfiguration:
    tables = ", ".join(row["tables"][:NAMED_MAX_TABLES])
    if not tables:
        detail = "Its new tables go into Awa's schema, where names such as jobs are taken."
    elif row["is_in_force"]:
        detail = f"Its queries read Awa's tables and views instead of {tables}."
    else:
        detail = f"Once it may use the schema, Awa's tables and views hide {tables} from it."
    title = f"The schema awa comes first in the search_path of the role {row['role']}"
    next_step = "Move it to the end, and restart the programs of that role."
    return Misconfiguration("search_path", row["role"], title, detail, next_step, row["repair"])


def _of_owner(row: Row) -> Misconfiguration:
    return Misconfiguration(
        "schema_owner",
        row["role"],
        f"The role {row['role']} has created Awa's tables, but doesn't own their schema",
        "It can't grant rights, and erasures can't clean the audit trail.",
        "Let an administrator hand the schema over.",
        row["repair"],
    )
