"""Find the active and paused operations that have yet to change some of a preview's jobs.

Footprints rule out most operations without reading a job. For the others, the preview's jobs are
read once more, and their ids are compared with those of each operation.
"""

from dataclasses import replace
from time import monotonic
from typing import Final
from uuid import UUID

from awa.batch.advice import other_operations
from awa.batch.advice.other_operations import (
    COMPARED_MAX_OPERATIONS,
    MORE,
    NAMED_MAX_OPERATIONS,
)
from awa.batch.advice.overlap_words import Overlap, Rival
from awa.batch.advice.shared_jobs import SharedJobs, has_hidden_search
from awa.batch.consequences.change import Change
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.undo import Undo
from awa.batch.records import taken
from awa.batch.records.short_ids import short
from awa.batch.selecting import suggestions
from awa.batch.selecting.candidates import Candidates, matching
from awa.batch.selecting.footprint import Footprint
from awa.batch.selecting.plan import ParsedOperation
from awa.batch.selecting.stored_footprints import footprint_of_undo
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.stored_filters import has_hidden_values

COMPARISON_MAX_S: Final = 5.0


async def compare(
    conn: Connection, change: Change, jobs: Candidates, priority: int
) -> tuple[list[Rival], list[str]]:
    """Return the rivals of a change of these jobs, and a warning for each operation that overlaps.

    `priority` is the priority with which the change would be submitted.
    """
    rows = [] if change.is_rule else await other_operations.read(conn)
    if not rows:
        return [], []
    own = await _own_footprint(conn, change)
    until_s = monotonic() + COMPARISON_MAX_S
    selected = SharedJobs(conn, jobs, until_s)
    left_out = None
    if isinstance(change.spec, Cancel) and change.filter is not None:
        ended = run.statement("advice/unsuccessful_jobs")
        ended_jobs = replace(matching(change.spec, change.filter), jobs=ended)
        left_out = SharedJobs(conn, ended_jobs, until_s)

    rivals: list[Rival] = []
    texts: list[str] = []
    async for other in other_operations.comparable(conn, rows):
        if len(texts) >= NAMED_MAX_OPERATIONS:
            return rivals, [*texts, MORE]
        if own.can_share_jobs(other.footprint):
            overlap = Overlap(change.spec, own, priority, other)
            takes, remarks = await _examine(conn, overlap, change.filter, selected, left_out)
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


async def _search_for_taken(
    conn: Connection, overlap: Overlap, search: JobFilter, selected: SharedJobs
) -> JobFilter | None:
    """Return the search for the jobs that the other operation takes, unless it finds others too."""
    other = overlap.other.operation
    change = overlap.other.footprint
    if has_hidden_values(search.to_json()):
        return None
    # Comparing a hidden search with this one would confirm a guess at its values.
    if has_hidden_values(other.filter) or not suggestions.is_covered(search, change, [change]):
        parsed = ParsedOperation(overlap.spec, search)
        try:
            async with conn.transaction(force_rollback=True):  # which restores the time limit
                if not await taken.is_separable(conn, parsed, other, change, await selected.ids()):
                    return None
        except TooSlow:
            return None
    return suggestions.after(search, [change], operation_id=short(other.id))


async def _examine(
    conn: Connection,
    overlap: Overlap,
    search: JobFilter | None,
    selected: SharedJobs,
    left_out: SharedJobs | None,
) -> tuple[bool, list[str]]:
    """Return whether an operation takes jobs out of the search, and the other warnings about it.

    `left_out` are a cancellation's ended jobs.
    """
    other = overlap.other.operation
    may_take = search is not None and overlap.may_lose_jobs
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
        shares = (
            restarts or takes or await selected.are_awaited_by(other, with_skipped=overlap.waits)
        )
    except TooSlow:
        return may_take, [] if may_take else [overlap.about_timeout()]
    texts = []
    if search is not None and would_take and overlap.may_have_lost_jobs:
        taken_jobs = await _search_for_taken(conn, overlap, search, selected)
        texts.append(overlap.about_jobs_taken_earlier(taken_jobs))
    if has_hidden_search(other):
        if shares and not takes and (restarts or overlap.waits or overlap.is_overwritten):
            texts.append(overlap.about_hidden_search())
    elif restarts:
        texts.append(overlap.about_left_out_jobs())
    elif shares and not takes:
        texts.append(overlap.about_shared_jobs())
    return takes, texts
