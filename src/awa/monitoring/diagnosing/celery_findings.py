"""The findings about Celery applications whose workers run."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from awa.core.command import Command
from awa.core.db.run import Row
from awa.monitoring.findings import Finding, Severity, some

DIFFERENCES: Final = (
    "Of Celery's remote control, only inspect, revoke and purge work on Awa, and Flower gets no "
    "events. Use the console (`awa serve`), `awa queue` and `awa rule`."
)
SMALL_DIFFERENCES: Final = (
    "A pool process starts with its first task. task_received is sent when a task is about to run. "
    "A task without a priority has None in delivery_info. A terminated task stays REVOKED even if "
    "it catches the signal, and is killed after AWA_CANCEL_GRACE_S. The methods of a custom "
    "Request run in the task's process."
)
_STRANDED: Final = {
    "another_backend": (
        "A Celery chord that began with another result backend can't end",
        "That backend has its size and earlier parts. Switch backends only while no chord is open.",
    ),
    "missing": (
        "A Celery chord waits for tasks that have no job",
        "Unless those tasks wait in another broker, the chord can't end.",
    ),
}


def about_celery(applications: Iterable[Row]) -> Iterator[Finding]:
    """Return the findings for the rows of celery/notes."""
    for row in applications:
        yield Finding("celery", Severity.OK, f"{row['app']} is a Celery application", DIFFERENCES)
        if row["notes"]:
            yield Finding(
                "celery_settings",
                Severity.WARNING,
                f"Parts of the Celery application {row['app']} work differently on Awa",
                ". ".join(row["notes"]) + ".",
                "Remove or replace them, and restart its workers.",
                subject=row["app"],
            )


def about_chords(chords: list[Row]) -> Iterator[Finding]:
    """Return a finding for each chord among the rows of celery/blocked_chords."""
    by_chord: dict[tuple[str, str], list[str]] = defaultdict(list)
    for row in chords:
        by_chord[row["cause"], row["group_id"]].append(str(row["job_id"]))
    for (cause, group), ids in by_chord.items():
        if cause == "cancelled":
            yield Finding(
                "celery_chord_blocked",
                Severity.WARNING,
                f"The Celery chord {group} waits for cancelled jobs",
                f"Its body doesn't run without the jobs {some(ids)}.",
                "Retry these jobs. To fail the chord instead, revoke its task in Celery.",
                str(Command.of("job", "show", ids[0])),
                job_id=int(ids[0]),
                subject=group,
            )
        else:
            title, detail = _STRANDED[cause]
            yield Finding(
                f"celery_chord_{cause}",
                Severity.WARNING,
                title,
                f"{detail} Its group: {group}.",
                "Start the chord again, or publish its body yourself.",
                subject=group,
            )
