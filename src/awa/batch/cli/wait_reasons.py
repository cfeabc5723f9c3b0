"""Say on the command line why operations wait, in the words of the console."""

from collections import defaultdict
from collections.abc import Sequence

from awa.batch.report import statuses
from awa.batch.report.progress import FROZEN
from awa.batch.request.records.short_ids import short
from awa.batch.rows import Hold, Operation
from awa.toolkit.cli.output import short_time
from awa.toolkit.cli.session import Session


async def of_operation(
    session: Session, row: Operation, freeze: Hold
) -> tuple[tuple[str, ...], list[str]]:
    """Return why an operation waits, in a few words and in sentences, which include any freeze."""
    (status,) = await session.call(statuses.read, [row], freeze, session.client.settings)
    reasons = [status.held] if status.held else []
    if status.active and freeze["held"] and FROZEN not in status.causes:
        reasons.append(held_words(freeze))
    return status.causes, reasons


async def of_list(session: Session, rows: Sequence[Operation], freeze: Hold) -> list[str]:
    """Return each reason once, after the operations that it applies to."""
    their_statuses = await session.call(statuses.read, rows, freeze, session.client.settings)
    ids_by_reason = defaultdict(list)
    for row, status in zip(rows, their_statuses, strict=True):
        if status.held:
            ids_by_reason[status.held].append(short(row["id"]))
    return [f"{', '.join(ids)}: {reason}" for reason, ids in ids_by_reason.items()]


def held_words(hold: Hold) -> str:
    """Describe that all operations are frozen, by whom, since when and why."""
    reason = f": “{hold['reason']}”" if hold["reason"] else ""
    where = f" in {', '.join(hold['only_in'])}" if hold.get("only_in") else ""
    since = hold["held_at"] and short_time(hold["held_at"])
    return f"{hold['held_by']} froze all operations{where} at {since}{reason}."
