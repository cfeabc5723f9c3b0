"""Find the active and paused operations that have yet to change some of a preview's jobs.

Footprints rule out most operations without reading a job. For the others, the preview's jobs are
read once more, and their ids are compared with those of each operation.
"""

from dataclasses import replace
from time import monotonic
from uuid import UUID

from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.undo import Undo
from awa.batch.preview.advice.overlap_words import Overlap, Rival
from awa.batch.request import other_operations
from awa.batch.request.candidates import Candidates, matching
from awa.batch.request.consequences.change import Change
from awa.batch.request.footprint import Footprint
from awa.batch.request.other_operations import (
    COMPARED_MAX_OPERATIONS,
    MORE,
    NAMED_MAX_OPERATIONS,
)
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.shared_jobs import COMPARISON_MAX_S, SharedJobs, has_hidden_search
from awa.batch.request.stored_footprints import footprint_of_undo
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter


async def compare(
    conn: Connection, change: Change, jobs: Candidates, priority: int
) -> tuple[list[Rival], list[str]]:
    """Return the rivals of a change of these jobs, and the warnings about other operations.

    `priority` is the priority with which the change would be submitted.
    """
    rows = await other_operations.read(conn)
    if not rows:
        return [], []
    own = await _own_footprint(conn, change)
    until_s = monotonic() + COMPARISON_MAX_S
    selected = SharedJobs(conn, jobs, until_s)
    left_out = None
    if isinstance(change.spec, Cancel) and change.filter is not None:
        ended = run.statement("request/unsuccessful_jobs")
        ended_jobs = replace(matching(change.spec, change.filter), jobs=ended)
        left_out = SharedJobs(conn, ended_jobs, until_s)

    rivals: list[Rival] = []
    texts: list[str] = []
    async for other in other_operations.comparable(conn, rows):
        if len(texts) >= NAMED_MAX_OPERATIONS:
            return rivals, [*texts, MORE]
        if own.can_share_jobs(other.footprint):
            overlap = Overlap(change.spec, own, priority, other)
            takes, remarks = await _examine(overlap, change.filter, selected, left_out)
            if takes:
                texts.append(overlap.about_taken_jobs())
            if takes and overlap.rival:
                rivals.append(overlap.rival)
            texts += remarks
    return rivals, [*texts, MORE] if len(rows) > COMPARED_MAX_OPERATIONS else texts


async def _own_footprint(conn: Connection, change: Change) -> Footprint:
    if isinstance(change.spec, Undo):
        return await footprint_of_undo(conn, UUID(change.spec.operation_id))
    parsed = ParsedOperation(change.spec, change.filter or JobFilter())
    return replace(Footprint.of(parsed), is_confirmed=True)


async def _examine(
    overlap: Overlap, search: JobFilter | None, selected: SharedJobs, left_out: SharedJobs | None
) -> tuple[bool, list[str]]:
    """Return whether an operation takes jobs out of the search, and the other warnings about it.

    `left_out` are a cancellation's ended jobs.
    """
    other = overlap.other.operation
    may_take = search is not None and overlap.may_lose_jobs
    of_shared = overlap.about_shared_jobs()
    try:
        restarts = (
            left_out is not None
            and overlap.other.footprint.revives_jobs
            and await left_out.are_awaited_by(other)
        )
        would_take = (
            search is not None
            and (may_take or overlap.may_have_lost_jobs)
            and await selected.are_taken_by(other, search)
        )
        takes = may_take and would_take
        warning = overlap.about_left_out_jobs() if restarts else None
        if of_shared and not (restarts or takes):
            shares = await selected.are_awaited_by(other, with_skipped=overlap.waits)
            warning = of_shared if shares else None
    except TooSlow:
        return may_take, [] if may_take else [overlap.about_timeout()]
    texts = []
    if would_take and overlap.may_have_lost_jobs:
        texts.append(overlap.about_jobs_taken_earlier())
    if warning:
        texts.append(overlap.about_hidden_search() if has_hidden_search(other) else warning)
    return takes, texts
