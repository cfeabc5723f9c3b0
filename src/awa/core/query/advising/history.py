"""Say how far back a search or a count could look, and what to search for instead."""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from awa.core.command import Command
from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow
from awa.core.fleet.gather import Databases, all_but, gather
from awa.core.query.advising import remarks
from awa.core.query.filter import TIMES, JobFilter
from awa.core.query.finding.suspects import narrow
from awa.core.query.redaction.masking import may_search_anywhere
from awa.core.query.searching.search_text import write
from awa.core.query.searching.search_words import word
from awa.core.states import TERMINAL_STATES, JobState
from awa.core.units.formatting import format_span

STATES_MAX_MS: Final = 500
_RETENTION: Final = (
    "Completed jobs are deleted after AWA_COMPLETED_RETENTION_HOURS (24 hours by default), "
    "unless their task has the option keep."
)


@dataclass(frozen=True, slots=True)
class Reach:
    """Sentences that say how far back a search could look."""

    oldest: Sequence[str] = ()
    """About the oldest jobs of each database."""
    retention: Sequence[str] = ()
    """About the deletion of older jobs, which is the same for all databases."""


async def hints(
    target: Connection | Databases, job_filter: JobFilter, *, without: Collection[str] = ()
) -> list[str]:
    """Return sentences for a search that has found nothing. `without` is as in `remarks.about`."""
    others = await other_states(target, job_filter, without=without)
    return [*others, *advice(job_filter), *await reach(target, job_filter, without=without)]


async def other_states(
    target: Connection | Databases, job_filter: JobFilter, *, without: Collection[str] = ()
) -> list[str]:
    """Return a sentence if a search would find jobs without its state."""
    wider = job_filter.model_copy(update={"state": None, "states": None})
    if wider == job_filter or wider.is_empty() or wider.has_list:
        return []
    command = Command.of("job", "list", write(wider))

    async def count(_: str, conn: Connection) -> dict[str, int]:
        return await exact_counts(conn, wider, max_ms=STATES_MAX_MS)

    reachable = all_but(target, without)
    try:
        parts = (await gather(reachable, count)).results.values()
    except TooSlow:
        return [f"Jobs in other states weren't counted. To search them too: {command}"]
    jobs = sum((Counter(part) for part in parts), Counter[str]())
    if not jobs:
        return []
    counts = ", ".join(f"{count:,} {state}" for state, count in sorted(jobs.items()))
    return [f"The search matches only jobs in other states: {counts}. To list them: {command}"]


async def exact_counts(
    conn: Connection, job_filter: JobFilter, *, max_ms: int | None = None
) -> dict[str, int]:
    """Count all matching jobs by state, in one pass over the stored rows. Raises TooSlow.

    A job that changes its state meanwhile is counted once. States without a match are left out.
    """
    async with bounded(conn, "counting the jobs by state", "try again", max_ms=max_ms):
        narrowed = await narrow(conn, job_filter)
        statement = run.statement("advising/states").format(
            jobs=narrowed.jobs, filter=narrowed.predicate.sql
        )
        rows = await run.rows_of(conn, statement, narrowed.predicate.params)
    return {row["state"]: row["jobs"] for row in rows}


def field(sentences: list[str]) -> dict[str, list[str]]:
    """Return the hints as a part of a JSON document."""
    return {"hints": sentences} if sentences else {}


async def reach(
    target: Connection | Databases, job_filter: JobFilter, *, without: Collection[str] = ()
) -> list[str]:
    """Return all sentences of `reach_of`."""
    sentences = await reach_of(target, job_filter, without=without)
    return [*sentences.oldest, *sentences.retention]


async def reach_of(
    target: Connection | Databases, job_filter: JobFilter, *, without: Collection[str] = ()
) -> Reach:
    """Return how far back a search could look. Nothing if it is only for unfinished jobs."""
    states = _states(job_filter)
    if job_filter.is_empty() or job_filter.matches_nothing() or not states & TERMINAL_STATES:
        return Reach()
    reachable = all_but(target, without)
    gathered = await gather(reachable, lambda _, conn: run.rows(conn, "advising/history"))
    oldest = {name: [_oldest(row, states)] for name, (row,) in gathered.results.items()}
    retention = [_RETENTION] if JobState.COMPLETED in states else []
    return Reach(remarks.by_database(oldest), retention)


