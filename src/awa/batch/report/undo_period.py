"""Until when an operation can be undone: as long as its record and its jobs are kept."""

from datetime import UTC, datetime, timedelta

from awa.batch.kinds import KINDS, Kind
from awa.batch.report.repairs import is_repair
from awa.batch.request.records.parts import parts_of
from awa.batch.request.records.read import jobs_kept_s
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.fleet.gather import as_databases, only
from awa.core.units.formatting import format_span, with_zone
from awa.toolkit.fleet import Target, each


async def in_words(target: Target, operation: Operation) -> str | None:
    """Return the words that follow "You can undo it", or None for an active operation."""
    kind = KINDS.get(operation["op_kind"], Kind)
    kept_until = operation["retention_until"]
    started_at = operation["started_at"] or operation["submitted_at"]
    if kept_until is None:
        return None
    databases = only(as_databases(target), parts_of(operation))
    # A rule stores no `undo_until`, and the retention may have been shortened since the end.
    until = operation.get("undo_until") or kept_until
    kept = await each(databases, lambda conn: jobs_kept_s(conn, operation["op_kind"]))
    for keep_s in filter(None, kept.values()):
        until = min(until, started_at + timedelta(seconds=keep_s))
    moment = with_zone(until.astimezone(UTC), "%Y-%m-%d %H:%M")
    if until >= kept_until:
        text = f"until {moment}"
        if is_repair(operation):
            text += ", but failed jobs may be deleted earlier"
    elif until > datetime.now(UTC):
        text = f"until {moment}, when its jobs are deleted"
    else:
        text = f"only for the jobs that still exist, because their retention ended at {moment}"
    if kind.descendants == "cancelled" and (
        periods := list(filter(None, (await each(databases, _of_workflows)).values()))
    ):
        text += f"; for workflows and their children, within {format_span(min(periods))}"
    return text


async def _of_workflows(conn: Connection) -> float | None:
    """Return for how many seconds a cancellation has no effect on workflows, if there are any."""
    if not await run.value(conn, "request/any_workflows"):
        return None
    return float(await run.value(conn, "awa.workflow_undo_s"))
