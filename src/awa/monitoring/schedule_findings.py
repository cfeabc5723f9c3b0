"""Findings about schedules that don't run as they are declared."""

from collections.abc import Iterator
from typing import Final

from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.formatting import quantity
from awa.monitoring.findings import Finding, Severity, some

# During a deploy, it is normal that workers disagree.
DISPUTED_S: Final = 15 * 60
SCHEDULES_MAX_ROWS: Final = 1_000


def query() -> Query[list[Row]]:
    """Return the query for `about_schedules`."""
    params = {"disputed_s": DISPUTED_S, "max_rows": SCHEDULES_MAX_ROWS}
    return Query("monitoring/troubled_schedules", params, list)


def about_schedules(troubled: list[Row]) -> Iterator[Finding]:
    """Report schedules that have stopped, and those that workers declare in different ways."""
    if stopped := [f"{row['name']} ({row['last_error']})" for row in troubled if row["last_error"]]:
        yield Finding(
            "schedules_stopped",
            Severity.PROBLEM,
            f"Errors have stopped {quantity(len(stopped), 'schedule')}",
            f"No jobs are enqueued for {some(stopped)}.",
            "Correct the schedule in the program, and restart a worker.",
            "awa cron list",
            page="cron",
        )
    if disputed := [row["name"] for row in troubled if not row["last_error"]]:
        yield Finding(
            "schedules_disputed",
            Severity.WARNING,
            f"Running workers disagree about {quantity(len(disputed), 'schedule')}",
            f"Only the newest version is in force for {some(disputed)}.",
            "Stop the outdated workers, or give each application its own app name.",
            "awa cron list",
            page="cron",
        )
