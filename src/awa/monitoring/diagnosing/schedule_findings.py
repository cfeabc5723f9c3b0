"""Findings about schedules that don't run as they should."""

import json
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from awa.core.checks import QUEUE_DEFAULT
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.errors import nearest
from awa.core.fleet.gather import Databases, gather
from awa.core.units.formatting import format_span, quantity
from awa.monitoring.findings import Finding, Severity, some

# During a deploy, it is normal that workers disagree.
DISPUTED_S: Final = 15 * 60
OVERDUE_S: Final = 2 * 60
LONG_PAUSE_S: Final = 24 * 60 * 60
SCHEDULES_MAX_ROWS: Final = 1_000
COMPARED_MAX_SCHEDULES: Final = 1_000_000
# More schedules with the same trouble become one finding.
SEPARATE_MAX_SCHEDULES: Final = 3

# By trouble: the rank, the title, the detail and the next step.
_TROUBLES: Final = {
    "stopped": (
        Severity.PROBLEM,
        "An error has stopped the schedule {}",
        "It enqueues no jobs: {error}.",
        "Correct the schedule in the program and restart a worker, or set it again.",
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
        "Resume it, or remove it.",
    ),
    "disputed": (
        Severity.WARNING,
        "Running workers disagree about the schedule {}",
        "Only the newest version is in force.",
        "Stop the outdated workers, or give each application its own app name.",
    ),
}
_TITLES_OF_MANY: Final = {
    "stopped": "Errors have stopped {} schedules",
    "overdue": "{} schedules are overdue",
    "paused": "{} schedules have been paused for more than a day",
    "disputed": "Running workers disagree about {} schedules",
}


def query() -> Query[list[Row]]:
    """Return the query for `about_schedules`."""
    params = {"disputed_s": DISPUTED_S, "overdue_s": OVERDUE_S, "paused_s": LONG_PAUSE_S}
    return Query("monitoring/troubled_schedules", params | {"max_rows": SCHEDULES_MAX_ROWS}, list)


def unserved_query() -> Query[list[Row]]:
    """Return the query for `about_unserved`."""
    return Query("diagnosing/unserved_schedules", {"max_rows": SCHEDULES_MAX_ROWS}, list)


def about_unserved(unserved: list[Row]) -> Iterator[Finding]:
    """Report dynamic schedules whose jobs no worker would run, once for each kind."""
    for kind in dict.fromkeys(row["kind"] for row in unserved):
        rows = [row for row in unserved if row["kind"] == kind]
        first = rows[0]
        queues = sorted(row["queue"] for row in rows)
        schedules = quantity(sum(row["schedules"] for row in rows), "schedule")
        if first["queues_of_kind"]:
            code = "schedules_without_worker"
            title = f"No worker runs the kind {kind} in {some(queues)}, the queue of {schedules}"
            step = "If the task has moved, change their queue. Otherwise start a worker for it."
        else:
            code = "schedules_of_unknown_kind"
            title = f"No worker knows the kind {kind} of {schedules}"
            step = "If the task was renamed, change their kind. Otherwise start its worker."
            if close := nearest(kind, first["known_kinds"]):
                step += f" A similar kind is {close}."
        command = Command.of("cron", "list", "--kind", kind)
        new_queue = json.loads(first["task_options"] or "{}").get("queue", QUEUE_DEFAULT)
        # Schedules can't be selected by their queue, so a change would also move these.
        elsewhere = sorted(set(first["scheduled_queues"]) - {*queues, new_queue})
        if first["queues_of_kind"] and elsewhere:
            step += f" Select them by name, because the kind also has some in {some(elsewhere)}."
        elif new_queue in first["queues_of_kind"]:
            command = Command.of("cron", "change", "--kind", kind, "--to-queue", new_queue)
            step += " The change includes the paused schedules of this kind."
        due = f"in {format_span(first['due_in_s'])}" if first["due_in_s"] >= 1 else "due"
        yield Finding(
            code,
            Severity.WARNING,
            title,
            f"Their jobs will wait. One of them is {first['example']}. The next tick is {due}.",
            step,
            str(command),
            page="cron",
            subject=kind,
        )


async def about_duplicates(databases: Databases) -> list[Finding]:
    """Report dynamic schedules that exist in several databases, once for each set of databases."""
    params = {"max_rows": COMPARED_MAX_SCHEDULES}
    stored = await gather(
        databases, lambda _, conn: run.value(conn, "diagnosing/dynamic_schedules", params)
    )
    holders: dict[str, list[str]] = defaultdict(list)
    for database, names in stored.results.items():
        for name in names:
            holders[name].append(database)
    duplicates: dict[str, list[str]] = defaultdict(list)
    for name, places in holders.items():
        if len(places) > 1:
            duplicates[" and ".join(places)].append(name)
    return [
        Finding(
            "schedules_duplicated",
            Severity.WARNING,
            f"The databases {places} have {quantity(len(names), 'dynamic schedule')} in common",
            f"Each copy enqueues its own jobs, unless it is paused: {some(names)}.",
            "Compare the copies. To keep only the right one, call set_cron_job with key= and "
            "without connection=.",
            str(Command.of("cron", "show").plus_name(names[0])),
            page="cron",
            subject=places,
        )
        for places, names in duplicates.items()
    ]


def about_schedules(troubled: list[Row]) -> Iterator[Finding]:
    """Report the schedules that enqueue no jobs, or that workers declare in different ways."""
    for trouble, title in _TITLES_OF_MANY.items():
        rows = [row for row in troubled if row["trouble"] == trouble]
        if len(rows) <= SEPARATE_MAX_SCHEDULES:
            yield from map(_about_one, rows)
            continue
        oldest = _about_one(max(rows, key=lambda row: row["age_s"] or 0))
        count = f"{len(rows):,}{' or more' if len(rows) >= SCHEDULES_MAX_ROWS else ''}"
        detail = f"One of them is {oldest.subject}. {oldest.detail}"
        yield replace(oldest, title=title.format(count), detail=detail, subject="")


def _about_one(row: Row) -> Finding:
    severity, title, detail, next_step = _TROUBLES[row["trouble"]]
    return Finding(
        f"schedules_{row['trouble']}",
        severity,
        title.format(row["name"]),
        detail.format(error=row["last_error"], age=format_span(max(row["age_s"] or 0, 0))),
        next_step,
        "awa cron list",
        page="cron",
        subject=row["name"],
    )
