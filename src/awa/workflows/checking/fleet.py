"""Check the open workflows of one database, or of all databases of a fleet."""

from collections.abc import AsyncIterator, Mapping

from awa.core.db.migrate import check_schema
from awa.core.fleet.gather import Databases, gather, only
from awa.core.tasks.task import Tasks
from awa.workflows.checking import check


async def open_ids(databases: Databases, tasks: Tasks, member: str | None) -> dict[str, list[int]]:
    """Return the ids of the open workflows of each database, or only of a `member` of the fleet.

    Raises the first error, because skipping a database could hide incompatible workflows.
    """
    if member in databases:
        databases = only(databases, [str(member)])
    for error in (await gather(databases, lambda _, conn: check_schema(conn))).errors.values():
        raise error
    return {name: await check.open_ids(borrow, tasks) for name, borrow in databases.items()}


async def replay(
    databases: Databases, tasks: Tasks, ids: Mapping[str, list[int]], report: check.Report
) -> AsyncIterator[int]:
    """Add the workflows of `open_ids` to the report. Yields the size of each batch."""
    for name, own_ids in ids.items():
        async for jobs in check.check(databases[name], tasks, own_ids, report):
            yield jobs
