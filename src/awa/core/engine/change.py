"""Change waiting jobs, cancel running ones, and retry ended ones, in sets.

Call `lock_waiting` first, then `relocate` or `reschedule` in the same transaction.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

from awa.core.checks import JOB_ID_MAX, check_whole_number
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import Conflict, NotFound, UniqueConflict
from awa.core.job import Job, job_from_row
from awa.core.support.waiting import waiting_for


class Waiting(NamedTuple):
    """A locked waiting job. The position of deferred jobs is None."""

    job_id: int
    place: str
    lane_id: int | None
    lane_seq: int | None
    slot: int | None
    queue: str
    priority: int


class Position(NamedTuple):
    """The place of a job in a lane. All fields are None for a deferred job."""

    lane: int | None
    seq: int | None
    slot: int | None


class Relocated(NamedTuple):
    """The result of moving a job: moved, noop, unique_conflict, locked or waiting_external.

    `before` contains the old values. With unique_conflict, `holder` has the job's key in the new
    queue. With locked, an open transaction holds that key: try again.
    """

    job_id: int
    outcome: str
    detail: str | None
    before: dict[str, Any] | None
    holder: int | None


class Retried(NamedTuple):
    """The result of retrying a job: moved, or unique_conflict or locked as in Relocated.

    For a child, it can also be a result of `awa.closed_steps`, and `holder` is its workflow.
    """

    job_id: int
    outcome: str
    holder: int | None


async def lock_waiting(conn: Connection, ids: Sequence[int]) -> list[Waiting]:
    """Lock the waiting jobs of a set. Jobs locked by other transactions are left out."""
    params = {"ids": list(ids), "lanes": None, "seqs": None, "slots": None}
    return [Waiting(*row) for row in await run.tuples(conn, "awa.lock_waiting", params)]


async def relocate(
    conn: Connection,
    locked: Sequence[Waiting],
    *,
    queue: str | None = None,
    priority: int | None = None,
) -> list[Relocated]:
    """Give locked jobs another queue, another priority, or both."""
    params = _positions(locked) | {"queue": queue, "priority": priority, "before": None}
    return [Relocated(*row[:5]) for row in await run.tuples(conn, "awa.relocate", params)]


async def reschedule(
    conn: Connection, locked: Sequence[Waiting], run_at: datetime
) -> list[Relocated]:
    """Give locked jobs another due time."""
    rows = await run.tuples(conn, "engine/reschedule", _positions(locked) | {"run_at": run_at})
    return [Relocated(*row) for row in rows]


async def lock_one(conn: Connection, job_id: int) -> Position | None:
    """Lock a waiting job, and no partition but its own. None if it is locked or doesn't wait."""
    rows = await run.tuples(conn, "awa.lock_holder", {"job": job_id})
    return Position(*rows[0]) if rows else None


async def cancel_one(conn: Connection, job_id: int, at: Position, reason: str | None) -> None:
    """Cancel the job that `lock_one` has locked."""
    await run.rows(conn, "awa.cancel_one", {"job": job_id, "reason": reason, **at._asdict()})


async def explain_one(conn: Connection, job_id: int) -> str:
    """Return why a job isn't waiting, as awa.explain_not_waiting. Keeps no partition locked."""
    return str(await run.value(conn, "awa.explain_holder", {"job": job_id}) or "not_found")


async def cancel_running(
    conn: Connection, ids: Sequence[int], *, reason: str | None = None
) -> list[int]:
    """Cancel running jobs and notify their workers. Returns the cancelled ids."""
    params = {"ids": list(ids), "reason": reason}
    return [row[0] for row in await run.tuples(conn, "awa.cancel_running", params)]


async def cancel_again(conn: Connection, ids: Sequence[int], actor: str | None = None) -> list[int]:
    """Record that cancelled jobs were cancelled again. Returns those that are being changed."""
    async with conn.transaction():
        return list(await run.value(conn, "awa.cancel_again", {"ids": list(ids), "actor": actor}))


