"""Find completed jobs that should have been deleted, and explain what keeps them.

The age of the jobs decides whether deletion is overdue, so an unknown cause is reported too. The
leader's log, the diagnosis and the gauge all use this module.
"""

from dataclasses import dataclass, field
from datetime import datetime
from time import monotonic
from typing import Any, Final, NamedTuple

from awa.core.db.reading import Query, run_queries
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining import standbys
from awa.core.engine.observing import metrics
from awa.core.logs import Log
from awa.core.units.formatting import format_span, quantity

LOG_AGAIN_S: Final = 3600.0

log = Log("awa.maintenance")


class Delay(NamedTuple):
    """One reason why the deletion of completed jobs is overdue."""

    overdue_s: float
    cause: str
    queue: str | None
    pid: int | None
    detail: str
    next_step: str


def query(now: datetime | None = None) -> Query[list[Row]]:
    """Return the query for `delays`."""
    return Query("maintaining/overdue_deletions", {"now": now}, list)


def set_gauge(rows: list[Row]) -> None:
    """Report the longest delay, or 0."""
    metrics.RETENTION_OVERDUE_S.set(max((row["overdue_s"] for row in rows), default=0))


def delays(rows: list[Row], *, has_leader: bool, waits_for_standby: bool) -> list[Delay]:
    """Return the longest delay for each cause and queue, the longest first."""
    longest: dict[tuple[str, str | None], Delay] = {}
    for row in rows:
        cause = row["cause"]
        queue = row["queue"]
        pid = row["pid"]
        if cause == "unknown" and waits_for_standby:
            cause = "standby"
        elif cause in {"unknown", "open"} and not has_leader:
            cause = "no_leader"
            queue = None
        delay = Delay(row["overdue_s"], cause, queue, pid, *_explain(cause, row))
        longest.setdefault((cause, queue), delay)
    return list(longest.values())


def _explain(cause: str, row: Row) -> tuple[str, str]:
    """Return what keeps the jobs, and what to do about it."""
    match cause:
        case "no_leader":
            return (
                "No maintenance leader is running to delete them.",
                "Start a maintenance process, or a worker with the role maintenance.",
            )
        case "standby":
            return (
                "A standby holds an old snapshot, and deleting them would cancel its readers.",
                "Let a backup finish. Otherwise, end the old transaction on the standby.",
            )
        case "snapshot":
            return (
                f"{_session(row)} holds an old snapshot, which may still need them.",
                "Let a backup finish. Otherwise, end that transaction.",
            )
        case "lock":
            return (
                f"{_session(row)} holds a lock on the tables that store them.",
                (
                    "Let a backup finish. Otherwise, end that transaction. If short transactions "
                    "take turns, move their queries of Awa's views out of them."
                ),
            )
        case "backlog" | "open" if row["queue"]:
            return (
                (
                    f"A storage slot can't be freed, because it has "
                    f"{quantity(row['jobs'], 'unfinished job')}, mostly of the queue "
                    f"{row['queue']}. Copying this backlog would cost more than it frees."
                ),
                "Run, reschedule or cancel the waiting jobs.",
            )
        case "open":
            return (
                "They are in the current storage slot, which stays open until another is empty.",
                "Resolve what keeps the other slots, and check the maintenance leader's log.",
            )
        case "newer_jobs":
            return (
                (
                    "They share a storage slot with jobs that ended much later, the last in the "
                    f"queue {row['queue']}. This follows a large backlog, a change of the "
                    "retention, or a time in which Awa couldn't free space."
                ),
                (
                    "Check that the disk has room until that job expires in "
                    f"{format_span(max(1, row['expires_in_s']))}."
                ),
            )
        case _:
            return (
                "No session or queue keeps them at this moment.",
                "If this lasts for minutes, check the maintenance leader's log for errors.",
            )


def _session(row: Row) -> str:
    if row["pid"] is None:
        return "A prepared transaction in pg_prepared_xacts"
    name = ", ".join(filter(None, (row["application"], row["state"])))
    return f"Database process {row['pid']} ({name or 'no name'})"


@dataclass(slots=True)
class OverdueLog:
    """A maintenance task that logs each cause of overdue deletion once an hour, and its end.

    It is separate from pruning, so that it also reports a prune that fails or doesn't run.
    """

    _logged_s: dict[tuple[str, str | None], float] = field(default_factory=dict)

    async def __call__(self, conn: Connection, now: datetime | None = None) -> int:
        """Check the oldest completed jobs, and update the gauge."""
        queries: dict[str, Query[Any]] = {
            "overdue": query(now),
            "standby": standbys.wait_query(),
        }
        facts = await run_queries(conn, queries)
        set_gauge(facts["overdue"])
        if self._logged_s and not facts["overdue"]:
            log.info("the deletion of completed jobs is on time again")
            self._logged_s.clear()
        waits = facts["standby"] is not None
        for delay in delays(facts["overdue"], has_leader=True, waits_for_standby=waits):
            logged_s = self._logged_s.get((delay.cause, delay.queue))
            if logged_s is None or monotonic() - logged_s >= LOG_AGAIN_S:
                self._logged_s[delay.cause, delay.queue] = monotonic()
                log.warning(
                    "the deletion of completed jobs is overdue by %s. %s %s",
                    format_span(delay.overdue_s),
                    delay.detail,
                    delay.next_step,
                )
        return 0
