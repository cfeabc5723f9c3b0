"""Count the jobs of a change to which each case applies.

The count of a preview also tests the hints of the cases, so a selection without ties needs no
further statement. Cases that look up each job are counted in a sample if there are many.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from psycopg import sql

from awa.batch.consequences.change import Applied, Change, Group
from awa.batch.kinds.effects import Effect
from awa.batch.selecting.candidates import Candidates, Counts, values_after
from awa.batch.selecting.plan import Count
from awa.core.db import run
from awa.core.db.run import Connection

SAMPLE_MAX_JOBS: Final = 5_000
_KEPT_COLUMNS: Final = ("id", "created_at", "run_at", "tags", "metadata")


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
    may_skip = False  # the group of the skips comes first
    for number, group in enumerate(change.groups):
        # Each key of `hints` is a bit mask, with one bit for each group.
        hinted = sum(job_count for bits, job_count in hints.items() if int(bits) >> number & 1)
        if hinted and group.is_exact and not may_skip:
            counted += [Counted(applied, hinted) for applied in group.cases]
        elif hinted:
            may_skip |= group.is_skipping
            counted += await _count_group(conn, change, group, jobs, hinted=hinted, total=total)
    return counted


def skipped(counted: Sequence[Counted], count: Count) -> int:
    """Return how many of the counted jobs will be skipped. A dedupe doesn't even count those."""
    skips = (
        case for case in counted if case.applied.case.skips and case.applied.effect != Effect.MERGES
    )
    return min(sum(case.jobs for case in skips), count.changing)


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
    counted = await _read(conn, change, jobs, group.cases, hint=hint, step=step)
    if step == 1:
        return counted
    return [replace(case, jobs=min(case.jobs * step, hinted), is_estimate=True) for case in counted]


async def stopped(conn: Connection, change: Change, jobs: Candidates) -> str | None:
    """Return how a change permanently stops a job, or None. It never uses a sample."""
    for stop in dict.fromkeys(applied.case.stops for applied in change.cases):
        if stop is not None:
            cases = [applied for applied in change.cases if applied.case.stops == stop]
            if any(
                case.jobs for case in await _read(conn, change, jobs, cases, hint=stop.would_run)
            ):
                return stop.why
    return None


async def warnings(conn: Connection, change: Change, jobs: Candidates) -> list[Counted]:
    """Count the cases that warn, for so few jobs that they need no hints."""
    return await _read(
        conn, change, jobs, [applied for applied in change.cases if not applied.case.skips]
    )


async def _read(
    conn: Connection,
    change: Change,
    jobs: Candidates,
    cases: Sequence[Applied],
    *,
    hint: str = "true",
    step: int = 1,
) -> list[Counted]:
    if not cases:
        return []
    # A job that is skipped counts for its first reason only.
    skips = [applied for applied in change.cases if applied.case.skips and not applied.hint]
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
    statement = run.statement("consequences/cases").format(
        jobs=jobs.jobs,
        filter=jobs.where,
        hint=sql.SQL(hint),
        after=values_after(change),
        kept=sql.SQL(_kept() if jobs.before_comparison else ""),
        details=sql.SQL(details),
        counts=sql.SQL(", ".join(map(_total, numbers, cases))),
        examples=sql.SQL(", ".join(map(_example, numbers, cases))),
    )
    (row,) = await run.rows_of(conn, statement, {**jobs.params, "step": step})
    return list(map(Counted, cases, row["jobs"], row["details"]))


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
