"""Dead letters: failed jobs that their queue keeps for review.

A dead letter is a row beside the failed job. Retrying and purging lock the job, so only one of two
simultaneous requests succeeds. Changes of many dead letters are batch operations.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from functools import partial
from operator import itemgetter
from typing import Any, Final, TypedDict, cast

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
from awa.core.db.reading import PYTHON_FACTOR, clock, omitting_large
from awa.core.db.run import Connection, Row
from awa.core.engine.change import Retried, check_job_id, check_retried, get_job, record_change
from awa.core.errors import Conflict, NotConfirmed, invalid_field
from awa.core.fleet.gather import gather
from awa.core.job import Job
from awa.core.options import check_run_at
from awa.core.paging import BY_TIME_AND_JOB
from awa.core.query.advising import remarks
from awa.core.query.finding.variants import Variant, variants
from awa.core.query.redaction import copies
from awa.core.rows import Result, StoredJob
from awa.core.units.formatting import Count
from awa.toolkit import merge
from awa.toolkit.fleet import Target, takes_target

MAX_ROWS = 1_000
MAX_GROUPS = 200
# Why a job became a dead letter. `move_to_dlq` can store any other reason.
REASONS: Final = ("attempts_exhausted", "terminal_error", "callback_failed", "manual")
_SELECTED: Final = "dead_letters/selected"


class DeadLetter(StoredJob):
    """A failed job that is kept for review. It also has the job's fields, such as `id` and `args`.

    Attributes:
        dlq_at: When the job became a dead letter.
        reason: Why it became a dead letter, such as "attempts_exhausted".
        fingerprint: An identifier that similar errors share.
        error: The job's last error message.
    """

    dlq_at: datetime
    reason: str
    fingerprint: str
    error: str | None


class Depth(Result):
    """The size of a queue's dead-letter queue.

    Attributes:
        queue: The queue name.
        depth: The number of dead letters.
        oldest_at: When the oldest dead letter was added.
        newest_at: When the newest dead letter was added.
        enabled: Whether jobs that fail now become dead letters.
    """

    queue: str
    depth: int
    oldest_at: datetime | None
    newest_at: datetime | None
    enabled: bool


class Group(TypedDict):
    """The dead letters of one kind and cause."""

    kind: str
    fingerprint: str
    depth: int
    oldest_at: datetime
    newest_at: datetime
    error: str | None
    error_kind: str | None
    variants: list[Variant]
    queues: list[str]
    reasons: list[str]


class Summary(Result):
    """Dead letters by queue, and by kind and cause."""

    queues: list[Depth]
    causes: list[Group]


class DlqSetting(Result):
    """The setting of a queue for dead letters.

    Attributes:
        queue: The queue name.
        dlq_enabled: Whether the queue's failed jobs become dead letters.
    """

    queue: str
    dlq_enabled: bool


@dataclass(frozen=True, slots=True)
class DeadLetterFilter:
    """Selects dead letters that match all given fields. `before` selects those that became dead
    letters before that time. Raises ValidationError.
    """

    queue: str | None = None
    kind: str | None = None
    fingerprint: str | None = None
    reason: str | None = None
    before: datetime | None = None

    def __post_init__(self) -> None:
        checks: dict[str, Callable[..., object]] = {
            "queue": check_queue,
            "kind": check_kind,
            "fingerprint": partial(check_queue, field="fingerprint"),
            "reason": check_dlq_reason,
            "before": partial(check_run_at, field="before"),
        }
        for name, check in checks.items():
            if (value := getattr(self, name)) is not None:
                object.__setattr__(self, name, check(value))

    def check_scope(self, action: str, *, allow_all: bool, hint: str) -> None:
        """Raise NotConfirmed for an empty filter, unless all dead letters are meant."""
        if not (allow_all or self.for_jobs()):
            raise NotConfirmed(f"this would {action} every dead letter", hint=hint)

    def for_jobs(self) -> dict[str, Any]:
        """Return the filter of a batch operation."""
        names = {"fingerprint": "error_fingerprint", "reason": "dlq_reason", "before": "dlq_at_lt"}
        return {names.get(name, name): value for name, value in asdict(self).items() if value}


async def count(conn: Connection, chosen: DeadLetterFilter) -> int:
    """Return the number of matching dead letters."""
    statement = run.statement("dead_letters/count").format(selected=run.statement(_SELECTED))
    (row,) = await run.rows_of(conn, statement, asdict(chosen))
    return int(row["letters"])


async def is_dead_letter(conn: Connection, job_id: int) -> bool:
    """Return whether a job is a dead letter."""
    return bool(await run.value(conn, "dead_letters/exists", {"id": check_job_id(job_id)}))


async def count_to_change(conn: Connection, chosen: DeadLetterFilter) -> int:
    """Return how many dead letters a retry or a purge would select. Raises TooSlow.

    A cause also selects those that an earlier release stored under another fingerprint, which the
    index of `count` doesn't find.
    """
    if chosen.fingerprint is None:
        return await count(conn, chosen)
    purge = batch.ParsedOperation.parse("purge_dlq", chosen.for_jobs(), {})
    return (await batch.preview_operation(conn, purge))["total_matched"]


@takes_target(merge.rows_by("queue"))
async def depth(conn: Connection) -> list[Depth]:
    """Return each queue that has or keeps dead letters."""
    return cast("list[Depth]", await run.rows(conn, "dead_letters/depth"))


async def groups(conn: Connection, *, queue: str | None = None) -> list[Group]:
    """Return up to 200 groups by kind and cause, the largest first."""
    return merged(await sampled_groups(conn, queue))


@takes_target()
async def sampled_groups(conn: Connection, queue: str | None) -> list[Row]:
    """Return the rows for `merged`, each with a sample of its `messages`."""
    return await _sampled(conn, asdict(DeadLetterFilter()) | {"queue": queue})


async def _sampled(conn: Connection, selection: Row) -> list[Row]:
    statement = run.statement("dead_letters/groups").format(selected=run.statement(_SELECTED))
    return await run.rows_of(conn, statement, selection | {"max_rows": MAX_GROUPS})


async def as_group(conn: Connection, chosen: DeadLetterFilter) -> Group | None:
    """Return the matching dead letters as one group, or None if there are none."""
    rows = await _sampled(conn, asdict(chosen))
    return _group(rows) if rows else None


def about_omitted(causes: Sequence[Group], total: int) -> list[str]:
    """Return a remark if `groups` has left out some of the `total` dead letters."""
    others = total - sum(cause["depth"] for cause in causes)
    if len(causes) < MAX_GROUPS or others <= 0:
        return []
    return [f"Only the {MAX_GROUPS} largest causes are listed. Jobs with other causes: {others:,}."]


def merged(rows: Iterable[Row]) -> list[Group]:
    """Return the groups of one database or of several, with one for each kind and cause."""
    by_cause: dict[tuple[str, str], list[Row]] = {}
    for row in rows:
        by_cause.setdefault((row["kind"], row["fingerprint"]), []).append(row)
    return sorted(map(_group, by_cause.values()), key=lambda group: -group["depth"])


def _group(rows: list[Row]) -> Group:
    depth = sum(row["depth"] for row in rows)
    sample = [
        (text, row["depth"] / len(row["messages"])) for row in rows for text in row["messages"]
    ]
    group = max(rows, key=itemgetter("newest_at")) | {
        "depth": depth,
        "oldest_at": min(row["oldest_at"] for row in rows),
        "variants": variants(sample, Count(depth, "exact" if len(sample) == depth else "about")),
        **{
            name: sorted({value for row in rows for value in row[name]})
            for name in ("queues", "reasons")
        },
    }
    del group["messages"]
    return cast("Group", group)


@takes_target()
async def summary(conn: Connection, queue: str | None) -> Summary:
    """Return the dead letters of one queue or of all, with `warnings` if it doesn't exist."""
    result: Summary = {
        "queues": [row for row in await depth(conn) if queue in (None, row["queue"])],
        "causes": await groups(conn, queue=queue),
    }
    warnings = await remarks.about(conn, {"queue": queue} if queue else None)
    total = sum(row["depth"] for row in result["queues"])
    return remarks.added(result, [*warnings, *about_omitted(result["causes"], total)])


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


