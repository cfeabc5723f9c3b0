"""Findings about jobs that the database shows as running although no worker holds them."""

from collections.abc import Iterable, Iterator

from awa.core.db.run import Row
from awa.core.formatting import quantity
from awa.monitoring.findings import NAMES_MAX, Finding, Severity


def about_stranded(rows: Iterable[Row]) -> Iterator[Finding]:
    """Return the findings for the rows of `stranded.jobs_query`."""
    for row in rows:
        jobs, ids = quantity(row["jobs"], "stranded job"), row["ids"][:NAMES_MAX]
        more = f" and {row['jobs'] - len(ids):,} more" if row["jobs"] > len(ids) else ""
        named = f"Jobs: {', '.join(map(str, ids))}{more}."
        if row["rescued"]:
            yield Finding(
                "stranded_jobs_rescued",
                Severity.WARNING,
                f"The maintenance leader rescued {jobs} in the last hour",
                f"A running attempt that no worker holds counts as failed. {named}",
                "Check the workers' logs for database errors. If there are none, report this as a "
                "bug in Awa.",
                f"awa job show {ids[0]}",
            )
        else:
            yield Finding(
                "stranded_jobs",
                Severity.PROBLEM,
                f"Found {jobs}",
                f"A stranded job is shown as running although no worker holds it. {named}",
                "A maintenance leader of this version rescues such jobs within a minute. Start one "
                "if this finding stays.",
                "awa maintenance run",
                page="runtimes",
            )
