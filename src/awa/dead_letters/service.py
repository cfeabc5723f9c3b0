"""Dead letters: failed jobs that their queue keeps for review.

A dead letter is a row beside the failed job. Retrying and purging lock the job, so only one of two
simultaneous requests succeeds. Changes of many dead letters are batch operations.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from typing import Any, Final

from awa import batch
from awa.core.checks import (
    PAGE_DEFAULT_ROWS,
    check_dlq_reason,
    check_kind,
    check_page,
    check_priority,
    check_queue,
)
from awa.core.db import run
from awa.core.db.reading import clock
from awa.core.db.run import Connection, Row
from awa.core.engine.change import (
    Retried,
    check_job_id,
    check_retried,
    get_job,
    record_change,
)
from awa.core.engine.duties import DAY_S
from awa.core.engine.leases import RunOnce
from awa.core.errors import Conflict, invalid_field
from awa.core.job import Job
from awa.core.options import check_run_at
from awa.core.paging import BY_TIME_AND_JOB
from awa.core.query import remarks
from awa.core.settings import Settings

MAX_ROWS = 1_000
MAX_GROUPS = 200


@dataclass(frozen=True, slots=True)
class DeadLetterFilter:
    """Selects dead letters that match all given fields. `before` selects those that became dead
    letters before that time.
    """

    queue: str | None = None
    kind: str | None = None
    fingerprint: str | None = None
    reason: str | None = None
    before: datetime | None = None

    def for_jobs(self) -> dict[str, Any]:
        """Return the filter of a batch operation."""
        names = {"fingerprint": "error_fingerprint", "reason": "dlq_reason", "before": "dlq_at_lt"}
        return {names.get(name, name): value for name, value in asdict(self).items() if value}


async def read_page(
    conn: Connection,
    which: DeadLetterFilter,
    *,
    after: tuple[datetime, int] | None = None,
    max_rows: int,
) -> list[Row]:
    """Return dead letters with their jobs, newest first."""
    at, job_id = after or (None, None)
    more = {"after_at": at, "after_id": job_id, "max_rows": max_rows}
    return await run.rows(conn, "dead_letters/list", {**asdict(which), **more})


async def count(conn: Connection, which: DeadLetterFilter) -> int:
    """Return the number of matching dead letters."""
    return int(await run.value(conn, "dead_letters/count", asdict(which)))


async def depth(conn: Connection) -> list[Row]:
    """Return depth, oldest_at, newest_at and enabled of each queue with dead letters."""
    return await run.rows(conn, "dead_letters/depth")


async def groups(conn: Connection, *, queue: str | None = None) -> list[Row]:
    """Return up to 200 groups by kind and cause, the largest first."""
    return await run.rows(conn, "dead_letters/groups", {"queue": queue, "max_rows": MAX_GROUPS})


async def retry_letters(
    conn: Connection,
    job_ids: Sequence[int],
    *,
    queue: str | None = None,
    priority: int | None = None,
    run_at: datetime | None = None,
) -> list[Retried]:
    """Retry dead letters. Returns the results."""
    params = {"ids": list(job_ids), "queue": queue, "priority": priority, "run_at": run_at}
    return [Retried(*row) for row in await run.tuples(conn, "dead_letters/retry", params)]


async def retain(
    conn: Connection, *, keep_s: float, max_rows: int = MAX_ROWS, now: datetime | None = None
) -> int:
    """Delete up to `max_rows` dead letters after their retention. Returns how many."""
    params = {"keep_s": keep_s, "max_rows": max_rows, "now": now}
    return int(await run.value(conn, "dead_letters/retain", params))


async def set_enabled(conn: Connection, queue: str, enabled: bool) -> Row:
    """Set whether failed jobs of a queue become dead letters. Returns queue and dlq_enabled."""
    found = await run.row(conn, "dead_letters/enable", {"queue": queue, "enabled": enabled})
    assert found is not None
    return found


BOUND_LETTERS = MAX_ROWS


def dead_letter_retention_duty(settings: Settings) -> RunOnce:
    """Return the duty that deletes old dead letters."""

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        return await retain(
            conn, keep_s=settings.dlq_retention_days * DAY_S, max_rows=BOUND_LETTERS, now=now
        )

    return run_once


# Why a job became a dead letter. `move_to_dlq` can store any other reason.
REASONS: Final = ("attempts_exhausted", "terminal_error", "callback_failed", "manual")


def which(
    *,
    queue: str | None = None,
    kind: str | None = None,
    fingerprint: str | None = None,
    reason: str | None = None,
    before: datetime | None = None,
) -> DeadLetterFilter:
    """Check a choice of dead letters. Raises ValidationError."""
    return DeadLetterFilter(
        queue=None if queue is None else check_queue(queue),
        kind=None if kind is None else check_kind(kind),
        fingerprint=None if fingerprint is None else check_queue(fingerprint, field="fingerprint"),
        reason=None if reason is None else check_dlq_reason(reason),
        before=None if before is None else check_run_at(before, field="before"),
    )


async def page(
    conn: Connection,
    chosen: DeadLetterFilter,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[Row], str | None]:
    """Return a page of dead letters with their jobs, newest first, and the next cursor."""
    after = BY_TIME_AND_JOB.decode(cursor)
    rows = await read_page(conn, chosen, after=after, max_rows=check_page(limit) + 1)
    return BY_TIME_AND_JOB.page(rows, limit, lambda row: (row["dlq_at"], row["id"]))


async def frozen(conn: Connection, chosen: DeadLetterFilter) -> DeadLetterFilter:
    """Limit the selection to existing dead letters, so that exactly the counted ones are
    changed. Raises ValidationError for a reason that isn't in use, which is probably mistyped.
    """
    reason = chosen.reason
    if reason not in (None, *REASONS) and not await count(conn, DeadLetterFilter(reason=reason)):
        raise invalid_field(
            "reason", f"no dead letter has the reason {reason!r}; try {', '.join(REASONS)}"
        )
    now = await clock(conn)
    return replace(chosen, before=now if chosen.before is None else min(chosen.before, now))


async def retry_one(
    conn: Connection,
    job_id: int,
    *,
    queue: str | None = None,
    priority: int | None = None,
    run_at: datetime | None = None,
    actor: str | None = None,
    warn: Callable[[list[str]], object] = remarks.log,
) -> Job[Any]:
    """Give a dead letter all its attempts again. `warn` receives the remarks about `queue`.

    Raises NotFound, Conflict, and UniqueConflict if another job has its unique key.
    """
    check_job_id(job_id)
    run_at = _check_destination(queue, priority, run_at)
    warnings = await remarks.about(conn, None, {"queue": queue})
    async with conn.transaction():
        done = await retry_letters(conn, [job_id], queue=queue, priority=priority, run_at=run_at)
        job = await get_job(conn, job_id)
        check_retried(job_id, done)
        if not done:
            raise Conflict(
                f"job {job_id} is {job.state}, not a dead letter", details={"state": str(job.state)}
            )
        await record_change(conn, job_id, "retried", actor)
    warn(warnings)
    return job


async def retry_all(
    bulk: batch.Bulk,
    chosen: DeadLetterFilter,
    *,
    queue: str | None = None,
    priority: int | None = None,
    run_at: datetime | None = None,
) -> batch.Result:
    """Retry the matching dead letters. Those whose unique keys are taken are errored, and stay."""
    spec = {"queue": queue, "priority": priority, "run_at": run_at}
    return await bulk.run("retry_from_dlq", chosen.for_jobs(), spec)


async def kept_by(conn: Connection, retry: batch.Result) -> list[int]:
    """Return the ids of the dead letters that could not be retried."""
    rows = await run.rows(conn, "dead_letters/unchanged", {"id": retry.operation["id"]})
    return [row["job_id"] for row in rows]


async def purge_all(bulk: batch.Bulk, chosen: DeadLetterFilter) -> batch.Result:
    """Delete the matching dead letters."""
    return await bulk.run("purge_dlq", chosen.for_jobs(), {})


async def enable(conn: Connection, queue: str, enabled: bool) -> Row:
    """Set whether failed jobs of a queue become dead letters from now on. The queue may be new."""
    if not isinstance(enabled, bool):
        raise invalid_field("enabled", f"expected True or False, got {enabled!r}")
    warnings = await remarks.about_setting(conn, check_queue(queue))
    return remarks.added(await set_enabled(conn, queue, enabled), warnings)


def _check_destination(
    queue: str | None, priority: int | None, run_at: datetime | None
) -> datetime | None:
    if queue is not None:
        check_queue(queue)
    if priority is not None:
        check_priority(priority)
    return None if run_at is None else check_run_at(run_at)
