"""Give all of Awa's objects one owner: the role that owns its table of migrations.

An object belongs to the role that creates it, which may be an administrator. So a migration hands
over what it has created before it commits. The same step repairs the upgrades of earlier releases.
See docs/internals/deployment.md#owners.
"""

from typing import NamedTuple

from psycopg.errors import InsufficientPrivilege

from awa.core.db import catalog, run, schema_locks
from awa.core.db.errors import mapped_errors
from awa.core.db.run import Connection
from awa.core.errors import DatabaseError


class Stray(NamedTuple):
    """One of Awa's objects that doesn't belong to the owner of Awa's tables."""

    kind: str  # as in ALTER and GRANT
    oid: int
    name: str
    key: str
    role: str  # its present owner
    owner: str  # of Awa's tables
    is_unusable: bool  # a table that this owner can't read
    may_hand_over: bool  # whether the current role can repair it
    missing_grants: str  # the statements that would let a role with the owner's rights do so


async def strays(conn: Connection) -> list[Stray]:
    """Return the stray objects, tables first. Those of the application don't count."""
    with mapped_errors():
        async with conn.transaction(force_rollback=True):
            await run.script(conn, "db/only_built_in")
            return await in_transaction(conn)


async def in_transaction(conn: Connection) -> list[Stray]:
    """Like `strays`, in the transaction of a migration."""
    rows = await run.rows(conn, "db/strays")
    created = catalog.created_names() if rows else set()
    return [Stray(**row) for row in rows if row["key"] in created]


async def lockable(conn: Connection) -> list[str]:
    """Return the tables and views that `hand_over` would change, in its transaction."""
    return [
        stray.name.removeprefix("awa.")
        for stray in await in_transaction(conn)
        if stray.may_hand_over and stray.kind == "TABLE"
    ]


async def hand_over(conn: Connection) -> None:
    """Give the owner all strays that the current role may, in the transaction of a migration."""
    objects = [stray for stray in await in_transaction(conn) if stray.may_hand_over]
    if not objects:
        return
    params = {
        "owner": objects[0].owner,
        "kinds": [stray.kind for stray in objects],
        "oids": [stray.oid for stray in objects],
        "names": [stray.name for stray in objects],
        "roles": [stray.role for stray in objects],
    }
    script = await run.value(conn, "db/hand_over", params)
    with mapped_errors():
        await conn.execute(script)


async def refuse_new(conn: Connection, before: list[Stray]) -> None:
    """Raise DatabaseError if the migration has made strays, which the owner couldn't use."""
    known = {stray.oid for stray in before}
    if new := [stray for stray in await in_transaction(conn) if stray.oid not in known]:
        role, owner = new[0].role, new[0].owner
        raise DatabaseError(
            f"the database role {role} can't hand new objects over to {owner}, which owns Awa's "
            "tables, so nothing was changed",
            hint=f"let an administrator run this, and migrate again: {new[0].missing_grants}",
        )


async def repair(conn: Connection, wait_ms: int) -> None:
    """Run `hand_over` in a transaction of its own, which locks only the strays."""
    async with conn.transaction():
        await run.script(conn, "db/migrations_table")
        await schema_locks.lock(conn, await lockable(conn), wait_ms, views=False)
        await hand_over(conn)


async def explain(conn: Connection, error: DatabaseError) -> None:
    """Add the remedy to a migration's lack of privileges, if strays are in its way."""
    if not isinstance(error.__cause__, InsufficientPrivilege):
        return
    if others := [stray for stray in await strays(conn) if not stray.may_hand_over]:
        error.hint = (
            f"{describe(others)}. Connect as {who_can_repair(others)}, and run: awa migrate"
        )


def describe(objects: list[Stray]) -> str:
    """Return what is wrong with these strays."""
    verb = "belongs" if len(objects) == 1 else "belong"
    return (
        f"{len(objects):,} of Awa's objects {verb} to {' or '.join(_roles(objects))} "
        f"instead of {objects[0].owner}, which owns the others"
    )


def who_can_repair(objects: list[Stray]) -> str:
    """Return the roles as which `awa migrate` repairs these strays."""
    roles = " and ".join([*_roles(objects), objects[0].owner])
    grants = f" (this one lacks: {objects[0].missing_grants})" if objects[0].missing_grants else ""
    return f"a superuser, or a role with the rights of {roles}{grants}"


def _roles(objects: list[Stray]) -> list[str]:
    return sorted({stray.role for stray in objects})
