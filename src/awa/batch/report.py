"""Write what an operation did to each job, as CSV or NDJSON.

Each page is read in its own transaction, because a snapshot that lasts for a whole download would
prevent the truncation of old ring slots. Items of an ended operation don't change, so the pages are
consistent.
"""

from typing import Final
from uuid import UUID

from awa.batch.arguments import shown_items
from awa.batch.read import as_uuid, checked_outcome, get
from awa.core.db import run
from awa.core.db.run import Connection, Row

PAGE_ROWS: Final = 1_000
COLUMNS: Final = ("job_id", "state", "reason", "error", "processed_at", "before")
JOB_COLUMNS: Final = ("job_state", "job_queue", "job_priority", "job_attempt", "job_finalized_at")


def columns(*, with_jobs: bool) -> tuple[str, ...]:
    """Return the columns. `with_jobs` adds the current state of the jobs."""
    return COLUMNS + JOB_COLUMNS if with_jobs else COLUMNS


async def page(
    conn: Connection,
    operation_id: UUID | str,
    *,
    outcome: str | None = None,
    reason: str | None = None,
    with_jobs: bool = False,
    after: int = 0,
) -> list[Row]:
    """Return up to `PAGE_ROWS` items after a job id. Empty at the end. Raises `NotFound`.

    `with_jobs` looks up each job, which takes twenty times as long.
    """
    wanted = as_uuid(operation_id)
    params = {
        "id": wanted,
        "outcome": checked_outcome(outcome),
        "reason": reason,
        "after": after,
        "limit": PAGE_ROWS,
    }
    items = run.statement("batch/item_page")
    statement = run.statement("batch/item_page_with_jobs").format(page=items)
    found = shown_items(await run.rows_of(conn, statement if with_jobs else items, params))
    if not found and not after:
        await get(conn, wanted)
    return found
