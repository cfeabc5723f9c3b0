"""Compare a set of jobs with those that another operation has yet to change."""

from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from itertools import chain
from time import monotonic
from typing import Any, Final

from psycopg import sql

from awa.batch.kinds.add_tags import AddTags
from awa.batch.kinds.edit_args import EditArgs
from awa.batch.kinds.remove_tags import RemoveTags
from awa.batch.operation import BatchOperation, OperationState
from awa.batch.request.candidates import Candidates, in_source, values_after
from awa.batch.request.consequences.change import Change
from awa.batch.request.footprint import LISTING_FIELDS, TAG_FIELDS
from awa.batch.request.plan import ParsedOperation
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Forbidden
from awa.core.query.access import refuse_hidden_fields
from awa.core.query.filter import JobFilter
from awa.core.query.sql import compile_filter

COMPARISON_MAX_S: Final = 5.0
# More shared jobs aren't examined one by one, and count as changed.
EXAMINED_MAX_JOBS: Final = 5_000
_NO_IDS: Final = "{}"
_NEVER_HIDDEN: Final = frozenset(chain(TAG_FIELDS, *LISTING_FIELDS.values()))
# A footprint doesn't show whether a job still matches a search after these changes.
_JUDGED_BY_JOB: Final = (AddTags.name, RemoveTags.name, EditArgs.name)


def has_hidden_search(other: BatchOperation) -> bool:
    """Return whether only a search that the reader may not use tells an operation's jobs.

    Comparing jobs with that search would confirm a guess of its values.
    """
    if _statement_of(other) != "request/shared_matches":
        return False
    try:
        refuse_hidden_fields(ParsedOperation.of(other).filter)
    except Forbidden:
        return True
    return False


class SharedJobs:
    """The ids of some jobs, which are read when they are first needed.

    All methods raise `TooSlow` after `until_s`. If the other operation `has_hidden_search`, they
    use only its visible terms.
    """

    def __init__(self, conn: Connection, jobs: Candidates, until_s: float) -> None:
        self._conn = conn
        self._jobs = jobs
        self._until_s = until_s
        self._ids: str | None = None  # a multirange

    async def are_awaited_by(self, other: BatchOperation, *, with_skipped: bool = False) -> bool:
        """Return whether an operation has yet to change one of the jobs.

        `with_skipped` includes the jobs that it will skip, for which later operations still wait.
        """
        return await self._any(other, "request/changes_any", {}, {"with_skipped": with_skipped})

    async def are_taken_by(self, other: BatchOperation, job_filter: JobFilter) -> bool:
        """Return whether an operation will take one of the jobs out of a filter.

        The caller has seen in the footprints that it can.
        """
        if other.op_kind not in _JUDGED_BY_JOB:
            return await self.are_awaited_by(other)
        spec = ParsedOperation.of(other).spec
        try:
            of_change = spec.preview_params()
        except Forbidden:  # it edits a hidden value, which the answer could reveal
            return await self.are_awaited_by(other)
        predicate = compile_filter(job_filter, ids=False)
        fragments = {"after": values_after(Change(spec), ["finalized_at"]), "filter": predicate.sql}
        params = {**of_change, **predicate.params}
        return await self._any(other, "request/takes_any", fragments, params)

    async def ids(self) -> str:
        """Return the ids of the jobs as a multirange."""
        if self._ids is None:
            self._ids = await self._read_ids(self._jobs)
        return self._ids

    async def _any(
        self,
        other: BatchOperation,
        name: str,
        fragments: dict[str, sql.Composable],
        params: dict[str, Any],
    ) -> bool:
        """Run a statement about the jobs that the other operation shares."""
        ids = await self.ids()
        if ids == _NO_IDS:
            return False
        shared = _statement_of(other)
        if shared == "request/shared_matches":
            parsed = ParsedOperation.of(other)
            search = (
                parsed.filter.only(_NEVER_HIDDEN) if has_hidden_search(other) else parsed.filter
            )
            ids = await self._read_ids(in_source(parsed.spec.jobs, search).only(ids))
        statement = run.statement(name).format(shared=run.statement(shared), **fragments)
        of_other = {
            "id": other.id,
            "undo_of": other.undo_of,
            "ids": ids,
            "limit": EXAMINED_MAX_JOBS,
        }
        async with self._in_time(replace(self._jobs, by_hash_join=False)):
            await run.row(self._conn, "run/by_index")
            (row,) = await run.rows_of(self._conn, statement, params | of_other)
        return bool(row["has_any"])

    async def _read_ids(self, jobs: Candidates) -> str:
        async with self._in_time(jobs):
            jobs = await jobs.narrowed(self._conn)
            (row,) = await jobs.read(self._conn, "request/job_ids")
        return str(row["ids"])

    def _in_time(self, jobs: Candidates) -> AbstractAsyncContextManager[None]:
        left_ms = max(1, round((self._until_s - monotonic()) * 1000))
        return jobs.reading(self._conn, left_ms, "they weren't compared", is_probe=True)


def _statement_of(other: BatchOperation) -> str:
    """Return the statement that finds an operation's remaining jobs among given ids."""
    if (other.paused_from or other.state) is OperationState.RUNNING:
        return "request/shared_pending_items"
    if other.confirmed is not None:
        return "request/shared_confirmed_jobs"
    if other.undo_of is not None:
        return "request/shared_undone_items"
    return "request/shared_matches"  # only its search says which jobs it will list
