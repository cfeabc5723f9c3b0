"""Notice that Awa's tables exist, but their rows are hidden or were never restored.

Either would look like a schema that lacks its migrations, or like a queue without jobs.
"""

from awa.core.db import catalog, run
from awa.core.db.run import Connection, Row
from awa.core.errors import DatabaseError


async def check(conn: Connection) -> None:
    """Raise DatabaseError, with the cause and the remedy, if the current role misses rows."""
    if own := [row for row in await row_security(conn) if row["is_current"]]:
        raise DatabaseError(
            f"row-level security hides {describe(own)}",
            hint=f"turn it off in the schema awa. Let the owner run: {remedy()}",
        )
    await run.rows(conn, "db/refuse_emptied")


async def row_security(conn: Connection) -> list[Row]:
    """Return each of Awa's tables with each role from which all its rows are hidden."""
    rows = await run.rows(conn, "db/row_security")
    created = catalog.created_names() if rows else set()
    return [row for row in rows if row["key"] in created]


def describe(rows: list[Row]) -> str:
    """Return which tables are hidden from whom."""
    first, *others = sorted({row["name"] for row in rows})
    more = f" and {len(others):,} more of Awa's tables" if others else ""
    roles = " and ".join(sorted({row["role"] for row in rows}))
    return f"the rows of awa.{first}{more} from {roles}"


def remedy() -> str:
    """Return the statement that turns row-level security off in the schema."""
    return " ".join(catalog.text("db/disable_row_security").partition("*/")[2].split())
