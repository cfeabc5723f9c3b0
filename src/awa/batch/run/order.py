"""Keep an operation behind earlier ones where the order decides the result.

Before its scan, it waits for those that can make jobs match it. Before each chunk, it waits for
those that it can disturb or outrun, if they select a job of that chunk. A job can have any two
tags, so often only the jobs themselves show that two operations have nothing in common.

An operation that holds its jobs *overtakes* an older one that is paused or has a lower priority. If
it stops jobs, it also overtakes one that it needn't wait for. From then on, the older one waits
before it would take one of these jobs out of the hold.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NotRequired, TypedDict
from uuid import UUID

from psycopg import sql
from psycopg.types.json import Jsonb

from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.effects import Effect
from awa.batch.operation import BatchOperation, OperationState
from awa.batch.request import approval
from awa.batch.request.footprint import Footprint
from awa.batch.request.stored_footprints import footprint_of, read_operations
from awa.batch.request.time_limits import rows_if_quick
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.logs import Log
from awa.core.query.filter import JobFilter
from awa.core.query.sql import compile_filter

log = Log("awa.operations")

# With more operations to compare a chunk with, it waits until there are fewer.
COMPARED_MAX_OPERATIONS: Final = 32
REMEMBERED_MAX_OPERATIONS: Final = 200
# If it takes longer to show that an earlier operation adds no job, the later one waits.
SEARCH_MAX_MS: Final = 10_000
STOP_WARNING: Final = (
    "Its jobs can start while it waits. To prevent that, submit it with hold_jobs, or give it a "
    "higher priority."
)
TAKEN_WARNING: Final = (
    "A hold doesn't cover the jobs that the earlier operation takes out of the search, unless this "
    "one goes first with a higher priority."
)
WENT_FIRST: Final = "went_first"
"""The `reason` in `waits_for` of an operation that has been overtaken."""


class Neighbour(TypedDict):
    """Another active or paused operation, as `awa.next_operation` returns it."""

    id: str
    op_kind: str
    state: str
    priority: int
    is_listed: bool
    is_requested: bool
    has_overtaken: NotRequired[bool]


@dataclass(frozen=True, slots=True)
class Neighbours:
    """The other operations that matter for a step."""

    earlier: Sequence[Neighbour]
    """Those that are ahead of it in the order, the nearest first."""
    older: Sequence[Neighbour]
    """If it holds jobs: those that were submitted before it, unless it has overtaken them."""
    newer: Sequence[Neighbour]
    """Those that were submitted after it, and have overtaken it or may be about to."""


class Order:
    """Decides which operation has to wait, and remembers their footprints."""

    def __init__(self) -> None:
        self._footprints: dict[str, Footprint | None] = {}  # None: invalid

    async def waits_to_begin(
        self, conn: Connection, operation: BatchOperation, neighbours: Neighbours
    ) -> bool:
        """Make a pending operation wait for an earlier one, or record those that it overtakes."""
        if approval.is_requested(operation.approval):
            return False
        if await self._waits_to_select(conn, operation, neighbours.earlier):
            return True
        await self._overtake(conn, operation, neighbours)
        return False

    async def _waits_to_select(
        self, conn: Connection, operation: BatchOperation, earlier: Sequence[Neighbour]
    ) -> bool:
        """Make an operation wait if an earlier one can add to its jobs, or can stop the job that
        it would keep in the place of duplicates, or is named in its filter.
        """
        is_fixed = operation.confirmed is not None or operation.undo_of is not None
        merges = Effect.MERGES in KINDS.get(operation.op_kind, Kind).effect
        named = await _named_operations(conn, operation.id) if earlier else []
        if is_fixed and not (merges or named):
            return False
        own, others = await self._to_wait_for(conn, operation, earlier)
        for other, footprint in others:
            if other["id"] in named:
                return await _wait_for(conn, operation, other, _warning(operation, own, footprint))
            # Two dedupes need no order, because each locks and checks the jobs that it keeps.
            is_risky = merges and other["op_kind"] != operation.op_kind and footprint.can_stop(own)
            if is_risky or (not is_fixed and footprint.can_feed(own)):
                around = own.filter_around((ahead for _, ahead in others), among=footprint)
                if await _may_change_any(conn, other, around):
                    warning = _warning(operation, own, footprint)
                    return await _wait_for(conn, operation, other, warning)
        return False

    async def waits_to_change(
        self, conn: Connection, operation: BatchOperation, neighbours: Neighbours, rows: int
    ) -> bool:
        """Make a running operation wait if its next `rows` jobs concern one that comes first."""
        if not operation.pending:
            return False
        params = {"id": operation.id, "after": operation.cursor.get("after", 0), "rows": rows}
        await self._overtake(conn, operation, neighbours)
        if await self._waits_for_earlier(conn, operation, neighbours.earlier, params):
            return True
        return await self._waits_for_newer(conn, operation, neighbours.newer, params)

    async def _overtake(
        self, conn: Connection, operation: BatchOperation, neighbours: Neighbours
    ) -> None:
        """Record the operations that this one passes, and that could take its held jobs.

        The record outlasts the reason for passing, such as a pause of the other operation.
        """
        own, older = await self._with_footprints(conn, operation, neighbours.older)
        ahead = {other["id"] for other in neighbours.earlier if not _is_ignored(other, own)}
        overtaken = [
            other["id"]
            for other, footprint in older
            if footprint.can_take_from(own)
            and (other["id"] not in ahead or own.overtakes(footprint))
        ]
        if overtaken:
            await run.count(conn, "run/overtake", {"id": operation.id, "overtaken": overtaken})

    async def _waits_for_newer(
        self,
        conn: Connection,
        operation: BatchOperation,
        newer: Sequence[Neighbour],
        params: Mapping[str, object],
    ) -> bool:
        """Make an operation wait if its next chunk would take a job from one that has gone first.

        The other operation may not have had a step yet, in which it would record that. It can't go
        first before it is approved, or while it may have to wait for this one to select its jobs.
        """
        own, others = await self._with_footprints(conn, operation, newer)
        chunk = run.statement("run/next_jobs")
        for other, footprint in others:
            if other["is_requested"] or not own.can_take_from(footprint):
                continue
            goes_first = other["has_overtaken"] or other["priority"] < operation.priority
            may_wait = not footprint.is_confirmed and own.can_feed(footprint)
            if not (goes_first or may_wait) and footprint.overtakes(own):
                named = await _named_operations(conn, UUID(other["id"]))
                goes_first = str(operation.id) not in named
            if not goes_first:
                continue
            if await _selects_any(conn, other, footprint.filter_around([]), chunk, params):
                return await _wait_for(conn, operation, other, reason=WENT_FIRST)
        return False

    async def _waits_for_earlier(
        self,
        conn: Connection,
        operation: BatchOperation,
        earlier: Sequence[Neighbour],
        params: Mapping[str, object],
    ) -> bool:
        own, others = await self._to_wait_for(conn, operation, earlier)
        is_held = any(own.can_outrun(other, with_holds=True) for _, other in others) and bool(
            await run.value(conn, "run/has_holds", {"id": operation.id})
        )
        compared = 0
        params = {**params, "due_at": own.due_at}
        for position, (other, footprint) in enumerate(others):
            chunk: sql.Composable = run.statement("run/next_jobs")
            if not own.can_disturb(footprint):
                if not own.can_outrun(footprint, with_holds=is_held):
                    continue
                if own.due_at is not None:
                    chunk = run.statement("run/due_later").format(chunk=chunk)
            feeding = (ahead for _, ahead in others[position + 1 :] if ahead.can_feed(footprint))
            around = footprint.filter_around([own, *feeding])
            compared += 1
            is_too_many = compared > COMPARED_MAX_OPERATIONS
            if is_too_many or await _selects_any(conn, other, around, chunk, params):
                return await _wait_for(conn, operation, other, _warning(operation, own, footprint))
        return False

    async def _with_footprints(
        self, conn: Connection, operation: BatchOperation, others: Sequence[Neighbour]
    ) -> tuple[Footprint, list[tuple[Neighbour, Footprint]]]:
        """Return the footprints of the operation and the others. Invalid ones change nothing."""
        if not others:
            return Footprint(), []
        if len(self._footprints) > len(others) + REMEMBERED_MAX_OPERATIONS:
            self._footprints.clear()
        await self._load(conn, [str(operation.id), *(other["id"] for other in others)])
        if (own := self._footprints.get(str(operation.id))) is None:
            return Footprint(), []
        return own, [
            (other, footprint)
            for other in others
            if (footprint := self._footprints.get(other["id"]))
        ]

    async def _to_wait_for(
        self, conn: Connection, operation: BatchOperation, earlier: Sequence[Neighbour]
    ) -> tuple[Footprint, list[tuple[Neighbour, Footprint]]]:
        """Return the operation's footprint, and the earlier operations that it has to consider."""
        own, others = await self._with_footprints(conn, operation, earlier)
        return own, [(other, theirs) for other, theirs in others if not _is_ignored(other, own)]

    async def _load(self, conn: Connection, ids: list[str]) -> None:
        if missing := [UUID(id_) for id_ in ids if id_ not in self._footprints]:
            for operation in await read_operations(conn, missing):
                self._footprints[str(operation.id)] = await footprint_of(conn, operation)


