"""Findings about jobs that never finish, because each deploy interrupts them."""

from collections.abc import Iterator
from typing import Any, Final

from awa.core.command import Command
from awa.core.db.reading import Query, grouped
from awa.core.db.run import Row
from awa.core.query.searching.search_words import word
from awa.core.units.formatting import quantity
from awa.monitoring.findings import NAMES_MAX, Finding, Severity

# One rolling deploy can interrupt a job twice, if an old worker takes it over.
MANY_INTERRUPTIONS: Final = 3
FOUND_MAX_JOBS: Final = 1_000
LISTED_MAX_JOBS: Final = 50
READ_MAX_EVENTS: Final = 20
EVENTS_WINDOW_S: Final = 86_400

_IF_HUNG: Final = "If the jobs hang, give their task a `timeout` (in Celery, a `time_limit`)."
_IF_LONG: Final = (
    "When job.should_stop() is true, save a checkpoint and return awa.Snooze(0). In a workflow, "
    "use shorter steps. Or raise the shutdown timeout (AWA_SHUTDOWN_TIMEOUT_S), and the time that "
    "your platform allows."
)


def query() -> Query[Any]:
    """Return the query for the unfinished jobs that were interrupted often, or have gone last."""
    limits = {
        "times": MANY_INTERRUPTIONS,
        "max_rows": FOUND_MAX_JOBS,
        "max_events": READ_MAX_EVENTS,
        "window_s": EVENTS_WINDOW_S,
    }
    return Query("diagnosing/interrupted_jobs", limits, list)


def about_interruptions(found: list[Row]) -> Iterator[Finding]:
    """Report each kind with such jobs. They are sorted by their interruptions."""
    by_kind = grouped(found, "kind")
    return (_about_kind(kind, jobs) for kind, jobs in by_kind.items())


def _about_kind(kind: str, jobs: list[Row]) -> Finding:
    worst = jobs[0]
    if frequent := [job for job in jobs if job["interruptions"] >= MANY_INTERRUPTIONS]:
        code = "jobs_keep_being_interrupted"
        title = f"Shutdowns keep interrupting jobs of the kind {kind}"
        detail = _counts(frequent)
    else:
        code = "interrupted_jobs_may_hang"
        title = f"Jobs of the kind {kind} make no progress between shutdowns"
        detail = (
            f"A shutdown has stopped job {worst['job_id']} again without a new checkpoint, so it "
            "went behind the waiting jobs."
        )
    may_hang = any(job["goes_last"] for job in jobs)
    # No term counts interruptions.
    ids = ",".join(str(job["job_id"]) for job in frequent or [worst])
    search = f"id:{ids}" if len(frequent) <= LISTED_MAX_JOBS else "is:interrupted"
    return Finding(
        code,
        Severity.WARNING,
        title,
        detail,
        f"{_IF_LONG} {_IF_HUNG}" if may_hang else _IF_LONG,
        str(Command.of("job", "list", f"{word('kind', kind)} {search}")),
        queues=tuple(sorted({job["queue"] for job in jobs})[:NAMES_MAX]),
        subject=kind,
        kind=kind,
        job_id=worst["job_id"],
    )


def _counts(jobs: list[Row]) -> str:
    counts = f"Job {jobs[0]['job_id']} was interrupted {jobs[0]['interruptions']} times"
    if len(jobs) > 1:
        others = quantity(len(jobs) - 1, "other job")
        counts += f", and {others} at least {MANY_INTERRUPTIONS} times"
    return f"{counts}. A job that needs longer than the time between deploys may never finish."
