"""Name the operations that take jobs away from a hold, a limit or a pause that is in force.

These follow a search or a queue, and not the jobs. So a job that an operation moves or edits can
leave them, and start.
"""

from collections.abc import Callable
from itertools import takewhile
from time import monotonic
from typing import Final, Literal
from uuid import UUID

from awa.batch.kinds.set_priority import SetPriority
from awa.batch.preview.advice.overlap_words import Overlap
from awa.batch.request import approval, other_operations
from awa.batch.request.candidates import matching
from awa.batch.request.footprint import Footprint
from awa.batch.request.other_operations import (
    COMPARED_MAX_OPERATIONS,
    MORE,
    NAMED_MAX_OPERATIONS,
    OtherOperation,
)
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.shared_jobs import SharedJobs
from awa.batch.request.stored_footprints import footprint_of, read_operations
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import Forbidden, TooSlow
from awa.core.query.filter import JobFilter
from awa.core.warning_codes import Code

# A pause waits for the comparison. After this time, the footprints alone decide.
COMPARISON_MAX_S: Final = 0.5
# Like a rule, this kind selects all waiting jobs.
_OF_WAITING_JOBS: Final = SetPriority(priority=PRIORITY_DEFAULT)


async def from_rule(conn: Connection, job_filter: JobFilter) -> list[str]:
    """Return a warning for each operation that takes jobs out of a rule's search."""
    return await _from_restriction(conn, job_filter, "rule", "its search")


async def from_queue(
    conn: Connection, queue: str, restriction: Literal["pause", "limit", "cancellation"]
) -> list[str]:
    """Return a warning for each operation that takes jobs out of a queue."""
    return await _from_restriction(conn, JobFilter(queue=queue), restriction, "the queue")


async def from_operation(conn: Connection, operation_id: UUID) -> list[str]:
    """Return a warning for each operation that takes jobs before a submitted one has its turn."""
    rows = await other_operations.read(conn)
    ahead = list(takewhile(lambda row: row["id"] != operation_id, rows))
    if not ahead:
        return []
    (operation,) = await read_operations(conn, [operation_id])
    own = await footprint_of(conn, operation)
    if own is None:
        return []
    overtaken = await run.value(conn, "request/overtaken", {"id": operation_id})
    parsed = ParsedOperation.of(operation)
    is_requested = approval.is_requested(operation.approval)

    def about(other: OtherOperation) -> str | None:
        overlap = Overlap(parsed.spec, own, operation.priority, other)
        goes_first = other.is_paused or (overlap.goes_first and not is_requested)
        return None if goes_first else overlap.about_uncovered_jobs()

    not_overtaken = [row for row in ahead if row["id"] not in overtaken]
    try:
        return await _warnings(conn, parsed, not_overtaken, about)
    except Forbidden:  # an operator may approve or resume a search that only admins can run
        return []


async def _from_restriction(
    conn: Connection, job_filter: JobFilter, restriction: str, place: str
) -> list[str]:
    def about(other: OtherOperation) -> str:
        takes = "takes" if other.is_under_way else "will take"
        if other.operation.processed:
            takes = f"has taken or {takes}"
        kept = "the rest" if other.operation.processed else "them"
        verb = "stop" if other.is_paused else "pause"
        text = (
            f"The {restriction} doesn't cover the jobs that {other.name} {takes} out of {place}. "
            f"To keep {kept}, {verb} it:"
        )
        return other.warning(Code.JOBS_TAKEN, text, verb)

    own = ParsedOperation(_OF_WAITING_JOBS, job_filter)
    return await _warnings(conn, own, await other_operations.read(conn), about)


async def _warnings(
    conn: Connection,
    own: ParsedOperation,
    rows: list[Row],
    about: Callable[[OtherOperation], str | None],
) -> list[str]:
    """Return the warning `about` each of the operations that takes jobs, unless it is None."""
    if not rows:
        return []
    footprint = Footprint.of(own)
    until_s = monotonic() + COMPARISON_MAX_S
    jobs = SharedJobs(conn, matching(own.spec, own.filter), until_s)
    texts: list[str] = []
    async for other in other_operations.comparable(conn, rows):
        if len(texts) >= NAMED_MAX_OPERATIONS:
            return [*texts, MORE]
        text = about(other) if other.footprint.can_take_from(footprint) else None
        if text and await _may_take(jobs, other, own.filter):
            texts.append(text)
    return [*texts, MORE] if len(rows) > COMPARED_MAX_OPERATIONS else texts


async def _may_take(jobs: SharedJobs, other: OtherOperation, job_filter: JobFilter) -> bool:
    try:
        return await jobs.are_taken_by(other.operation, job_filter)
    except TooSlow:
        return True
