"""Find the queues that have no jobs, settings or workers, which lists fold into one line.

A queue's name is never removed, so with a queue for each tenant, they would fill these lists.
"""

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.engine.working import runtimes
from awa.core.fleet.gather import gather
from awa.toolkit.fleet import Target


async def unused_queues(target: Target) -> set[str]:
    """Return the queues that are unused in every database that has them."""
    parts = (await gather(target, lambda _, conn: _use_of_queues(conn))).check()
    rows = [row for part in parts.results.values() for row in part]
    return {row["queue"] for row in rows} - {row["queue"] for row in rows if row["is_used"]}


async def _use_of_queues(conn: Connection) -> list[Row]:
    async with bounded(conn, "looking for unused queues", "list all queues"):
        running = await run.rows(
            conn, "engine/running", {"runtimes": None, "looked_max": runtimes.RUNNING_SCAN_MAX_ROWS}
        )
        completed = await run.rows(conn, "query/totals", {"scope": "queue", "names": None})
        with_jobs = [row["queue"] for row in running]
        with_jobs += [row["name"] for row in completed if row["jobs"]]
        return await run.rows(conn, "queues/use_of_queues", {"with_jobs": with_jobs})
