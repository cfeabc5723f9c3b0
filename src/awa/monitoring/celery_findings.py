"""The findings about Celery applications whose workers run."""

from collections.abc import Iterable, Iterator
from typing import Final

from awa.core.db.run import Row
from awa.monitoring.findings import Finding, Severity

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
