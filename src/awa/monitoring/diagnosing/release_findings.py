"""Findings about releases whose workers are paused."""

from collections.abc import Iterator

from awa.core.db.run import Row
from awa.core.units.formatting import quantity
from awa.monitoring.findings import Finding, Severity, some


def about_releases(paused: list[Row]) -> Iterator[Finding]:
    """Report paused workers. It is a warning if their queues have no others."""
    for row in paused:
        reason = f" (“{row['paused_reason']}”)" if row["paused_reason"] else ""
        unserved = f" Queues without another worker: {some(row['unserved'])}."
        yield Finding(
            "release_paused",
            Severity.WARNING if row["unserved"] else Severity.NOTE,
            f"The release {row['release']} is paused",
            f"{row['paused_by']} has stopped {quantity(row['workers'], 'worker')} from claiming "
            f"jobs{reason}.{unserved if row['unserved'] else ''}",
            "Deploy another release, or resume this one once the reason for the pause is gone.",
            page="releases",
            subject=row["release"],
        )
