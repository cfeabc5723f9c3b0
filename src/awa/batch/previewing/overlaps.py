"""Find the active and paused operations that have yet to change some of a preview's jobs.

Footprints rule out most operations without reading a job. For the others, the preview's jobs are
read once more, and their ids are compared with those of each operation.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from time import monotonic
from typing import Final
from uuid import UUID

from awa.batch.consequences.change import Change
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.undo import Undo
from awa.batch.operation import BatchOperation, OperationState, operation_from_row
from awa.batch.previewing.overlap_words import Overlap
from awa.batch.selecting.candidates import Candidates, matching
from awa.batch.selecting.footprint import Footprint
from awa.batch.selecting.plan import ParsedOperation
from awa.batch.selecting.stored_footprints import footprint_of, footprint_of_undo
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter

COMPARED_MAX_OPERATIONS: Final = 50
NAMED_MAX_OPERATIONS: Final = 5
COMPARISON_MAX_S: Final = 5.0
# More shared jobs aren't checked for later decisions, because of which the other one skips them.
EXAMINED_MAX_JOBS: Final = 5_000
MORE: Final = "Further operations may change the same jobs. To see them, run: awa bulk list"
_NO_IDS: Final = "{}"


async def warnings(conn: Connection, change: Change, jobs: Candidates) -> list[str]:
    """Return a warning for each operation that overlaps with a change of these jobs."""
    params = {"limit": COMPARED_MAX_OPERATIONS + 1}
    rows = [] if change.is_rule else await run.rows(conn, "previewing/active_operations", params)
    if not rows:
        return []
    own = await _own_footprint(conn, change)
    until_s = monotonic() + COMPARISON_MAX_S
    selected = _JobIds(conn, jobs, until_s)
    left_out = None
    if isinstance(change.spec, Cancel) and change.filter is not None:
        ended = run.statement("previewing/unsuccessful_jobs")
        left_out = _JobIds(conn, replace(matching(change.spec, change.filter), jobs=ended), until_s)

    texts: list[str] = []
    for position, row in enumerate(rows):
        if position == COMPARED_MAX_OPERATIONS or len(texts) >= NAMED_MAX_OPERATIONS:
            return [*texts, MORE]
        other = operation_from_row(row)
        footprint = await footprint_of(conn, other)
        if footprint is None or not own.can_share_jobs(footprint):
            continue
        overlap = Overlap(
            own, other, footprint, row["submitted_by"], row["is_scheduled"], row["is_previewed"]
        )
        try:
            if left_out and footprint.revives_jobs and await left_out.are_awaited_by(other):
                texts.append(overlap.about_left_out_jobs())
            elif await selected.are_awaited_by(other, with_skipped=overlap.waits):
                texts.append(overlap.about_shared_jobs())
        except TooSlow:
            texts.append(overlap.about_timeout())
    return texts


async def _own_footprint(conn: Connection, change: Change) -> Footprint:
    if isinstance(change.spec, Undo):
        return await footprint_of_undo(conn, UUID(change.spec.operation_id))
    parsed = ParsedOperation(change.spec, change.filter or JobFilter())
    return replace(Footprint.of(parsed), is_confirmed=True)


class _JobIds:
    """The ids of some jobs, which are read when they are first needed."""

    def __init__(self, conn: Connection, jobs: Candidates, until_s: float) -> None:
        self._conn = conn
        self._jobs = jobs
        self._until_s = until_s
        self._ids: str | None = None  # a multirange

    async def are_awaited_by(self, other: BatchOperation, *, with_skipped: bool = False) -> bool:
        """Return whether an operation has yet to change one of the jobs. Raises `TooSlow`.

        `with_skipped` includes the jobs that it will skip, for which later operations still wait.
        """
        if self._ids is None:
            self._ids = await self._read_ids(self._jobs)
        ids = self._ids
        if ids == _NO_IDS:
            return False
        if (other.paused_from or other.state) is OperationState.RUNNING:
            shared = "previewing/shared_pending_items"
        elif other.confirmed is not None:
            shared = "previewing/shared_confirmed_jobs"
        elif other.undo_of is not None:
            shared = "previewing/shared_undone_items"
        else:  # only its search says which jobs it will list
            parsed = ParsedOperation.of(other)
            ids = await self._read_ids(matching(parsed.spec, parsed.filter).only(ids))
            shared = "previewing/shared_matches"
        statement = run.statement("previewing/changes_any").format(shared=run.statement(shared))
        params = {
            "id": other.id,
            "undo_of": other.undo_of,
            "ids": ids,
            "limit": EXAMINED_MAX_JOBS,
            "with_skipped": with_skipped,
        }
        async with self._in_time(replace(self._jobs, by_hash_join=False)):
            await run.row(self._conn, "running/by_index")
            (row,) = await run.rows_of(self._conn, statement, params)
        return bool(row["changes_any"])

    async def _read_ids(self, jobs: Candidates) -> str:
        async with self._in_time(jobs):
            jobs = await jobs.narrowed(self._conn)
            (row,) = await jobs.read(self._conn, "previewing/job_ids")
        return str(row["ids"])

    @asynccontextmanager
    async def _in_time(self, jobs: Candidates) -> AsyncIterator[None]:
        left_ms = max(1, round((self._until_s - monotonic()) * 1000))
        async with (
            self._conn.transaction(force_rollback=True),  # which restores the caller's settings
            jobs.reading(self._conn, left_ms, "they weren't compared"),
        ):
            yield
