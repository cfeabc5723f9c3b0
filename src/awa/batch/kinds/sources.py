"""Where the jobs of an operation are found: for its preview, and by its scan.

Most operations search the backlog, and some also other jobs. An undo lists what another operation
changed.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from psycopg import sql

from awa.core.db import run
from awa.core.query.filter import JobFilter, is_by_id
from awa.core.states import TERMINAL_STATES, WAITING_STATES, JobState

LANE_PHASES: Final = ("window", "late", "owed", "since")


@dataclass(frozen=True, slots=True)
class JobSource:
    """The relations that a preview reads, and the phases of the scan.

    Both relations hold the same jobs. `by_id` finds a few of them by their ids, `by_walk` reads all
    of them once.
    """

    by_id: sql.Composable
    by_walk: sql.Composable
    phases: Callable[[JobFilter], tuple[str, ...]]
    ended: bool = False
    """True if some of the jobs may have ended."""
    letters: bool | None = False
    """True for only dead letters, false for none of them, None for both."""
    has_history: bool = False
    """True if `by_walk` reads the completed jobs."""
    comparison: str | None = None
    """The statement that selects among the matching jobs, if that depends on the others.

    It has the holes {jobs} and {filter}, and adds the column `note`, which a pending item keeps.
    """

    def compared(self, jobs: sql.Composable, where: sql.Composable) -> sql.Composable:
        """Return the jobs that the comparison selects among the matching ones."""
        assert self.comparison is not None
        return _statement(self.comparison, jobs=jobs, filter=where)


def _waiting_phases(job_filter: JobFilter) -> tuple[str, ...]:
    """Return the phases in the order in which jobs pass through them, so that none is missed."""
    if is_by_id(job_filter):
        return ("ids",)
    # Available jobs are deferred, too, while they wait for their concurrency key.
    if job_filter.state in (None, JobState.AVAILABLE):
        return ("deferred", *LANE_PHASES)
    return ("deferred",)


def _running_phases(job_filter: JobFilter) -> tuple[str, ...]:
    if is_by_id(job_filter):
        return ("ids",)
    if job_filter.state is JobState.RUNNING:
        return ("running",)
    # Running jobs come last, so that `max_jobs` takes waiting ones first.
    return _waiting_phases(job_filter) + (() if job_filter.state else ("started",))


def _retriable_phases(job_filter: JobFilter) -> tuple[str, ...]:
    if is_by_id(job_filter):
        return ("ids",)
    if job_filter.state is None:
        return ("deferred", "ended")
    return ("deferred",) if job_filter.state is JobState.RETRYABLE else ("ended",)


def _available_phases(job_filter: JobFilter) -> tuple[str, ...]:
    return tuple(dict.fromkeys(_waiting_phases(job_filter) + _retriable_phases(job_filter)))


def _editable_phases(job_filter: JobFilter) -> tuple[str, ...]:
    if is_by_id(job_filter):
        return ("ids",)
    unended = () if job_filter.state in TERMINAL_STATES else _running_phases(job_filter)
    return unended if job_filter.state in WAITING_STATES else (*unended, "ended")


def _statement(name: str, **holes: sql.Composable) -> sql.Composed:
    return sql.SQL("({})").format(run.statement(name).format(**holes))


def _ended(*states: str, letters: bool = False) -> JobSource:
    negation = sql.SQL("" if letters else "NOT")
    jobs = _statement("kinds/ended", states=sql.Literal(list(states)), negation=negation)
    return JobSource(
        jobs,
        jobs,
        lambda job_filter: ("ids" if is_by_id(job_filter) else "ended",),
        ended=True,
        letters=letters,
    )


def _derived(source: JobSource, name: str, **holes: sql.Composable) -> JobSource:
    """Return a source whose two relations are those of a statement about these {jobs}."""
    by_id, by_walk = (
        _statement(name, jobs=jobs, **holes) for jobs in (source.by_id, source.by_walk)
    )
    return replace(source, by_id=by_id, by_walk=by_walk)


WAITING: Final = JobSource(
    sql.SQL("awa.waiting_places"), sql.SQL("awa.waiting_backlog"), _waiting_phases
)
DUPLICATES: Final = JobSource(
    WAITING.by_id, WAITING.by_walk, lambda _: ("compared",), comparison="kinds/duplicates"
)
WAITING_OR_RUNNING: Final = replace(_derived(WAITING, "kinds/or_running"), phases=_running_phases)
_UNENDED: Final = replace(_derived(WAITING, "kinds/unended"), phases=_running_phases)
UNENDED_OR_RUNNING: Final = _derived(_UNENDED, "kinds/or_running")
FAILED: Final = _ended("failed")
FAILED_OR_CANCELLED: Final = _ended("failed", "cancelled")
DEAD_LETTERS: Final = _ended("failed", letters=True)
_RETRIABLE: Final = _statement("kinds/retriable", jobs=FAILED_OR_CANCELLED.by_id)
RETRIABLE: Final = JobSource(_RETRIABLE, _RETRIABLE, _retriable_phases, ended=True)
RETRIABLE_OR_AVAILABLE: Final = replace(
    _derived(WAITING, "kinds/or_available", others=_RETRIABLE), phases=_available_phases, ended=True
)
EDITABLE: Final = replace(
    _derived(WAITING, "kinds/or_unsuccessful"), phases=_editable_phases, ended=True, letters=None
)
EDITABLE_OR_RUNNING: Final = _derived(EDITABLE, "kinds/or_running")
EVERYTHING: Final = JobSource(
    sql.SQL("awa.job_places"),
    sql.SQL("awa.jobs"),
    lambda _: ("mentions", "edits", "stored"),
    has_history=True,
    ended=True,
    letters=None,
)


def _with_history(*states: str) -> JobSource:
    listed = sql.SQL(", ").join(map(sql.Literal, states))
    return replace(
        _derived(EVERYTHING, "kinds/in_states", states=listed), phases=lambda _: ("stored",)
    )


COMPLETED: Final = replace(_with_history("completed"), ended=False, letters=False)
COMPLETED_OR_FAILED: Final = _with_history("completed", "failed")


def _undone(name: str, source: JobSource, *, ended: bool = True) -> JobSource:
    """Return the jobs that an operation changed, with their current values from `source`."""
    items = _statement("kinds/undone_items")
    by_id = _statement("kinds/undone_by_id", jobs=source.by_id)
    by_walk = _statement("kinds/undone_by_walk", jobs=source.by_walk)
    return JobSource(
        _statement(name, items=items, current=by_id),
        _statement(name, items=items, current=by_walk),
        lambda _: ("undone",),
        ended=ended,
    )


UNDONE: Final = _undone("kinds/undone", WAITING)
UNDONE_EDITS: Final = _undone("kinds/undone_edits", EDITABLE)
UNDONE_WAITING_EDITS: Final = _undone("kinds/undone_edits", WAITING, ended=False)
UNDONE_COPIES: Final = _undone("kinds/undone_copies", WAITING, ended=False)
