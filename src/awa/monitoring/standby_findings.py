"""The finding about a standby whose snapshot keeps the leader from freeing space."""

from collections.abc import Iterator

from awa.core.formatting import format_span
from awa.monitoring.findings import Finding, Severity


def about_standby(waited_s: float | None) -> Iterator[Finding]:
    """Return the finding for the result of `standbys.wait_query`."""
    if waited_s is not None:
        yield Finding(
            "standby_snapshot",
            Severity.WARNING,
            f"A standby has held a snapshot for {format_span(waited_s)}",
            "Awa doesn't free the space of completed jobs and results meanwhile, because its locks "
            "would stop the standby's replay and cancel readers such as pg_dump.",
            "Let a backup finish. Otherwise, find the session in pg_stat_activity on the standby "
            "and end it, or check that the standby still replays.",
        )
