"""Count the already cancelled jobs about which a cancellation or its undo decides."""

from functools import partial
from typing import Any

from psycopg.types.json import Jsonb

from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.undo import Undo
from awa.batch.request.time_limits import rows_if_quick
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter
from awa.core.query.sql import compile_filter


async def count(conn: Connection, spec: Kind, job_filter: JobFilter) -> int | None:
    """Return the `reselected` of the operation, or None if counting them takes too long."""
    params: dict[str, Any]
    if isinstance(spec, Cancel):
        name, params = "counting/to_reselect", {"search": Jsonb(job_filter.to_json())}
    elif isinstance(spec, Undo) and spec.op_kind == Cancel.name:
        name = "counting/to_switch"
        params = spec.params() | {"has_search": bool(job_filter.given())}
    else:
        return 0
    predicate = compile_filter(job_filter, whole_rows=True)
    statement = run.statement(name).format(filter=predicate.sql)
    read = partial(run.rows_of, conn, statement, {**params, **predicate.params})
    rows = await rows_if_quick(conn, read)
    return None if rows is None else int(rows[0]["jobs"])