@takes_target(merge.row)
async def enable(conn: Connection, queue: str, enabled: bool) -> DlqSetting:
    """Set whether failed jobs of a queue become dead letters from now on. The queue may be new."""
    if not isinstance(enabled, bool):
        raise invalid_field("enabled", f"expected True or False, got {enabled!r}")
    warnings = await remarks.about_setting(conn, check_queue(queue))
    row = await run.row(conn, "dead_letters/enable", {"queue": queue, "enabled": enabled})
    return remarks.added(cast("DlqSetting", row), warnings)


async def page(
    conn: Connection,
    chosen: DeadLetterFilter,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[DeadLetter], str | None]:
    """Return a page of dead letters with their jobs, newest first, and the next cursor."""
    at, job_id = BY_TIME_AND_JOB.decode(cursor) or (None, None)
    paging = {"after_at": at, "after_id": job_id, "max_rows": check_page(limit) + 1}
    statement = run.statement("dead_letters/list").format(selected=run.statement(_SELECTED))
    jobs = await run.rows_of(conn, statement, asdict(chosen) | paging)
    await copies.hide_omitted(conn, jobs)
    rows = cast("list[DeadLetter]", jobs)
    return BY_TIME_AND_JOB.page(rows, limit, lambda row: (row["dlq_at"], row["id"]))


