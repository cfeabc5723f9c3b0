"""Read pages of jobs, and single jobs with their history and possible actions."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Any, Final, TypedDict
from uuid import UUID

from awa import callbacks, workflows
from awa.core.checks import JOB_ID_MAX, PAGE_DEFAULT_ROWS, check_page
from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.engine import change as engine
from awa.core.engine.change import check_job_id
from awa.core.engine.concurrency_keys import concurrency_of
from awa.core.options import SEQUENTIAL_KEY
from awa.core.paging import BY_JOB
from awa.core.query.advising.listed_jobs import KnownJobs
from awa.core.query.filter import JobFilter
from awa.core.query.finding.suspects import with_ids
from awa.core.query.finding.walk import NARROW_HINT, Walk
from awa.core.query.recorded_changes import EDITED, RecordedChange
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import DEFAULT_MASK, Mask
from awa.core.query.redaction.shown import shown
from awa.core.rows import StoredJob
from awa.core.units.formatting import with_login
from awa.jobs import change, timeline
from awa.jobs.origin import Origin, origin_of
from awa.jobs.step_results import without_hidden_steps

HISTORY_MAX_ROWS: Final = 200
OPERATIONS_MAX_ROWS: Final = 50
OPERATIONS_SCAN_MAX_ROWS: Final = 500
RETRYING_KINDS: Final = ("retry", "retry_from_dlq")

_ENDED: Final = {
    "completed": "it has completed",
    "failed": "it has failed",
    "cancelled": "it has been cancelled",
}
_TAKEN: Final = {"running": "it has been claimed", "waiting_external": "it waits for a callback"}
# Why an action isn't possible, by action and state. It is possible in the other states.
_WHY_NOT: Final = {
    "cancel": _ENDED | {"cancelled": "it is already cancelled"},
    "retry": {
        "completed": "it has completed; enqueue it again instead",
        "available": "it is already waiting to run",
        "running": "it is running",
        "waiting_external": "it waits for a callback; respond to the callback instead",
    },
    "set_priority": _ENDED | _TAKEN,
    "move": _ENDED | _TAKEN,
    "reschedule": _ENDED | _TAKEN,
}


class JobColumns(StoredJob):
    """A row of the view `awa.jobs`."""

    ready_at: datetime | None
    deadline_at: datetime | None
    runtime_id: UUID | None
    enqueue_shard: int | None
    progress: Any


class JobDetail(TypedDict):
    """A job with its history and possible actions."""

    job: Row
    masked: Annotated[
        bool, "whether some values of the arguments, the metadata or the result are hidden"
    ]
    events: Annotated[list[timeline.Event], "the job's history, oldest first"]
    operations: Annotated[list[Row], "batch operations that included the job"]
    runtime: Annotated[Row | None, "the worker process that runs the job or ran it last"]
    origin: Annotated[
        Origin, "the job's `release`, `parents`, `copies`, `kept_until` and `logs_url`"
    ]
    callbacks: Annotated[list[Mapping[str, Any]], "the job's callbacks, newest first"]
    unique: Annotated[
        change.UniqueKey | None,
        "how the unique key is formed, and which job holds it; null if the job isn't unique",
    ]
    concurrency: Annotated[
        Row | None,
        "the concurrency key, its limit, the number of admitted jobs, and whether this job is "
        "admitted",
    ]
    actions: Annotated[
        dict[str, str | None],
        "cancel, retry, set_priority, move, reschedule: null where possible, else why not",
    ]


class LastRetry(TypedDict):
    """When somebody last retried a job, alone or with an operation."""

    at: datetime
    by: str
    operation_id: UUID | None


async def last_retry(conn: Connection, job_id: int) -> LastRetry | None:
    """Return the latest retry that somebody has asked for, or None."""
    params = {"id": job_id, "looked_max": OPERATIONS_SCAN_MAX_ROWS, "max_rows": OPERATIONS_MAX_ROWS}
    retries = [
        LastRetry(at=row["at"], by=with_login(row["actor"], row["login"]), operation_id=None)
        for row in await run.rows(conn, "jobs/job_changes", params)
        if RecordedChange.decode(row["change"]).code == "retried"
    ]
    retries += [
        LastRetry(
            at=row["processed_at"],
            by=with_login(row["submitted_by"], row["login"]),
            operation_id=row["id"],
        )
        for row in await run.rows(conn, "jobs/job_operations", params)
        if row["op_kind"] in RETRYING_KINDS and row["outcome"] == "processed"
    ]
    return max(retries, key=lambda retry: retry["at"], default=None)


async def detail(
    conn: Connection, job_id: int, *, mask: Mask = DEFAULT_MASK, logs_url: str | None = None
) -> JobDetail:
    """Return a job. `mask` hides its secrets, and `logs_url` is the setting.

    Raises NotFound, ValidationError.
    """
    check_job_id(job_id)
    async with bounded(conn, "reading this job's history", "try again in a moment"):
        job = await engine.read_job(conn, job_id)
        if job is None:
            raise engine.no_job(job_id)
        lane_entries = await run.rows(
            conn, "awa.job_stations", {"id": job_id, "max_rows": HISTORY_MAX_ROWS}
        )
        bounds = {"looked_max": OPERATIONS_SCAN_MAX_ROWS, "max_rows": OPERATIONS_MAX_ROWS}
        operations = await run.rows(conn, "jobs/job_operations", {"id": job_id, **bounds})
        changes = await run.rows(conn, "jobs/job_changes", {"id": job_id, **bounds})
        runtime = await _runtime(conn, job, lane_entries)
        await _add_releases(conn, lane_entries)
        origin = await origin_of(conn, job, logs_url)
        responses = await callbacks.of_job(conn, job_id)
        key = await change.key_document(conn, job_id, job["queue"], job["state"])
        concurrency = await concurrency_of(conn, job_id)
        refusals = _refusals_of_key(job, key) | await _refusals_of_workflows(conn, job)
        result = await without_hidden_steps(conn, job, mask)
        await copies.hide_omitted(conn, [job], mask)
    is_strict = concurrency is not None and job["metadata"].get(SEQUENTIAL_KEY) is True
    halts_key = is_strict and job["state"] == "failed"
    repeats_step = result != job["result"]
    job, masked = mask.row(job | {"result": result})
    related = {"operations": operations, "callbacks": responses, "concurrency": concurrency}
    was_edited = any(RecordedChange.decode(row["change"]).code == EDITED for row in changes)
    document: dict[str, Any] = shown(job | related | {"was_edited": was_edited}, mask)
    return {
        "job": job,
        "masked": masked or repeats_step,
        "events": timeline.events(
            job, lane_entries, document["operations"], document["callbacks"], changes
        ),
        "operations": document["operations"],
        "runtime": runtime,
        "origin": origin,
        "callbacks": document["callbacks"],
        "unique": key,
        "concurrency": document["concurrency"],
        "actions": actions(job["state"]) | refusals | ({"cancel": None} if halts_key else {}),
    }


def actions(state: str) -> dict[str, str | None]:
    """Return for each action None if it is possible in this state, otherwise the reason."""
    return {action: reasons.get(state) for action, reasons in _WHY_NOT.items()}


def _refusals_of_key(job: Row, key: change.UniqueKey | None) -> dict[str, str]:
    """Return the retry of an ended job, if another job holds the key that it would need."""
    if key is None or key["holder"] in (None, job["id"]) or "available" not in key["states"]:
        return {}
    is_retriable = job["state"] in ("failed", "cancelled")
    why = f"job {key['holder']} holds its unique key; retry it after that job has ended"
    return {"retry": why} if is_retriable else {}


async def _refusals_of_workflows(conn: Connection, job: Row) -> dict[str, str]:
    """Return the actions that a job's state allows, but its part in a workflow doesn't."""
    is_waiting = isinstance(job["metadata"].get(workflows.AWAITS_KEY), dict)
    if job["state"] == "scheduled" and is_waiting:
        return {"reschedule": "it continues when what it waits for has happened"}
    is_retriable = job["state"] in ("failed", "cancelled")
    why = await workflows.why_no_retry(conn, job["id"]) if is_retriable else None
    return {"retry": why} if why else {}


async def _add_releases(conn: Connection, lane_entries: list[Row]) -> None:
    ids = [entry["runtime_id"] for entry in lane_entries if entry["runtime_id"]]
    rows = await run.rows(conn, "jobs/runtimes", {"ids": ids}) if ids else []
    releases = {row["id"]: row["release"] for row in rows}
    for entry in lane_entries:
        entry["release"] = releases.get(entry["runtime_id"])


async def _runtime(conn: Connection, job: Row, lane_entries: list[Row]) -> Row | None:
    claimed = [entry["runtime_id"] for entry in lane_entries if entry["runtime_id"]]
    runtime_id = job["runtime_id"] or (claimed[-1] if claimed else None)
    if runtime_id is None:  # its claims may have been deleted
        return await run.row(conn, "jobs/last_runtime", {"id": job["id"]})
    return await run.row(conn, "jobs/runtimes", {"ids": [runtime_id]})


@dataclass(frozen=True, slots=True)
class Page:
    """A page of jobs, its cursor, and the number of matching jobs in lanes if it is known."""

    rows: list[Row]
    next_cursor: str | None
    waiting: int | None = None

    @property
    def found(self) -> KnownJobs:
        """What the search has found, if this is its first page."""
        return KnownJobs([row["id"] for row in self.rows], is_all=self.next_cursor is None)

    def is_unfinished(self, limit: int) -> bool:
        """Return whether the search stopped at its time limit before the page was full."""
        return self.next_cursor is not None and len(self.rows) < limit


async def page(
    conn: Connection,
    job_filter: JobFilter,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    mask: Mask = DEFAULT_MASK,
) -> tuple[list[Row], str | None]:
    """Return jobs, newest first, with hidden secrets, and the cursor of the next page.

    The search has a time limit, so a page may be short or empty and still have a cursor. Raises
    ValidationError and TooSlow.
    """
    page = await list_jobs(conn, job_filter, limit=limit, cursor=cursor, mask=mask)
    return page.rows, page.next_cursor


async def list_jobs(
    conn: Connection,
    job_filter: JobFilter,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    mask: Mask = DEFAULT_MASK,
) -> Page:
    """As `page`, with the number of waiting jobs."""
    check_page(limit)
    before_id = BY_JOB.decode(cursor)
    job_filter = await with_ids(conn, job_filter)
    if job_filter.matches_nothing():
        return Page([], None)
    walk = Walk(conn, job_filter, limit + 1, before_id or JOB_ID_MAX)
    async with bounded(conn, "listing jobs", NARROW_HINT):
        await walk.go()
    more = len(walk.rows) > limit
    await copies.hide_omitted(conn, walk.rows, mask)
    rows = await mask.rows(walk.rows[:limit])
    below = rows[-1]["id"] if more else walk.below
    return Page(rows, BY_JOB.encode(below) if below > 1 else None, walk.waiting)
