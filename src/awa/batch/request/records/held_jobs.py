"""Describe whether the jobs of an operation can start, and count the jobs that a stop releases.

A held job may be parked or still in its lane, so the count searches the waiting jobs. It is stored
in `remaining_detail`, as `released` with a `released_bound`.
"""

from datetime import UTC, datetime
from typing import Final

from psycopg.types.json import Jsonb

from awa.batch import kinds
from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.operation import FINAL_OPERATION_STATES, BatchOperation, OperationState
from awa.batch.request import approval
from awa.batch.request.candidates import matching, named_states
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records.parts import parts_of
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.errors import is_lost_connection
from awa.core.db.run import Connection
from awa.core.errors import AwaError, ValidationError
from awa.core.query.filter import JobFilter
from awa.core.states import TERMINAL_STATES
from awa.core.units.formatting import Count, counted, total

COUNT_MAX_MS: Final = 2_000

_HOLDS: Final = (
    "It holds the matching jobs that it hasn't changed yet, so they can't start until it ends, "
    "even during a pause. Later arrivals aren't held, nor are jobs that another change takes out "
    "of its search."
)
_HOLDS_NONE: Final = (
    "It doesn't hold its jobs, so workers can start those that are waiting, unless a rule or a "
    "paused queue stops them."
)
_HAVE_ENDED: Final = "The jobs that it hasn't changed have ended, so they don't start."
_CHANGED_CAN_START: Final = "Jobs that it has already changed can start."
_CAN_START: Final = "can start, unless something else holds them"


async def store_count(conn: Connection, operation: BatchOperation) -> None:
    """Store how many jobs a locked operation holds, just before it is stopped.

    The lock keeps it from changing more jobs, so the count doesn't make the stop come too late. If
    the count fails, the operation's own counters give an estimate.
    """
    if not operation.hold_jobs:
        return
    try:
        held = Count(await _count(conn, operation))
    except AwaError as error:
        if is_lost_connection(error):
            raise
        is_listed = (operation.paused_from or operation.state) is OperationState.RUNNING
        jobs = operation.pending if is_listed else operation.confirmed
        if jobs is None:
            return
        held = Count(jobs, "about")
    detail = Jsonb({"released": held.jobs, "released_bound": held.bound})
    await run.count(conn, "records/store_released", {"id": operation.id, "detail": detail})


async def _count(conn: Connection, operation: BatchOperation) -> int:
    job_filter = ParsedOperation.of(operation).filter
    # A cancellation selects all waiting jobs. The statement compares their states with the hold's.
    jobs = matching(Cancel(), job_filter.model_copy(update={"state": None, "states": None}))
    async with jobs.reading(conn, COUNT_MAX_MS, "they weren't counted"):
        (row,) = await jobs.read(conn, "records/held_jobs", id=operation.id)
    return int(row["jobs"])


def beginning(operation: Operation) -> str | None:
    """Return from when on an active operation will hold its jobs. None if it does so already."""
    is_default_hold = operation["hold_jobs"] and operation["hold_is_default"]
    if not is_default_hold or operation["started_at"] is not None:
        return None
    if approval.is_requested(operation["approval"]):
        return "once it is approved"
    start = operation["not_before"]
    return "from its start time on" if start and start > datetime.now(UTC) else None


def of_hold(operation: Operation) -> str | None:
    """Describe the hold of an operation, or its end. None if there is nothing to know."""
    if not operation["hold_jobs"] or _selects_ended(operation):
        return None
    state = operation["state"]
    if state not in FINAL_OPERATION_STATES and state != OperationState.CANCELLING:
        if when := beginning(operation):
            return f"It will hold its jobs {when}. Until then, they can start."
        missing = ", ".join(operation.get("missing", ()))
        return f"{_HOLDS} No job is held in {missing}." if missing else _HOLDS
    if state == OperationState.COMPLETED and not operation["remaining"]:
        return None
    return _release(operation)


def _release(operation: Operation) -> str:
    released = _released(operation)
    if released is None:
        return f"Its hold has ended, so the jobs that it hasn't changed {_CAN_START}."
    if not released.jobs:
        return "It was holding no waiting jobs, so the stop releases none."
    jobs = counted(released, "held job")
    effect = "It can start, unless something else holds it"
    if released.jobs > 1:
        effect = f"They {_CAN_START}"
    return f"The stop released {jobs}. {effect}."


def _released(operation: Operation) -> Count | None:
    """Return the jobs that the stop releases, or None unless each stopped part has counted them."""
    counts = []
    for part in parts_of(operation).values():
        detail = part["remaining_detail"] or {}
        if "released" in detail:
            counts.append(Count(detail["released"], detail["released_bound"]))
        elif part["state"] != OperationState.COMPLETED:
            return None
    return total(counts) if counts else None


def can_start(operation: Operation) -> str:
    """Say which jobs of an operation can start while it is paused, and after it was stopped."""
    if not (operation["hold_jobs"] or _selects_ended(operation)):
        return _HOLDS_NONE
    text = of_hold(operation) or _HAVE_ENDED
    if KINDS.get(operation["op_kind"], Kind).leads_to_runs and operation["processed"]:
        return f"{text} {_CHANGED_CAN_START}"
    return text


def _selects_ended(operation: Operation) -> bool:
    """Return whether an operation only selects jobs that have ended."""
    if operation["undo_of"]:
        return False
    try:
        spec = kinds.parse(operation["op_kind"], operation["spec"])
        return spec.states & named_states(JobFilter.parse(operation["filter"])) <= TERMINAL_STATES
    except ValidationError:  # SQL or another release has submitted it
        return False


def before_stop(operation: Operation) -> str | None:
    """Warn that stopping an active operation ends its hold. None if it has no hold."""
    if not operation["hold_jobs"] or _selects_ended(operation) or beginning(operation):
        return None
    is_listed = (operation["paused_from"] or operation["state"]) == OperationState.RUNNING
    jobs = operation["pending"] if is_listed else operation["previewed"]
    held = counted(Count(jobs, "about"), "held job") if jobs else "its held jobs"
    return f"Stopping releases {held}, which can then start. A pause keeps the hold."
