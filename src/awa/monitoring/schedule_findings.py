"""Findings about schedules that don't run as they are declared."""

from collections.abc import Iterator
from typing import Final

from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.units.formatting import format_span
from awa.monitoring.findings import Finding, Severity

# During a deploy, it is normal that workers disagree.
DISPUTED_S: Final = 15 * 60
OVERDUE_S: Final = 2 * 60
LONG_PAUSE_S: Final = 24 * 60 * 60
SCHEDULES_MAX_ROWS: Final = 1_000

# By trouble: the rank, the title, the detail and the next step.
_TROUBLES: Final = {
    "stopped": (
        Severity.PROBLEM,
        "An error has stopped the schedule {}",
        "It enqueues no jobs: {error}.",
        "Correct the schedule in the program, and restart a worker.",
    ),
    "overdue": (
        Severity.PROBLEM,
        "The schedule {} is overdue",
        "It is late by {age}.",
        "The maintenance leader enqueues its jobs. Check that one runs, and read its log.",
    ),
    "paused": (
        Severity.WARNING,
        "The schedule {} has been paused for more than a day",
        "It was paused {age} ago.",
        "Resume it, or remove it from the program.",
    ),
    "disputed": (
        Severity.WARNING,
        "Running workers disagree about the schedule {}",
        "Only the newest version is in force.",
        "Stop the outdated workers, or give each application its own app name.",
    ),
}


def query() -> Query[list[Row]]:
    """Return the query for `about_schedules`."""
    params = {"disputed_s": DISPUTED_S, "overdue_s": OVERDUE_S, "paused_s": LONG_PAUSE_S}
    return Query("monitoring/troubled_schedules", params | {"max_rows": SCHEDULES_MAX_ROWS}, list)


def about_schedules(troubled: list[Row]) -> Iterator[Finding]:
    """Report each schedule that enqueues no jobs, or that workers declare in different ways."""
    for row in troubled:
        severity, title, detail, next_step = _TROUBLES[row["trouble"]]
        yield Finding(
            f"schedules_{row['trouble']}",
            severity,
            title.format(row["name"]),
            detail.format(error=row["last_error"], age=format_span(max(row["age_s"] or 0, 0))),
            next_step,
            "awa cron list",
            page="cron",
            subject=row["name"],
        )
