"""Close SQLAlchemy's server-side cursors when their connection returns to its pool.

A job that fails while it reads `query.yield_per()` leaves such a cursor in a generator. psycopg
sends `CLOSE` when that generator is freed, which aborts the transaction of the job that has the
connection by then. psycopg2 knows that the cursor's transaction is over, and sends nothing.
"""

from functools import cache
from typing import Any, Final

from awa.core.logs import Log

ENGINE_MODULE: Final = "sqlalchemy.engine"
_CURSORS_KEY: Final = "awa_server_cursors"

log = Log("awa.worker")


@cache
def watch_engines() -> None:
    """Listen to all engines of this process. Call it once the application has imported them."""
    from sqlalchemy import engine, event, pool

    event.listen(engine.Engine, "after_cursor_execute", _record_cursor, named=True)
    event.listen(pool.Pool, "checkin", _close_cursors)


def _record_cursor(conn: Any, cursor: Any, context: Any, **_: object) -> None:
    is_streamed = context is not None and context.execution_options.get("stream_results")
    if is_streamed and conn.dialect.driver == "psycopg":
        earlier = conn.info.get(_CURSORS_KEY, ())
        still_open = [other for other in earlier if not getattr(other, "closed", False)]
        conn.info[_CURSORS_KEY] = [*still_open, cursor]


def _close_cursors(driver_connection: Any, entry: Any) -> None:
    cursors = entry.info.pop(_CURSORS_KEY, ())
    if driver_connection is None:  # the pool has discarded it
        return
    try:
        for cursor in cursors:
            cursor.close()
    except Exception as problem:
        log.warning("a cursor could not be closed, so its connection is replaced: %s", problem)
        entry.invalidate(problem)
