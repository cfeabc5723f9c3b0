"""Change the jobs of an operation, one chunk per transaction.

A chunk locks the jobs of the next pending items. A new statement then checks the filter again,
changes the jobs, and records the result of each item and the totals. A failed chunk is rolled back,
so no item is counted twice. Items whose jobs are locked by others stay pending for the next pass,
which follows after a short wait.

Both statements and the commit are sent together, so jobs aren't locked during a round trip.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from psycopg import sql
from psycopg.types.json import Jsonb

from awa.batch.consequences.change import Change
from awa.batch.operation import BatchOperation, ItemState, operation_from_row
from awa.batch.selecting.plan import ParsedOperation
from awa.core.db import run
from awa.core.db.run import Connection, Statement
from awa.core.engine.leases import Guard
from awa.core.query.filter import JobFilter
from awa.core.query.sql import compile_filter

# How many recorded items a later pass may skip to find pending ones.
PASS_WALK_ROWS: Final = 20_000
PASS_WAIT_S: Final = 0.2
PASS_WAIT_MAX_S: Final = 5.0

# These never change, so the scan's check is enough.
CONSTANT_FIELDS: Final = ("created_at_gte", "created_at_lt", "workflow_id", "is_workflow")
# These are only checked again if an operation has renamed jobs.
KIND_FIELDS: Final = ("kind", "kinds", "kind_prefix")
ROWS: Final = ("running/recheck_rows", "running/recheck_ended_rows")
PLACES: Final = ("running/recheck_places", "running/recheck_ended_places")
# Faster statements for chunks whose jobs all get the same result.
ALIKE: Final = {"kinds/relocate": "kinds/relocate_alike"}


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
    then: Sequence[Statement] = (),
) -> ChunkDone:
    """Change the next `rows` items of a locked operation, and run the statements `then`."""
    params = {"id": operation.id, "runner": guard.holder, "ended": parsed.spec.jobs.ended}
    statements = [_pick(operation, rows, params), _change(parsed, params), *then]
    _, (row,), *_ = await run.together(conn, statements)
    totals = [ItemTotal(ItemState(s["state"]), s["reason"], s["items"]) for s in row["sums"]]
    return ChunkDone(
        operation_from_row(row), row["taken"], totals, row["locked_s"], row["awaited_s"]
    )


async def first_pending(conn: Connection, operation: BatchOperation) -> int | None:
    """Return the job id of the first item of the next chunk."""
    params = {"id": operation.id, "after": operation.cursor.get("after", 0)}
    job_id: int | None = await run.value(conn, "running/first_pending", params)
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
    row = await run.row(conn, "running/error_item", params)
    return operation if row is None else operation_from_row(row)


def _pick(operation: BatchOperation, rows: int, params: dict[str, Any]) -> Statement:
    passes = operation.cursor.get("pass", 1)
    return run.statement("running/pick"), params | {
        "cursor": Jsonb(operation.cursor),
        "rows": rows,
        "walk": rows if passes == 1 else max(rows, PASS_WALK_ROWS),
        "pause_s": min(PASS_WAIT_S * 2 ** min(passes - 1, 10), PASS_WAIT_MAX_S),
    }


def _change(parsed: ParsedOperation, params: dict[str, Any]) -> Statement:
    changeable = parsed.filter.model_copy(update=dict.fromkeys(CONSTANT_FIELDS + KIND_FIELDS))
    predicate = compile_filter(changeable, recheck=True, ids=False, stored=True)
    change = Change(parsed.spec, parsed.filter)
    needs_rows = change.skips_jobs or not predicate.asks_for_places_only
    renamed, renamed_params = _renamed(parsed)
    statement = run.statement("running/change").format(
        renamed=renamed,
        filter=predicate.sql,
        skip_reason=sql.SQL(change.skip_reason),
        rows=_locked(parsed, ROWS if needs_rows else PLACES),
        alike=run.statement(ALIKE.get(parsed.spec.statement, "running/none_alike")),
        apply=run.statement(parsed.spec.statement).format(
            filter=predicate.sql,
            still_ended=run.statement("kinds/still_ended"),
            lane_rows=run.statement("running/lane_rows"),
        ),
    )
    params = {"spread_s": None, **params, **renamed_params}
    return statement, params | parsed.spec.params() | predicate.params


def _renamed(parsed: ParsedOperation) -> tuple[sql.Composable, dict[str, Any]]:
    """Return the part of the statement that finds jobs which have lost the filter's kind."""
    given = {name: value for name, value in parsed.filter.given().items() if name in KIND_FIELDS}
    if not given:
        return sql.SQL(""), {}
    predicate = compile_filter(JobFilter.parse(given))
    statement = run.statement("running/recheck_renamed")
    return statement.format(rows=_locked(parsed, ROWS), filter=predicate.sql), predicate.params


def _locked(parsed: ParsedOperation, statements: tuple[str, str]) -> sql.Composable:
    """Return the locked jobs of a chunk, from the statements for waiting and for ended jobs."""
    names = statements if parsed.spec.jobs.ended else statements[:1]
    return sql.SQL(" UNION ALL ").join(run.statement(name) for name in names)