@takes_target(merge.page(BY_TIME_AND_JOB, "dlq_at", "id", descending=True))
async def page_for_program(
    conn: Connection, chosen: DeadLetterFilter, *, limit: int, cursor: str | None
) -> tuple[list[DeadLetter], str | None]:
    """As `page`, with placeholders only for the values that are too large for a program."""
    async with omitting_large(conn, PYTHON_FACTOR):
        return await page(conn, chosen, limit=limit, cursor=cursor)


@takes_target()
async def page_for_reader(
    conn: Connection, chosen: DeadLetterFilter, *, limit: int, cursor: str | None
) -> tuple[list[DeadLetter], str | None, list[str]]:
    """As `page`, with placeholders for large values, and with remarks if the page is empty."""
    async with omitting_large(conn):
        rows, next_cursor = await page(conn, chosen, limit=limit, cursor=cursor)
        return rows, next_cursor, [] if rows else await remarks.about(conn, chosen.for_jobs())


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
    queue = None if queue is None else check_queue(queue)
    priority = None if priority is None else check_priority(priority)
    run_at = None if run_at is None else check_run_at(run_at)
    warnings = await remarks.about(conn, None, {"queue": queue})
    spec = {"queue": queue, "priority": priority, "run_at": run_at}
    warnings += await batch.consequences_of_job(conn, "retry_from_dlq", spec, job_id)
    async with conn.transaction():
        retried = await retry_letters(conn, [job_id], queue=queue, priority=priority, run_at=run_at)
        job = await get_job(conn, job_id)
        check_retried(job_id, retried)
        if not retried:
            raise Conflict(
                f"job {job_id} is {job.state}, not a dead letter", details={"state": str(job.state)}
            )
        await record_change(conn, job_id, "retried", actor, sets=spec)
    warn(warnings)
    return job


async def kept_by(target: Target, retry: batch.Result) -> list[int]:
    """Return the ids of the dead letters that could not be retried."""
    unchanged = await gather(
        target,
        lambda name, conn: run.rows(conn, "dead_letters/unchanged", {"id": retry.ids[name]}),
    )
    return [row["job_id"] for rows in unchanged.check_all().results.values() for row in rows]