async def coverage(
    target: Connection | Databases, job_filter: JobFilter, *, without: Collection[str] = ()
) -> list[str]:
    """Return what a count covers, if retention may have deleted jobs that the filter matches."""
    states = _states(job_filter) & TERMINAL_STATES
    is_dead = any((job_filter.dlq_reason, job_filter.dlq_at_gte, job_filter.dlq_at_lt))
    if is_dead or job_filter.failed_at_gte or job_filter.failed_at_lt:
        states &= {JobState.FAILED}
    if not states or job_filter.matches_nothing():
        return []
    # A job ends after each of its other times, unless it is cancelled before it is due.
    starts = (getattr(job_filter, f"{name}_gte") for name in TIMES.values() if name != "run_at")
    params = {
        "since": max(filter(None, starts), default=None),
        "retention": "dlq" if is_dead else "failed",
    }
    reachable = all_but(target, without)
    gathered = await gather(reachable, lambda _, conn: run.rows(conn, "advising/coverage", params))
    rows = [row for part in gathered.results.values() for row in part]
    others = " and ".join(state for state in ("failed", "cancelled") if state in states)
    nouns = {"completed": "completed" if JobState.COMPLETED in states else "", "others": others}
    return [
        f"The count covers {noun} jobs since {max(times).astimezone(UTC):%Y-%m-%d %H:%M} UTC, "
        "because retention deletes older ones."
        for column, noun in nouns.items()
        if noun and (times := [row[column] for row in rows if row[column]])
    ]


def has_period(job_filter: JobFilter) -> bool:
    """Return whether a filter has a bound for any time."""
    return any(name.rpartition("_")[0] in TIMES.values() for name in job_filter.given())


def _states(job_filter: JobFilter) -> set[JobState]:
    implied = job_filter.implied_state
    return {implied} if implied else set(job_filter.states or JobState)


async def has_deleted_since(conn: Connection, at: datetime) -> bool:
    """Return whether retention may have deleted a job that completed at this time or later."""
    return bool(await run.value(conn, "advising/has_deleted_since", {"at": at}))


def _oldest(row: Row, states: set[JobState]) -> str:
    names = {
        "completed": (JobState.COMPLETED, "completed jobs"),
        "kept": (JobState.COMPLETED, "completed jobs with keep"),
        "failed": (JobState.FAILED, "failed jobs"),
    }
    parts = [
        f"{words} since {row[column].astimezone(UTC):%Y-%m-%d %H:%M} UTC "
        f"({format_span(max(0, (row['now'] - row[column]).total_seconds()))} ago)"
        for column, (state, words) in names.items()
        if state in states and row[column] is not None
    ]
    if parts:
        return f"The search covers {', and '.join(parts)}."
    absent = [str(state) for state in (JobState.COMPLETED, JobState.FAILED) if state in states]
    if not absent:
        return "Cancelled jobs are deleted after AWA_FAILED_RETENTION_HOURS (30 days by default)."
    return f"The search could not look back, because no {' or '.join(absent)} job is stored."


def wider_search(job_filter: JobFilter) -> str | None:
    """Return the search with `anywhere:` in place of its bare value, if the caller may use it."""
    if job_filter.text is None or job_filter.anywhere is not None or not may_search_anywhere.get():
        return None
    return write(job_filter.model_copy(update={"text": None, "anywhere": job_filter.text}))


def advice(job_filter: JobFilter) -> list[str]:
    """Return what to write instead of a bare value."""
    if job_filter.text is None or job_filter.anywhere is not None:
        return []
    start = "A value without a field is searched only in kinds, queues and tags."
    if wider := wider_search(job_filter):
        return [f"{start} To search arguments, results and errors, write: {wider}"]
    example = word("in", f"NAME={job_filter.text}")
    return [f"{start} To search an argument, write {example}. Admins can also use anywhere:."]
