"""Edit the arguments of a single job, as the operation kind `edit_args` does for many."""

from collections.abc import Callable, Mapping
from time import monotonic
from typing import Any

from psycopg.types.json import Jsonb

from awa import batch
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.change import check_job_id, get_job, record_change
from awa.core.errors import Conflict, UniqueConflict
from awa.core.job import Job
from awa.core.query.advising import remarks
from awa.core.query.recorded_changes import EDITED, RecordedChange
from awa.jobs.change import wait_for_lock


async def edit_job_args(
    conn: Connection,
    job_id: int,
    edits: Mapping[str, Any],
    *,
    actor: str | None = None,
    warn: Callable[[list[str]], object] = remarks.log,
) -> Job[Any]:
    """Apply a spec of `edit_args` to a waiting, failed or cancelled job.

    Raises ValidationError, NotFound, UniqueConflict, and Conflict in other states. `warn` receives
    the warnings of a preview, such as a key that stays.
    """
    spec = batch.KINDS["edit_args"].parse(edits)
    params = {"id": check_job_id(job_id), "edits": Jsonb(spec.to_json())}
    operation = batch.ParsedOperation.parse(spec.name, {"ids": [job_id]}, edits)
    async with conn.transaction(force_rollback=True):  # a preview leaves its time limits behind
        preview = await batch.preview_operation(conn, operation)
    began_s = monotonic()
    while True:
        async with conn.transaction():
            edited = await run.row(conn, "jobs/edit_args", params) or {"outcome": "locked"}
            if edited["outcome"] == "moved":
                recorded = RecordedChange(EDITED, spec.target())
                await record_change(conn, job_id, recorded.encode(), actor, sets={"args": edits})
        job = await get_job(conn, job_id)
        if edited["outcome"] in ("moved", "noop"):
            warn(preview["warnings"])
            return job
        if edited["outcome"] != "locked" or job.state not in spec.eligible:
            raise _refusal(job, edited)
        await wait_for_lock(conn, job_id, began_s)


def _refusal(job: Job[Any], edited: Row) -> Exception:
    if edited["outcome"] == "unique_conflict":
        message = f"job {job.id} can't be edited: {edited['detail']}"
        return UniqueConflict(message, job_id=edited["holder"])
    if edited["outcome"] == "workflow_started":
        return Conflict(
            f"job {job.id} can't be edited: it is a workflow that has started",
            hint="its journal belongs to the old arguments, so you can only remove those that its "
            "workers no longer take; otherwise cancel it, and enqueue a new one",
            details={"reason": "workflow_started"},
        )
    reason = edited.get("detail") or f"it is {job.state}"
    return Conflict(f"job {job.id} can't be edited: {reason}", details={"state": str(job.state)})
