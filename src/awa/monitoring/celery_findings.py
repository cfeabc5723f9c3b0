"""The findings about Celery applications whose workers run."""

from collections.abc import Iterable, Iterator
from typing import Final

from awa.core.db.run import Row
from awa.monitoring.findings import Finding, Severity, some

DIFFERENCES: Final = (
    "Of Celery's remote control, only revoke and ping work on Awa, and Flower gets no events. "
    "Use the console (`awa serve`), `awa queue`, `awa rule` and `awa worker check`."
)


def about_celery(applications: Iterable[Row]) -> Iterator[Finding]:
    """Return the findings for the rows of celery/notes."""
    for row in applications:
        yield Finding("celery", Severity.OK, f"{row['app']} is a Celery application", DIFFERENCES)
        if row["notes"]:
            yield Finding(
                "celery_settings",
                Severity.WARNING,
                f"Settings of the Celery application {row['app']} have no effect",
                ". ".join(row["notes"]) + ".",
                "Remove or replace them, and restart its workers.",
            )


def about_chords(cancelled: list[Row]) -> Iterator[Finding]:
    """Return the finding for the rows of celery/blocked_chords."""
    if ids := [str(row["job_id"]) for row in cancelled]:
        yield Finding(
            "celery_chord_blocked",
            Severity.WARNING,
            "Celery chords wait for cancelled jobs",
            f"Their bodies don't run without the jobs {some(ids)}.",
            "Retry these jobs. To fail a chord instead, revoke its task in Celery.",
            f"awa job retry {ids[0]}",
        )
