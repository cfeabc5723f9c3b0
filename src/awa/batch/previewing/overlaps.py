"""Find the active and paused operations that have yet to change some of a preview's jobs.

Footprints rule out most operations without reading a job. For the others, the preview's jobs are
read once more, and their ids are compared with those of each operation.
"""

from dataclasses import replace
from time import monotonic
from typing import Final
from uuid import UUID

from awa.batch.consequences.change import Change
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.undo import Undo
from awa.batch.previewing import other_operations
from awa.batch.previewing.other_operations import (
    COMPARED_MAX_OPERATIONS,
    MORE,
    NAMED_MAX_OPERATIONS,
)
from awa.batch.previewing.overlap_words import Overlap
from awa.batch.previewing.shared_jobs import SharedJobs, has_hidden_search
from awa.batch.selecting.candidates import Candidates, matching
from awa.batch.selecting.footprint import Footprint
from awa.batch.selecting.plan import ParsedOperation
from awa.batch.selecting.stored_footprints import footprint_of_undo
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter

COMPARISON_MAX_S: Final = 5.0


async def warnings(conn: Connection, change: Change, jobs: Candidates, priority: int) -> list[str]:
    """Return a warning for each operation that overlaps with a change of these jobs.

    `priority` is the priority with which the change would be submitted.
    """
    rows = [] if change.is_rule else await other_operations.read(conn)
    if not rows:
        return []
    own = await _own_footprint(conn, change)
    until_s = monotonic() + COMPARISON_MAX_S
    selected = SharedJobs(conn, jobs, until_s)
    left_out = None
    if isinstance(change.spec, Cancel) and change.filter is not None:
        ended = run.statement("previewing/unsuccessful_jobs")
        ended_jobs = replace(matching(change.spec, change.filter), jobs=ended)
        left_out = SharedJobs(conn, ended_jobs, until_s)

    texts: list[str] = []
    async for other in other_operations.comparable(conn, rows):
        if len(texts) >= NAMED_MAX_OPERATIONS:
            return [*texts, MORE]
        if own.can_share_jobs(other.footprint):
            overlap = Overlap(change.spec, own, priority, other)
            texts += await _about(overlap, change.filter, selected, left_out)
    return [*texts, MORE] if len(rows) > COMPARED_MAX_OPERATIONS else texts


async def _own_footprint(conn: Connection, change: Change) -> Footprint:
    if isinstance(change.spec, Undo):
        return await footprint_of_undo(conn, UUID(change.spec.operation_id))
    parsed = ParsedOperation(change.spec, change.filter or JobFilter())
    return replace(Footprint.of(parsed), is_confirmed=True)


async def _about(
    overlap: Overlap, search: JobFilter | None, selected: SharedJobs, left_out: SharedJobs | None
) -> list[str]:
    """Return the warnings about one operation. `left_out` are a cancellation's ended jobs."""
    other = overlap.other.operation
    may_take = search is not None and overlap.may_lose_jobs
    try:
        restarts = (
            left_out is not None
            and overlap.other.footprint.revives_jobs
            and await left_out.are_awaited_by(other)
        )
        takes = search is not None and may_take and await selected.are_taken_by(other, search)
        shares = (
            restarts or takes or await selected.are_awaited_by(other, with_skipped=overlap.waits)
        )
    except TooSlow:
        return [overlap.about_taken_jobs() if may_take else overlap.about_timeout()]
    texts = [overlap.about_taken_jobs(), *overlap.about_jobs_taken_earlier()] if takes else []
    if has_hidden_search(other):
        if shares and not takes and (restarts or overlap.waits or overlap.is_overwritten):
            texts.append(overlap.about_hidden_search())
    elif restarts:
        texts.append(overlap.about_left_out_jobs())
    elif shares and not takes:
        texts.append(overlap.about_shared_jobs())
    return texts
