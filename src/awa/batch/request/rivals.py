"""Find the operations that take jobs away from a cancellation, and refuse to guess who goes first.

"Move these jobs out, then cancel the rest" and "cancel them all, although a move is running" are
the same two requests. So the terminal and the console ask, and a program gets a `Conflict`.
"""

from collections.abc import Collection
from dataclasses import replace
from datetime import datetime
from time import monotonic
from uuid import UUID

from awa.batch.kinds.cancel import Cancel
from awa.batch.request import other_operations
from awa.batch.request.candidates import Candidates
from awa.batch.request.footprint import Footprint
from awa.batch.request.other_operations import OtherOperation
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records.short_ids import short
from awa.batch.request.shared_jobs import COMPARISON_MAX_S, SharedJobs
from awa.core.checks import PRIORITY_FIRST
from awa.core.db.run import Connection
from awa.core.errors import Conflict, TooSlow


class TurnUndecided(Conflict):
    """Another operation takes jobs away from a cancellation, and nobody has chosen their order."""


def has_two_readings(own: Footprint, priority: int, other: OtherOperation) -> bool:
    """Return whether a cancellation could go first or wait.

    The first priority chooses to go first, and a search that excludes the other's jobs to wait.
    """
    goes_first = priority == PRIORITY_FIRST < other.operation.priority
    waits = any(
        str(other.operation.id).startswith(exclusion["operation_id"])
        for exclusion in own.conditions.get("exclude", ())
        if "operation_id" in exclusion
    )
    return other.is_under_way and own.must_follow(other.footprint) and not (goes_first or waits)


async def refuse(
    conn: Connection,
    operation: ParsedOperation,
    jobs: Candidates,
    priority: int,
    *,
    decided: Collection[UUID] = (),
    submitted_at: datetime | None = None,
) -> None:
    """Raise `TurnUndecided` if a cancellation has a rival for whom no order was `decided`.

    If it is stored already, only operations from before `submitted_at` are rivals.
    """
    if not isinstance(operation.spec, Cancel):
        return
    own = replace(Footprint.of(operation), is_confirmed=True)
    selected = SharedJobs(conn, jobs, monotonic() + COMPARISON_MAX_S)
    async for other in other_operations.comparable(conn, await other_operations.read(conn)):
        may_be_rival = (
            other.operation.id not in decided
            and (submitted_at is None or other.operation.submitted_at < submitted_at)
            and other.footprint.can_take_from(own)
            and has_two_readings(own, priority, other)
        )
        try:
            is_rival = may_be_rival and await selected.are_taken_by(
                other.operation, operation.filter
            )
        except TooSlow:  # a person is asked in this case, too
            is_rival = True
        if is_rival:
            raise _conflict(other)


def _conflict(other: OtherOperation) -> TurnUndecided:
    other_id = short(other.operation.id)
    if other.operation.priority > PRIORITY_FIRST:
        go_first = f"submit with the higher priority {PRIORITY_FIRST} (--operation-priority)"
    else:
        go_first = f"pause it, because it has the highest priority (awa bulk pause {other_id})"
    return TurnUndecided(
        f"{other.name} is taking some of these jobs out of the search, so nothing was cancelled",
        hint=f"to cancel those jobs too, {go_first}; to cancel only the rest, first wait for it: "
        f"awa bulk watch {other_id}",
        details={"id": str(other.operation.id)},
    )
