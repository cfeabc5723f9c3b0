"""What a migration can do under a role that doesn't own Awa's tables."""

from typing import NamedTuple

from psycopg.errors import InsufficientPrivilege
from psycopg.sql import quote

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import DatabaseError


class RoleRights(NamedTuple):
    """The ways in which the current role can read the applied migrations."""

    role: str
    owner: str  # of Awa's tables
    is_owner: bool
    may_use_schema: bool
    may_read_table: bool  # awa.schema_migrations
    may_call_function: bool | None  # awa.applied_migrations; None if it doesn't exist


async def of_other_role(conn: Connection) -> RoleRights | None:
    """Return the rights of the current role, or None if it is the owner or there are no tables."""
    row = await run.row(conn, "db/migration_rights")
    return None if row is None or row["is_owner"] else RoleRights(**row)


async def is_the_owner_itself(conn: Connection) -> bool:
    """Return whether the current role owns the tables, and doesn't just have the owner's rights."""
    (row,) = await run.rows(conn, "db/migration_rights")
    return bool(row["role"] == row["owner"])


async def read_applied(conn: Connection, rights: RoleRights | None) -> list[Row]:
    """Return the applied migrations. Raises DatabaseError if these rights aren't enough."""
    if rights is None or (rights.may_use_schema and rights.may_read_table):
        return await run.rows(conn, "db/applied")
    if rights.may_call_function is None:  # an older schema lacks the function
        raise needs_owner(rights, "upgrade Awa's schema")
    if rights.may_use_schema and rights.may_call_function:
        return await run.rows(conn, "awa.applied_migrations")
    raise DatabaseError(
        f"the database role {rights.role} lacks the privilege to check Awa's schema",
        hint=f"connect as its owner {rights.owner}, or let that role run: "
        f"SELECT awa.grant_role({quote(rights.role)}, 'producer')",
    )


async def recover_after_restore(conn: Connection, rights: RoleRights | None) -> None:
    """Repair a restored database. Raises DatabaseError if these rights aren't enough."""
    if rights is not None and not await run.value(conn, "awa.needs_recovery"):
        return
    try:
        await run.value(conn, "awa.recover_after_restore")
    except DatabaseError as error:
        if rights is None or not isinstance(error.__cause__, InsufficientPrivilege):
            raise
        raise needs_owner(rights, "repair the restored database") from error.__cause__


def needs_owner(rights: RoleRights, work: str) -> DatabaseError:
    """Return the error for work that the current role can't do."""
    return DatabaseError(
        f"the database role {rights.role} lacks the privilege to {work}: "
        f"that needs the role {rights.owner}, which owns Awa's tables",
        hint=f"connect as {rights.owner}, and run: awa migrate",
    )
