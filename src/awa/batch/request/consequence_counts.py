"""Count the jobs of a change to which each case applies.

The count of a preview also tests the hints of the cases, so a selection without ties needs no
further statement. Cases that look up each job are counted in a sample if there are many.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from psycopg import sql

from awa.batch.request.candidates import Candidates, Counts, values_after
from awa.batch.request.consequences.change import Applied, Change, Group
from awa.batch.request.plan import Count
from awa.core.db.run import Connection

SAMPLE_MAX_JOBS: Final = 5_000
_KEPT_COLUMNS: Final = ("id", "created_at", "run_at", "metadata")


@dataclass(frozen=True, slots=True)
class Counted:
    """The number of jobs to which a case applies, and the detail of one of them."""

    applied: Applied
    jobs: int
    detail: str | None = None
    is_estimate: bool = False


async def hints_of(conn: Connection, change: Change, jobs: Candidates) -> Counts:
    """Count jobs by the ties that they may have, as `Change.hints` describes them."""
    rows = await jobs.read(conn, "consequences/hints", {"hints": sql.SQL(change.hints)})
    return {row["hints"]: row["jobs"] for row in rows}


async def count(
    conn: Connection, change: Change, jobs: Candidates, hints: Counts, total: int
) -> list[Counted]:
    """Count the cases of an operation. `hints` is that dimension of the count of its jobs."""
    if jobs.before_comparison:  # its skips, and the jobs that it keeps, aren't among the jobs
        hints = await hints_of(conn, change, jobs.before_comparison)
    counted = []
    for number, group in enumerate(change.groups):
        # Each key of `hints` is a bit mask, with one bit for each group.
        hinted = sum(job_count for bits, job_count in hints.items() if int(bits) >> number & 1)
        if hinted:
            counted += await _count_group(conn, change, group, jobs, hinted=hinted, total=total)
    return counted


def skipped(counted: Sequence[Counted], count: Count) -> int:
    """Return how many of the counted jobs will be skipped."""
    return min(sum(case.jobs for case in counted if case.applied.is_counted_skip), count.changing)


async def _count_group(
    conn: Connection, change: Change, group: Group, jobs: Candidates, *, hinted: int, total: int
) -> list[Counted]:
    hint = group.hint
    if jobs.before_comparison and group.is_skipping:
        jobs = jobs.before_comparison
    elif jobs.before_comparison:  # the tie may belong to the job that is kept
        hint = "true"
        hinted = total
    is_sampled = group.is_costly and not any(applied.case.counts_others for applied in group.cases)
    step = max(1, math.ceil(hinted / SAMPLE_MAX_JOBS)) if is_sampled else 1
    return await _read(conn, change, jobs, group.cases, hint=hint, step=step, hinted=hinted)


async def stopped(conn: Connection, change: Change, jobs: Candidates) -> str | None:
    """Return how a change permanently stops a job, or None. It never uses a sample."""
    for stop in dict.fromkeys(applied.case.stops for applied in change.cases):
        if stop is not None:
            cases = [applied for applied in change.cases if applied.case.stops == stop]
            # The reason for a skip may end before a chunk reaches the job.
            counted = await _read(conn, change, jobs, cases, hint=stop.would_run, has_skips=False)
            if any(case.jobs for case in counted):
                return stop.why
    return None


async def warnings(conn: Connection, change: Change, jobs: Candidates) -> list[Counted]:
    """Count the cases that warn, for a call that changes a single job and so skips none."""
    cases = [applied for applied in change.cases if not applied.case.skips]
    return await _read(conn, change, jobs, cases, has_skips=False)


async def _read(
    conn: Connection,
    change: Change,
    jobs: Candidates,
    cases: Sequence[Applied],
    *,
    hint: str = "true",
    step: int = 1,
    hinted: int = 0,
    has_skips: bool = True,
) -> list[Counted]:
    """Count some cases. With a `step`, estimate them from a sample of the `hinted` jobs."""
    if not cases:
        return []
    # A job that is skipped counts for its first reason only.
    skips = [
        applied
        for applied in change.cases
        if applied.case.skips
        and not applied.hint
        and (jobs.before_comparison or not applied.case.is_compared)
    ]
    conditions = []
    for applied in cases:
        earlier = skips[: skips.index(applied)] if applied in skips else skips
        conditions.append(
            [applied.condition, *(f"{skip.condition} IS NOT TRUE" for skip in earlier)]
        )
    details = ", ".join(
        f"CASE WHEN {' AND '.join(condition)} THEN {applied.case.detail} END AS case_{number}"
        for number, (applied, condition) in enumerate(zip(cases, conditions, strict=True))
    )
    numbers = range(len(cases))
    # A job that chunks skip takes no unique key, so cases that compare jobs must not see it.
    hides_skipped = has_skips and not any(applied.is_enforced for applied in cases)
    holes = {
        "hint": sql.SQL(hint),
        "skip_reason": sql.SQL(change.looked_up_reason if hides_skipped else "NULL"),
        "after": values_after(change),
        "kept": sql.SQL(_kept() if jobs.before_comparison else ""),
        "details": sql.SQL(details),
        "counts": sql.SQL(", ".join(map(_total, numbers, cases, strict=True))),
        "examples": sql.SQL(", ".join(map(_example, numbers, cases, strict=True))),
    }
    (row,) = await jobs.read(conn, "consequences/cases", holes, step=step)
    # A share is more exact, above all if the case applies to every job.
    scale = step if hides_skipped else hinted / max(row["jobs_read"], 1)
    return [
        Counted(applied, job_count, detail)
        if step == 1
        else Counted(applied, min(round(job_count * scale), hinted), detail, is_estimate=True)
        for applied, job_count, detail in zip(cases, row["jobs"], row["details"], strict=True)
    ]


def _total(number: int, applied: Applied) -> str:
    if applied.case.counts_others:
        return f"coalesce(sum(case_{number}::int), 0)"
    return f"count(case_{number})"


def _example(number: int, applied: Applied) -> str:
    if applied.case.lists_details:
        return f"string_agg(DISTINCT case_{number}, chr(10))"
    return f"min(case_{number})"


def _kept() -> str:
    return ", ".join(f"j.kept_{name} AS {name}" for name in _KEPT_COLUMNS)
