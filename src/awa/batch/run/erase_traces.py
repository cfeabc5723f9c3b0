"""The steps of an erasure's scan that remove data which no listed job leads to.

A job that was deleted or edited earlier no longer matches the filter. Its data may still be in the
filters of operations and rules (the phase `mentions`), in the old arguments that an edit keeps
(`edits`), and in the ring.
"""

from typing import Any, Final
from uuid import UUID

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.field import Trait
from awa.core.query.fields import fields_with
from awa.core.query.filter import JobFilter
from awa.core.query.sql import compile_filter

ARGS_FIELDS: Final = fields_with(Trait.ARGS)

Cursor = dict[str, Any]


def conditions(job_filter: JobFilter) -> set[str]:
    """Return the fields that say whose jobs are erased. The console always adds `created_at_lt`."""
    return job_filter.given().keys() - {"large_args", "created_at_lt"}


async def erase_edits(
    conn: Connection, operation_id: UUID, job_filter: JobFilter, cursor: Cursor, rows: int
) -> Cursor | None:
    """Examine up to `rows` items of edits, and return the next cursor.

    Only the arguments are stored. If the filter has other conditions, a job that still exists
    doesn't meet them or has other arguments now, and keeps its undo.
    """
    fields = conditions(job_filter)
    if not fields & ARGS_FIELDS:
        return None
    others = job_filter.given().keys() - ARGS_FIELDS - {"large_args"}
    predicate = compile_filter(job_filter.model_copy(update=dict.fromkeys(others)))
    statement = run.statement("kinds/erase_edits").format(filter=predicate.sql)
    params = {
        "id": operation_id,
        "edit": cursor.get("edit", str(UUID(int=0))),
        "after": cursor.get("after", 0),
        "rows": rows,
        "only_gone": not fields <= ARGS_FIELDS,
    }
    last = await run.rows_of(conn, statement, params | predicate.params)
    return cursor | {"edit": last[0]["edit"], "after": last[0]["after"]} if last else None


async def erase_copies(conn: Connection, operation_id: UUID, ids: list[int]) -> None:
    """Overwrite the older copies of these jobs, and remove the traces of deleted ones."""
    if ids:
        await run.row(conn, "awa.erase_leftovers", {"operation": operation_id, "ids": ids})
