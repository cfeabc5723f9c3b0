"""Protect what users have attached to the functions that a migration drops.

PostgreSQL can't change the parameters or the result of a function, so a migration drops it, and the
definitions create its successor. The grants pass to that successor. A view or another dependent
object can't, so it stops the migration.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from psycopg.errors import DependentObjectsStillExist

from awa.core.db import run
from awa.core.db.errors import mapped_errors
from awa.core.db.run import Connection
from awa.core.errors import DatabaseError


async def read_grants(conn: Connection) -> str:
    """Return the functions and their grants before a migration, for `pass_on_grants`."""
    functions: str = await run.value(conn, "db/function_grants")
    return functions


async def pass_on_grants(conn: Connection, functions: str) -> None:
    """Give the grants of the functions that are gone to their successors."""
    if script := await run.value(conn, "db/pass_on_grants", {"functions": functions}):
        with mapped_errors():
            await conn.execute(script)


@contextmanager
def naming_dependents() -> Iterator[None]:
    """Raise DatabaseError with the names of the objects that keep the block from dropping one."""
    try:
        yield
    except DatabaseError as error:
        cause = error.__cause__
        if not isinstance(cause, DependentObjectsStillExist):
            raise
        dependents = "; ".join((cause.diag.message_detail or str(cause)).splitlines())
        raise DatabaseError(
            "the migration has changed nothing, because other objects depend on what it removes: "
            f"{dependents}",
            hint="drop those objects, run `awa migrate`, and create them again. The changelog "
            "lists the replacements of removed functions",
        ) from cause
