"""Convert a schema from canonical storage to lanes, while no worker runs.

One transaction renames the old schema, creates a new one, copies everything and compares the
counts. After an error, nothing has changed. Jobs keep their ids, positions, attempts and errors.
The owner and rights from `awa.grant_role` are kept. Other rights must be granted again.
"""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from awa.core.db import owners, run
from awa.core.db.catalog import CANONICAL, LANES
from awa.core.db.migrate import check_schema, is_newer, migrate, storage_of
from awa.core.db.run import Connection, Row
from awa.core.errors import Conflict, DatabaseError

Report = Callable[[str], None]


class Converted(NamedTuple):
    """The copied jobs."""

    jobs: int
    by_state: dict[str, int]


async def convert_to_lanes(
    conn: Connection, *, stale_s: float, say: Report = lambda words: None
) -> Converted:
    """Convert the schema, and return the number of jobs by state.

    `say` receives progress messages. Raises Conflict if the storage isn't canonical, if a newer
    program has migrated the schema, or while runtimes, running jobs or bulk operations are active.
    Raises DatabaseError if the counts differ.
    """
    await check_schema(conn)
    if await is_newer(conn):
        raise Conflict("a newer version of Awa has migrated this schema", hint="upgrade awa-jobs")
    if await storage_of(conn) != CANONICAL:
        raise Conflict("this schema already uses lanes", hint="nothing needs to be converted")
    async with conn.transaction():
        await run.script(conn, "db/lock")
        await _refuse_if_in_use(conn, stale_s)
        if dependents := await run.rows(conn, "db/dependents"):
            names = ", ".join(row["name"].removeprefix("rule _RETURN on ") for row in dependents)
            raise Conflict(
                f"the conversion would drop objects that depend on Awa's: {names}",
                hint="drop them first, and create them again afterwards",
            )
        say("Counting jobs")
        before = await run.rows(conn, "db/counts")
        say("Creating the new schema")
        await run.script(conn, "db/set_aside")
        await migrate(conn, LANES, is_replacement=True)
        say("Copying jobs")
        await run.script(conn, "db/carry_over")
        say("Counting jobs again")
        after = await run.rows(conn, "db/counts")
        if after != before:
            raise DatabaseError(
                "the number of jobs differs before and after the conversion: "
                f"{_differing(before, after)}",
                hint="nothing was changed; please report this with the numbers",
            )
        await run.script(conn, "db/keep_owners")
        await owners.hand_over(conn)
        await run.script(conn, "db/grant_again")
        await run.script(conn, "db/drop_aside")
    by_state: Counter[str] = Counter()
    for row in after:
        by_state[row["state"]] += row["jobs"]
    return Converted(by_state.total(), dict(by_state))


async def _refuse_if_in_use(conn: Connection, stale_s: float) -> None:
    (counts,) = await run.rows(conn, "db/in_the_way", {"stale_s": stale_s})
    obstacles = {
        "runtimes": ("live processes", "stop every worker and every maintenance process"),
        "running": ("running jobs", "wait until they end or are rescued, or cancel them"),
        "operations": ("active batch operations", "wait for them, or cancel them"),
    }
    for name, (label, hint) in obstacles.items():
        if counts[name]:
            raise Conflict(
                f"the storage is in use: {label}: {counts[name]}",
                hint=f"{hint}, then run: awa storage convert",
            )


def _differing(before: list[Row], after: list[Row]) -> str:
    def key(row: Row) -> tuple[str, str, str]:
        return row["state"], row["queue"], row["kind"]

    old, new = ({key(row): row["jobs"] for row in rows} for rows in (before, after))
    wrong = sorted(k for k in old.keys() | new.keys() if old.get(k) != new.get(k))
    return "; ".join(
        f"{'/'.join(k)}: {old.get(k, 0)} before, {new.get(k, 0)} after" for k in wrong[:5]
    )