def _is_ignored(earlier: Neighbour, own: Footprint) -> bool:
    """Jobs can be stopped while a request waits for its approver, who may take a day."""
    return earlier["is_requested"] and own.stops_jobs


async def _named_operations(conn: Connection, operation_id: UUID) -> list[str]:
    """Return the operations in the filter whose further changes would alter the selection."""
    ids: list[str] = await run.value(conn, "run/named_operations", {"id": operation_id})
    return ids


async def _selects_any(
    conn: Connection,
    other: Neighbour,
    around: JobFilter,
    chunk: sql.Composable,
    params: Mapping[str, object],
) -> bool:
    """Return whether another operation has listed a job of the chunk, or still may."""
    if other["is_listed"]:
        statement = run.statement("run/has_listed").format(chunk=chunk)
        more = {"other": UUID(other["id"])}
    else:
        predicate = compile_filter(around)
        statement = run.statement("run/may_list").format(chunk=chunk, filter=predicate.sql)
        more = predicate.params
    (row,) = await run.rows_of(conn, statement, {**params, **more})
    return bool(row["selects"])


async def _may_change_any(conn: Connection, other: Neighbour, around: JobFilter) -> bool:
    """Return False if an earlier operation's pending items show that none matches the filter."""
    if other["state"] != OperationState.RUNNING:
        return True
    predicate = compile_filter(around)
    statement = run.statement("run/has_listed_match").format(filter=predicate.sql)
    params = predicate.params | {"other": UUID(other["id"])}

    async def search() -> list[Row]:
        await run.row(conn, "run/by_any_plan")
        return await run.rows_of(conn, statement, params)

    rows = await rows_if_quick(conn, search, SEARCH_MAX_MS)
    return rows is None or bool(rows[0]["selects"])


def _warning(operation: BatchOperation, own: Footprint, earlier: Footprint) -> str | None:
    """Return what can happen to the jobs of an operation while it waits for an earlier one."""
    if operation.undo_of is not None or not (own.prevents_runs or operation.hold_jobs):
        return None
    if earlier.can_take_from(own):
        return TAKEN_WARNING if operation.hold_jobs else f"{STOP_WARNING} {TAKEN_WARNING}"
    return None if operation.hold_jobs else STOP_WARNING


async def _wait_for(
    conn: Connection,
    operation: BatchOperation,
    other: Neighbour,
    warning: str | None = None,
    *,
    reason: str | None = None,
) -> bool:
    awaited = {"id": other["id"], "op_kind": other["op_kind"], "state": other["state"]}
    if reason:
        awaited["reason"] = reason
    if warning:
        awaited["warning"] = warning
        message = "operation %s waits for the earlier %s operation %s. %s"
        log.warning(message, operation.id, other["op_kind"], other["id"], warning)
    await run.count(conn, "run/wait_for", {"id": operation.id, "other": Jsonb(awaited)})
    return True
