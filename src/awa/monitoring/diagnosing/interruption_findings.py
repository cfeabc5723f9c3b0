"""Findings about jobs that never finish, because each deploy interrupts them."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

from awa.core.command import Command
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.query.searching.search_words import word
from awa.core.units.formatting import quantity
from awa.monitoring.findings import NAMES_MAX, Finding, Severity

# One rolling deploy can interrupt a job twice, if an old worker takes it over.
MANY_INTERRUPTIONS: Final = 3
FOUND_MAX_JOBS: Final = 1_000


def query() -> Query[Any]:
    """Return the query for the unfinished jobs that were interrupted often."""
    limits = {"times": MANY_INTERRUPTIONS, "max_rows": FOUND_MAX_JOBS}
    return Query("diagnosing/interrupted_jobs", limits, list)


def about_interruptions(found: list[Row]) -> Iterator[Finding]:
    """Report each kind with such jobs. They are sorted by their interruptions."""
    by_kind: defaultdict[str, list[Row]] = defaultdict(list)
    for job in found:
        by_kind[job["kind"]].append(job)
    return (_about_kind(kind, jobs) for kind, jobs in by_kind.items())


def _about_kind(kind: str, jobs: list[Row]) -> Finding:
    worst = jobs[0]
    detail = f"Job {worst['job_id']} was interrupted {worst['interruptions']} times"
    if len(jobs) > 1:
        others = quantity(len(jobs) - 1, "other job")
        detail += f", and {others} at least {MANY_INTERRUPTIONS} times"
    return Finding(
        "jobs_keep_being_interrupted",
        Severity.WARNING,
        f"Shutdowns keep interrupting jobs of the kind {kind}",
        f"{detail}. A job that needs longer than the time between deploys may never finish.",
        "When job.should_stop() is true, save a checkpoint and return awa.Snooze(0). In a "
        "workflow, use shorter steps. Or raise the shutdown timeout (AWA_SHUTDOWN_TIMEOUT_S), and "
        "the time that your platform allows.",
        str(Command.of("job", "list", f"{word('kind', kind)} is:interrupted")),
        queues=tuple(sorted({job["queue"] for job in jobs})[:NAMES_MAX]),
        subject=kind,
        kind=kind,
        job_id=worst["job_id"],
    )
