"""Keep an operation behind earlier ones where the order decides the result.

Before its scan, it waits for those that can make jobs match it. Before each chunk, it waits for
those that it can disturb, if they select a job of that chunk. A job can have any two tags, so often
only the jobs themselves show that two operations have nothing in common.
"""

from collections.abc import Sequence
from typing import Final, TypedDict
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.batch import approval
from awa.batch.operation import BatchOperation, OperationState, operation_from_row
from awa.batch.plan import ParsedOperation
from awa.batch.runner.footprint import Footprint
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import ValidationError
from awa.core.query.sql import compile_filter

# With more operations to compare a chunk with, it waits until there are fewer.
COMPARED_MAX_OPERATIONS: Final = 32
REMEMBERED_MAX_OPERATIONS: Final = 200
UNDOS_MAX_DEPTH: Final = 20


class Earlier(TypedDict):
    """An operation that is ahead of another one, as `runner/next` returns it."""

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
        """Make a pending operation wait if an earlier one can add to its jobs."""
        is_fixed = operation.confirmed is not None or operation.undo_of is not None
        if is_fixed or approval.is_requested(operation.approval):
            return False
        own, others = await self._with_footprints(conn, operation, earlier)
        for other, footprint in others:
            if footprint.can_feed(own):
                return await _wait_for(conn, operation, other)
        return False

    async def waits_to_change(
        self, conn: Connection, operation: BatchOperation, earlier: Sequence[Earlier], rows: int
    ) -> bool:
        """Make a running operation wait if its next `rows` jobs concern an earlier one."""
        if not operation.pending:
            return False
        own, others = await self._with_footprints(conn, operation, earlier)
        disturbed = (
            (other, footprint) for other, footprint in others if own.can_disturb(footprint)
        )
        chunk = {"id": operation.id, "after": operation.cursor.get("after", 0), "rows": rows}
        for compared, (other, footprint) in enumerate(disturbed):
            is_too_many = compared >= COMPARED_MAX_OPERATIONS
            if is_too_many or await _selects_any(conn, other, footprint, own, chunk):
                return await _wait_for(conn, operation, other)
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
        if missing := [UUID(one) for one in ids if one not in self._footprints]:
            for operation in await _operations(conn, missing):
                self._footprints[str(operation.id)] = await _footprint(conn, operation)


async def _operations(conn: Connection, ids: list[UUID]) -> list[BatchOperation]:
    rows = await run.rows(conn, "runner/operations", {"ids": ids})
    return [operation_from_row(row) for row in rows]


async def _footprint(
    conn: Connection, operation: BatchOperation, depth: int = 0
) -> Footprint | None:
    """Return the footprint, or None if the operation is invalid or its values were erased."""
    try:
        parsed = ParsedOperation.of(operation)
    except ValidationError:
        return None
    if operation.undo_of is None:
        return Footprint.of(parsed)
    undone = await _operations(conn, [operation.undo_of]) if depth < UNDOS_MAX_DEPTH else []
    footprint = await _footprint(conn, undone[0], depth + 1) if undone else None
    return Footprint.unknown() if footprint is None else footprint.undone()


async def _selects_any(
    conn: Connection, other: Earlier, footprint: Footprint, own: Footprint, chunk: dict[str, object]
) -> bool:
    """Return whether an earlier operation has listed a job of the chunk, or still may."""
    holes = {"chunk": run.statement("runner/next_jobs")}
    if other["state"] == OperationState.RUNNING:
        statement = run.statement("runner/has_listed").format(**holes)
        params = {"other": UUID(other["id"])}
    else:
        predicate = compile_filter(footprint.filter_around(own))
        statement = run.statement("runner/may_list").format(**holes, filter=predicate.sql)
        params = predicate.params
    (row,) = await run.rows_of(conn, statement, chunk | params)
    return bool(row["selects"])


async def _wait_for(conn: Connection, operation: BatchOperation, other: Earlier) -> bool:
    awaited = {"id": other["id"], "op_kind": other["op_kind"], "state": other["state"]}
    await run.count(conn, "runner/wait_for", {"id": operation.id, "other": Jsonb(awaited)})
    return True
