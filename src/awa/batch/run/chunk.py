"""Change the jobs of an operation, one chunk per transaction.

A chunk locks the jobs of the next pending items. A new statement then checks the filter again,
changes the jobs, and records the result of each item and the totals. A failed chunk is rolled back,
so no item is counted twice. Items whose jobs are locked by others stay pending for the next pass,
which follows after a short wait.

Both statements and the commit are sent together, so jobs aren't locked during a round trip.
`chunk.sql` has their text.
"""

from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from psycopg import sql
from psycopg.types.json import Jsonb

from awa.batch.operation import BatchOperation, ItemState, operation_from_row
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import ParsedOperation
from awa.batch.run import erase_descendants
from awa.core.db import run
from awa.core.db.commits import commit_with
from awa.core.db.run import Connection, Statement
from awa.core.engine.maintaining.leases import Guard
from awa.core.query.sql import compile_filter
from awa.core.query.ties import for_chunk
from awa.core.states import JobState
from awa.core.support.waiting import Backoff

# How many recorded items a later pass may skip to find pending ones.
PASS_WALK_ROWS: Final = 20_000
PASS_WAIT_S: Final = 0.2
PASS_WAIT_MAX_S: Final = 5.0

# These never change, so the scan's check is enough.
CONSTANT_FIELDS: Final = (
    "created_at_gte",
    "created_at_lt",
    "workflow_id",
    "is_workflow",
    "operation_id",
)


class ItemTotal(NamedTuple):
    """The number of a chunk's items that have the same result."""

    state: ItemState
    reason: str
    items: int


@dataclass(frozen=True, slots=True)
class ChunkDone:
    """The result of a chunk."""

    operation: BatchOperation
    """The operation with its new counters and cursor."""
    taken: int
    """The items of the chunk, including those that stay pending because their jobs are locked."""
    totals: list[ItemTotal]
    locked_s: float
    """For how long the jobs were locked, by the server's clock."""
    awaited_s: float
    """The longest time that another session has waited for them."""


async def run_chunk(
    conn: Connection,
    operation: BatchOperation,
    parsed: ParsedOperation,
    *,
    rows: int,
    guard: Guard,
    commits: bool = False,
) -> ChunkDone:
    """Change the next `rows` items of a locked operation, and with `commits` also commit."""
    params = {"id": operation.id, "runner": guard.holder, "ended": parsed.spec.jobs.ended}
    statements = [_pick(operation, rows, params), change_statement(parsed, params)]
    send = commit_with if commits else run.together
    _, (row,) = await send(conn, statements)
    totals = [ItemTotal(ItemState(s["state"]), s["reason"], s["items"]) for s in row["sums"]]
    return ChunkDone(
        operation_from_row(row), row["taken"], totals, row["locked_s"], row["awaited_s"]
    )


async def first_pending(conn: Connection, operation: BatchOperation) -> int | None:
    """Return the job id of the first item of the next chunk."""
    params = {"id": operation.id, "after": operation.cursor.get("after", 0), "rows": 1}
    job_id: int | None = await run.value(conn, "run/next_jobs", params)
    return job_id


async def give_up_on(
    conn: Connection, operation: BatchOperation, job_id: int, error: str, *, guard: Guard
) -> BatchOperation:
    """Record the error of an item whose change always fails."""
    params = {
        "id": operation.id,
        "job_id": job_id,
        "reason": "failed",
        "error": error,
        "cursor": Jsonb({**operation.cursor, "after": job_id}),
        "runner": guard.holder,
    }
    row = await run.row(conn, "run/error_item", params)
    return operation if row is None else operation_from_row(row)


def _pick(operation: BatchOperation, rows: int, params: dict[str, Any]) -> Statement:
    passes = operation.cursor.get("pass", 1)
    return run.statement("run/pick"), params | {
        "cursor": Jsonb(operation.cursor),
        "rows": rows,
        "walk": rows if passes == 1 else max(rows, PASS_WALK_ROWS),
        "pause_s": Backoff(PASS_WAIT_S, PASS_WAIT_MAX_S).after(passes - 1),
    }


def change_statement(parsed: ParsedOperation, params: dict[str, Any]) -> Statement:
    """Return the statement `change` of `chunk.sql`, with the filter and the kind filled in."""
    changeable = parsed.filter.model_copy(update=dict.fromkeys(CONSTANT_FIELDS))
    predicate = compile_filter(changeable, recheck=True, ids=False, stored=True)
    if parsed.spec.erases_records:
        predicate = erase_descendants.or_descendant(predicate)
    change = Change(parsed.spec, parsed.filter)
    skip_reason = sql.SQL(for_chunk(change.looked_up_reason))
    other_skips = run.statement("run/other_skips").format(
        skip_reason=skip_reason, look_up_hint=sql.SQL(change.look_up_hint)
    )
    apply = run.statement(parsed.spec.statement).format(  # most kinds use neither
        filter=predicate.sql, lane_rows=run.statement("run/lane_rows")
    )
    statement = run.statement("run/change").format(
        filter=predicate.sql,
        skip_reason=skip_reason,
        other_skips=other_skips if parsed.spec.jobs.has_history else sql.SQL(""),
        apply=apply,
    )
    takes_running = JobState.RUNNING in parsed.spec.states
    params = {"spread_s": None, "takes_running": takes_running, **params}
    return statement, params | parsed.spec.params() | predicate.params
