"""Report completed jobs that stay beyond their retention, and name what keeps them."""

from collections.abc import Iterator, Mapping
from typing import Any

from awa.core.command import Command
from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection
from awa.core.engine.maintaining import overdue
from awa.core.engine.maintaining.maintenance_tasks import CARRY_LIMIT
from awa.core.errors import TooSlow
from awa.core.query.searching.search_words import word
from awa.core.units.formatting import format_span, quantity, size
from awa.monitoring.findings import Finding, Severity


def about_overdue(facts: Mapping[str, Any]) -> Iterator[Finding]:
    """Report each cause for which the deletion of completed jobs is overdue."""
    for delay in overdue.delays(
        facts["overdue"],
        has_leader=facts["leader"] is not None,
        waits_for_standby=facts["standby"] is not None,
    ):
        yield Finding(
            "retention_overdue",
            Severity.WARNING,
            f"The deletion of completed jobs is overdue by {format_span(delay.overdue_s)}",
            delay.detail,
            delay.next_step,
            _command_for(delay),
            queues=(delay.queue,) if delay.queue else (),
            subject=f"{delay.cause} {delay.queue or ''}".strip(),
        )


def _command_for(delay: overdue.Delay) -> str:
    if delay.queue and not delay.pid and delay.cause != "newer_jobs":
        return _list_waiting(delay.queue)
    return "awa maintenance run" if delay.cause == "no_leader" else ""


def _list_waiting(queue: str) -> str:
    return str(Command.of("job", "list", f"{word('queue', queue)} state:available"))


async def about_space(conn: Connection) -> list[Finding]:
    """Return a finding for each queue with the most waiting jobs in a slot that can't be freed."""
    params = {"carry_limit": CARRY_LIMIT}
    try:
        async with bounded(conn, "counting old waiting jobs", "try again"):
            rows = await run.rows(conn, "monitoring/queues_keeping_slots", params)
    except TooSlow:
        title = "The backlog is too large to check whether it keeps the space of completed jobs"
        return [Finding("kept_space", Severity.NOTE, title, command="awa queue list")]
    return [
        Finding(
            "kept_space",
            Severity.WARNING,
            f"The queue {row['queue']} keeps {size(row['bytes'])} from being freed",
            f"It has {quantity(row['jobs'], 'old job')} waiting in "
            f"{quantity(row['slots'], 'storage slot')}. The completed jobs of all queues stay "
            "there beyond their retention.",
            "Run or reschedule the waiting jobs.",
            _list_waiting(row["queue"]),
            queues=(row["queue"],),
            subject=row["queue"],
        )
        for row in rows
    ]
