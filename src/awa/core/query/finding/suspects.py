"""Find the *suspects* of a filter: the jobs with a stored row that passes its prefilter.

That costs about as much as reading the rows. Only the suspects are then looked up in the views of
jobs, where the filter itself decides. See docs/internals/search.md.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from psycopg import sql

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.sql import PLACE_FIELDS, Predicate, compile_filter, compile_lanes
from awa.core.states import JobState

# Suspects are looked up by their ids up to this number, or this share of the ring.
FEW_JOBS: Final = 2_000
FEW_SHARE: Final = 0.03
# More suspects aren't collected, because most of the time then goes to the matches anyway.
SUSPECTS_MAX_JOBS: Final = 300_000
# The jobs of an operation are always looked up up to this number, which fits a page's time limit.
OPERATION_FEW_JOBS: Final = 50_000

EVERYWHERE: Final = ("lanes", "deferred", "finished")
# Where the jobs of each state are. Jobs in other states can be anywhere.
PLACES: Final[Mapping[JobState | None, tuple[str, ...]]] = {
    JobState.AVAILABLE: ("lanes", "deferred"),
    JobState.RUNNING: ("running",),
    JobState.WAITING_EXTERNAL: ("deferred",),
    JobState.COMPLETED: ("lanes", "finished"),
    JobState.SCHEDULED: ("deferred",),
    JobState.RETRYABLE: ("deferred",),
    JobState.FAILED: ("finished",),
    JobState.CANCELLED: ("finished",),
}
_BY_ID: Final = sql.SQL("awa.job_places")
_BY_WALK: Final = sql.SQL("awa.jobs")


@dataclass(frozen=True, slots=True)
class Narrowed:
    """A relation with all matching jobs, and the filter for it with the parameters of both."""

    jobs: sql.Composable
    predicate: Predicate


async def in_range(
    conn: Connection,
    prefilter: Predicate,
    from_id: int,
    before_id: int,
    *,
    places: Sequence[str] = EVERYWHERE,
    limit: int | None = None,
) -> list[int]:
    """Return the suspects in a range of ids, newest first, once for each row that passes."""
    statement = run.statement("finding/suspects_in_range").format(prefilter=prefilter.sql)
    params = {"from_id": from_id, "before_id": before_id, "places": list(places), "max_rows": limit}
    (row,) = await run.rows_of(conn, statement, prefilter.params | params)
    ids: list[int] = row["ids"]
    return ids


async def narrow(
    conn: Connection,
    job_filter: JobFilter,
    *,
    by_id: sql.Composable = _BY_ID,
    by_walk: sql.Composable = _BY_WALK,
    with_unchecked: bool = False,
) -> Narrowed:
    """Read the stored rows once, so that statements about all matching jobs don't have to.

    `by_id` and `by_walk` hold the same jobs, for looking up a few and for reading all. Jobs that
    begin to match later are left out. The caller limits the time.
    """
    compiled = partial(compile_filter, job_filter, whole_rows=True)
    if job_filter.ids is not None:
        return Narrowed(by_id, compiled())
    if job_filter.operation_id is not None:
        jobs = relation_for(job_filter, by_id=by_id, by_walk=by_walk)
        return Narrowed(jobs, compiled(reads_few=True))
    if job_filter.given().keys() <= PLACE_FIELDS:
        return Narrowed(by_walk, compiled(reads_all=True))
    prefilter = compile_prefilter(job_filter, with_unchecked=with_unchecked)
    lanes = compile_lanes(job_filter)
    statement = run.statement("finding/all_suspects").format(
        prefilter=prefilter.sql, lanes=lanes.sql
    )
    params = {
        "from_id": None,
        "before_id": None,
        "places": tables_of(job_filter),
        "by_lanes": bool(lanes.conditions),
        "max_rows": SUSPECTS_MAX_JOBS + 1,
    }
    (row,) = await run.rows_of(conn, statement, prefilter.params | params)
    if row["suspects"] > SUSPECTS_MAX_JOBS:
        return Narrowed(by_walk, compiled(reads_all=True))
    if row["suspects"] <= max(FEW_JOBS, FEW_SHARE * (row["ring_rows"] or 0)):
        jobs = run.statement("finding/few_suspects").format(jobs=by_id)
        predicate = compiled(reads_few=True)
    else:
        jobs = run.statement("finding/many_suspects").format(jobs=by_walk)
        predicate = compiled(reads_all=True)
    return Narrowed(jobs, replace(predicate, params=predicate.params | {"suspects": row["ids"]}))


def relation_for(
    job_filter: JobFilter, *, by_id: sql.Composable = _BY_ID, by_walk: sql.Composable = _BY_WALK
) -> sql.Composable:
    """Return the relation in which to evaluate a filter. It needs the filter's parameters."""
    if job_filter.ids is not None:
        return by_id
    if job_filter.operation_id is None:
        return by_walk
    is_small = run.statement("finding/is_small_operation").format(
        few_jobs=sql.Literal(OPERATION_FEW_JOBS), few_share=sql.Literal(FEW_SHARE)
    )
    return run.statement("finding/operation_suspects").format(
        by_id=by_id, by_walk=by_walk, is_small=is_small
    )


async def with_ids(
    conn: Connection, job_filter: JobFilter, *, any_number: bool = False
) -> JobFilter:
    """Return the filter with the `ids` of its operation's jobs in this database, if they are few.

    Lists and counts then look these jobs up, instead of searching or sampling all jobs.
    """
    if job_filter.operation_id is None or job_filter.ids is not None:
        return job_filter
    most = None if any_number else OPERATION_FEW_JOBS
    params = {"operation": job_filter.operation_id, "max_jobs": most}
    ids = await run.value(conn, "finding/operation_ids", params)
    return (
        job_filter
        if ids is None
        else job_filter.model_copy(update={"ids": ids, "operation_id": None})
    )


def tables_of(job_filter: JobFilter) -> list[str]:
    """Return the places in `EVERYWHERE` that can hold the jobs of a filter."""
    states = [job_filter.state] if job_filter.state else job_filter.states or list(JobState)
    places = {"lanes" if at == "running" else at for state in states for at in PLACES[state]}
    return [place for place in EVERYWHERE if place in places]
