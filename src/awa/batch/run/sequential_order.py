"""Keep a trial and `max_jobs` from changing a sequential job before older ones of its key."""

from typing import Final

from awa.batch.kinds.base import Kind
from awa.batch.operation import BatchOperation
from awa.batch.request.candidates import matching
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter

SEARCH_MAX_MS: Final = 60_000
COMPARED_MAX_ITEMS: Final = 2_000


async def for_trial(conn: Connection, operation: BatchOperation, drawn: int) -> int:
    """Return the job that a trial changes in place of the one that it has drawn."""
    params = {"id": operation.id, "drawn": drawn, "items_max": COMPARED_MAX_ITEMS}
    job_id: int | None = await run.value(conn, "run/oldest_of_key", params)
    return job_id or drawn


async def for_limit(
    conn: Connection, operation: BatchOperation, spec: Kind, job_filter: JobFilter
) -> None:
    """Exchange the items of a scan that has reached `max_jobs` for the oldest matching jobs.

    Only a scan that begins with the deferred jobs needs this. The later jobs of a sequential key
    are deferred, while its first job is in a lane or has failed. Raises `TooSlow`.
    """
    if "deferred" not in spec.jobs.phases(job_filter)[:-1]:
        return
    if not await run.value(conn, "run/lists_sequential", {"id": operation.id}):
        return
    jobs = matching(spec, job_filter)
    await run.row(conn, "run/by_any_plan")
    async with jobs.reading(conn, SEARCH_MAX_MS, "nothing was changed"):
        await jobs.read(
            conn,
            "run/list_oldest",
            id=operation.id,
            bound=operation.scan_bound,
            max_jobs=operation.max_jobs,
            has_confirmed=operation.confirmed is not None,
        )
    await run.row(conn, "run/by_index")
