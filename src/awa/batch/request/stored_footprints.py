"""Read the footprints of stored operations. An undo's footprint mirrors its operation."""

from dataclasses import replace
from typing import Final
from uuid import UUID

from awa.batch.operation import BatchOperation, operation_from_row
from awa.batch.request.footprint import Footprint
from awa.batch.request.plan import ParsedOperation
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import ValidationError

UNDOS_MAX_DEPTH: Final = 20


async def footprint_of(
    conn: Connection, operation: BatchOperation, depth: int = 0
) -> Footprint | None:
    """Return the footprint, or None if the operation is invalid or its values were erased."""
    try:
        parsed = ParsedOperation.of(operation)
    except ValidationError:
        return None
    if operation.undo_of is None:
        return replace(
            Footprint.of(parsed),
            is_confirmed=operation.confirmed is not None,
            holds_jobs=operation.hold_jobs,
        )
    return await footprint_of_undo(conn, operation.undo_of, depth)


async def footprint_of_undo(conn: Connection, undo_of: UUID, depth: int = 0) -> Footprint:
    """Return the footprint of the undo of an operation."""
    undone = await read_operations(conn, [undo_of]) if depth < UNDOS_MAX_DEPTH else []
    footprint = await footprint_of(conn, undone[0], depth + 1) if undone else None
    return Footprint.unknown() if footprint is None else footprint.undone()


async def read_operations(conn: Connection, ids: list[UUID]) -> list[BatchOperation]:
    """Return operations without locking them."""
    rows = await run.rows(conn, "records/parts", {"ids": ids})
    return [operation_from_row(row) for row in rows]
