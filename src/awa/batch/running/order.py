"""Keep an operation behind earlier ones where the order decides the result.

Before its scan, it waits for those that can make jobs match it. Before each chunk, it waits for
those that it can disturb or outrun, if they select a job of that chunk. A job can have any two
tags, so often only the jobs themselves show that two operations have nothing in common.
"""

from collections.abc import Mapping, Sequence
from typing import Final, TypedDict
from uuid import UUID

from psycopg import sql
from psycopg.types.json import Jsonb

from awa.batch.gates import approval
from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.effects import Effect
from awa.batch.operation import BatchOperation, OperationState
from awa.batch.selecting.footprint import Footprint
from awa.batch.selecting.stored_footprints import footprint_of, read_operations
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.run import Connection
from awa.core.errors import AwaError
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


class Earlier(TypedDict):
    """An operation that is ahead of another one, as `running/next` returns it."""

    id: str
    op_kind: str
    state: str
    is_requested: bool


class Order:
    """Decides which operation has to wait, and remembers their footprints."""

    def __init__(self) -> None:
        self._footprints: dict[str, Footprint | None] = {}  # None: invalid

    async def waits_to_begin(
        self, conn: Connection, operation: BatchOperation, earlier: Sequence[Earlier]
    ) -> bool:
        """Make a pending operation wait if an earlier one can add to its jobs, or can stop the job
        that it would keep in the place of duplicates, or is named in its filter.
        """
        if approval.is_requested(operation.approval):
            return False
        is_fixed = operation.confirmed is not None or operation.undo_of is not None
        merges = Effect.MERGES in KINDS.get(operation.op_kind, Kind).effect
        named = await _named_operations(conn, operation) if earlier else []
        if is_fixed and not (merges or named):
            return False
        own, others = await self._with_footprints(conn, operation, earlier)
        for other, footprint in others:
            if other["id"] in named:
                return await _wait_for(conn, operation, own, other)
            # Two dedupes need no order, because each locks and checks the jobs that it keeps.
            is_risky = merges and other["op_kind"] != operation.op_kind and footprint.can_stop(own)
            if is_risky or (not is_fixed and footprint.can_feed(own)):
                around = own.filter_around((ahead for _, ahead in others), among=footprint)
                if await _may_change_any(conn, other, around):
                    return await _wait_for(conn, operation, own, other)
        return False

    async def waits_to_change(
        self, conn: Connection, operation: BatchOperation, earlier: Sequence[Earlier], rows: int
    ) -> bool:
        """Make a running operation wait if its next `rows` jobs concern an earlier one."""
        if not operation.pending:
            return False
        own, others = await self._with_footprints(conn, operation, earlier)
        is_held = any(own.can_outrun(other, with_holds=True) for _, other in others) and bool(
            await run.value(conn, "running/has_holds", {"id": operation.id})
        )
        after = operation.cursor.get("after", 0)
        compared = 0
        params = {"id": operation.id, "after": after, "rows": rows, "due_at": own.due_at}
        for position, (other, footprint) in enumerate(others):
            chunk: sql.Composable = run.statement("running/next_jobs")
            if not own.can_disturb(footprint):
                if not own.can_outrun(footprint, with_holds=is_held):
                    continue
                if own.due_at is not None:
                    chunk = run.statement("running/due_later").format(chunk=chunk)
            feeding = (ahead for _, ahead in others[position + 1 :] if ahead.can_feed(footprint))
            around = footprint.filter_around([own, *feeding])
            compared += 1
            is_too_many = compared > COMPARED_MAX_OPERATIONS
            if is_too_many or await _selects_any(conn, other, around, chunk, params):
                return await _wait_for(conn, operation, own, other)
        return False

    async def _with_footprints(
        self, conn: Connection, operation: BatchOperation, earlier: Sequence[Earlier]
    ) -> tuple[Footprint, list[tuple[Earlier, Footprint]]]:
        """Return the operation's footprint, and the operations that it has to consider.

        An invalid operation changes nothing. Jobs can be stopped while a request waits for its
        approver, who may take a day.
        """
        if not earlier:
            return Footprint(), []
        if len(self._footprints) > len(earlier) + REMEMBERED_MAX_OPERATIONS:
            self._footprints.clear()
        await self._load(conn, [str(operation.id), *(other["id"] for other in earlier)])
        if (own := self._footprints.get(str(operation.id))) is None:
            return Footprint(), []
        return own, [
            (other, footprint)
            for other in earlier
            if (footprint := self._footprints.get(other["id"]))
            and not (other["is_requested"] and own.stops_jobs)
        ]

    async def _load(self, conn: Connection, ids: list[str]) -> None:
        if missing := [UUID(id_) for id_ in ids if id_ not in self._footprints]:
            for operation in await read_operations(conn, missing):
                self._footprints[str(operation.id)] = await footprint_of(conn, operation)


async def _named_operations(conn: Connection, operation: BatchOperation) -> list[str]:
    """Return the operations in the filter whose further changes would alter the selection."""
    ids: list[str] = await run.value(conn, "running/named_operations", {"id": operation.id})
    return ids


async def _selects_any(
    conn: Connection,
    other: Earlier,
    around: JobFilter,
    chunk: sql.Composable,
    params: Mapping[str, object],
) -> bool:
    """Return whether an earlier operation has listed a job of the chunk, or still may."""
    if other["state"] == OperationState.RUNNING:
        statement = run.statement("running/has_listed").format(chunk=chunk)
        more = {"other": UUID(other["id"])}
    else:
        predicate = compile_filter(around)
        statement = run.statement("running/may_list").format(chunk=chunk, filter=predicate.sql)
        more = predicate.params
    (row,) = await run.rows_of(conn, statement, {**params, **more})
    return bool(row["selects"])


async def _may_change_any(conn: Connection, other: Earlier, around: JobFilter) -> bool:
    """Return False if an earlier operation's pending items show that none matches the filter."""
    if other["state"] != OperationState.RUNNING:
        return True
    predicate = compile_filter(around)
    statement = run.statement("running/has_listed_match").format(filter=predicate.sql)
    params = predicate.params | {"other": UUID(other["id"])}
    try:
        async with conn.transaction(force_rollback=True):  # restores the settings
            await run.row(conn, "running/by_any_plan")
            await run.row(conn, "batch/bounds", {"statement_ms": SEARCH_MAX_MS})
            (row,) = await run.rows_of(conn, statement, params)
    except AwaError as error:
        if classify(error) is Failure.TRY_AGAIN:
            return True
        raise
    return bool(row["selects"])


async def _wait_for(
    conn: Connection, operation: BatchOperation, own: Footprint, other: Earlier
) -> bool:
    awaited = {"id": other["id"], "op_kind": other["op_kind"], "state": other["state"]}
    if own.prevents_runs and not operation.hold_jobs and operation.undo_of is None:
        awaited["warning"] = STOP_WARNING
        message = "operation %s waits for the earlier %s operation %s. %s"
        log.warning(message, operation.id, other["op_kind"], other["id"], STOP_WARNING)
    await run.count(conn, "running/wait_for", {"id": operation.id, "other": Jsonb(awaited)})
    return True