async def retry_jobs(conn: Connection, ids: Sequence[int]) -> list[Retried]:
    """Give failed and cancelled jobs another attempt, and run deferred ones now.

    Jobs in other states are left out of the result.
    """
    rows = await run.tuples(conn, "awa.retry_jobs", {"ids": list(ids)})
    return [Retried(*row) for row in rows]


def _positions(locked: Sequence[Waiting]) -> dict[str, Any]:
    return {
        "ids": [w.job_id for w in locked],
        "lanes": [w.lane_id for w in locked],
        "seqs": [w.lane_seq for w in locked],
        "slots": [w.slot for w in locked],
    }


# Places that are read whole, because reading them in ranges of ids gains nothing.
WHOLE: Final = frozenset({"running"})


async def read_job(conn: Connection, job_id: int) -> Row | None:
    """Return the job's row of `awa.jobs` with its result, or None."""
    return await run.row(conn, "engine/get_job", {"id": job_id})


async def get_job(conn: Connection, job_id: int) -> Job[Any]:
    """Return the job with this id. Raises NotFound."""
    with waiting_for(check_job_id(job_id)):  # the caller may be polling
        row = await read_job(conn, job_id)
    if row is None:
        raise no_job(job_id)
    return job_from_row(row)


def no_job(job_id: int) -> NotFound:
    """Return the error for an unknown id."""
    return NotFound(
        f"there is no job {job_id}",
        hint="ids have gaps, and ended jobs are deleted after their retention period",
    )


# Why a child can't run again, and what to do instead.
RETRY_REFUSALS: Final = {
    "workflow_continued": ("workflow {} has handled the failure", "enqueue a new job instead"),
    "workflow_cancelled": ("workflow {} is cancelled", "retry the workflow, which retries it"),
    "workflow_gone": ("its workflow was deleted", "enqueue a new job instead"),
    "workflow_compensated": ("its on_cancel jobs were enqueued", "enqueue a new one instead"),
    "locked": ("workflow {} is running or being changed", "try again in a moment"),
}


def check_retried(job_id: int, retried: Sequence[Retried]) -> None:
    """Raise UniqueConflict if another job holds the key, or Conflict if that isn't known yet or the
    job's workflow forbids the retry.
    """
    for job in retried:
        if job.outcome in RETRY_REFUSALS and (job.outcome, job.holder) != ("locked", None):
            reason, hint = RETRY_REFUSALS[job.outcome]
            raise Conflict(
                f"job {job_id} can't be retried: {reason.format(job.holder)}",
                hint=hint,
                details={"reason": job.outcome, "workflow_id": job.holder},
            )
        if job.outcome == "unique_conflict":
            raise UniqueConflict(
                f"job {job_id} can't be retried: job {job.holder} holds its unique key",
                hint="retry after that job has ended, or cancel that job",
                job_id=job.holder,
            )
        if job.outcome == "locked":
            raise Conflict(
                f"job {job_id} can't be retried now: an open transaction holds its unique key",
                hint="try again after that transaction has ended",
            )


def check_job_id(job_id: object, *, field: str = "id") -> int:
    """Check a job id, a positive integer."""
    return check_whole_number(job_id, field, 1, JOB_ID_MAX)


async def record_change(
    conn: Connection, job_id: int, change: str, actor: str | None, *, sets: Mapping[str, object]
) -> None:
    """Add a change, such as "retried", to a job's history. Call it in the change's transaction.

    `sets` has the new values of the job's fields, with None for those that the caller left open.
    Only the names are stored. An earlier operation doesn't overwrite such a queue or priority.
    """
    fields = [name for name, value in sets.items() if value is not None]
    params = {"job_id": job_id, "change": change, "actor": actor, "set_fields": fields}
    await run.value(conn, "awa.record_change", params)
