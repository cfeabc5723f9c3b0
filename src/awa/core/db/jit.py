"""Keep the server from compiling plans (JIT) in sessions whose settings Awa may not change.

Compiling one of Awa's plans takes many times as long as running it. A direct connection turns JIT
off for its session, and each function for its own call (harden.sql). Behind a pooler and in an
application's pool, a statement is sent between two others, which turn JIT off and restore it.

The three statements and their Sync leave in one write, so they take one round trip, and hold locks
no longer than the statement alone. psycopg's public pipeline returns to the event loop before it
sends the Sync (see `run.together`), so this module uses its internals. If they have changed,
statements are sent alone.
"""

import re
from collections.abc import Callable, Generator, Iterable
from contextlib import suppress
from typing import Any, Final
from weakref import WeakSet

import psycopg
from psycopg import generators
from psycopg.errors import error_from_result
from psycopg.pq import ExecStatus, Format, TransactionStatus
from psycopg.pq.abc import PGconn, PGresult

from awa.core.db import catalog, prepared

# These run for every job, and their plans are too cheap to be compiled. They are sent alone.
FOR_EVERY_JOB: Final = frozenset(
    {
        *prepared.FREQUENT,
        "engine/enqueue",
        "engine/store_results",
        "working/finish_unless_steps_lost",
        "celery/publish",
        "fleet/citus_enqueue",
    }
)
# Other statements have no plan, and some can't be in a pipeline. A plain call has no name.
_PLANNED: Final = re.compile(r"/\* awa:(\S+) \*/ (SELECT|WITH|INSERT|UPDATE|DELETE)\b")

IS_SUPPORTED: Final = (
    hasattr(psycopg.AsyncCursor, "_maybe_prepare_gen")
    and hasattr(psycopg.AsyncPipeline, "_process_results")
    and hasattr(generators, "send")
    and hasattr(generators, "fetch_many")
    and psycopg.AsyncPipeline.is_supported()
)
# In a pipeline, these versions count a statement as prepared even if preparing it has failed.
_DRIVER_VERSION: Final = tuple(map(int, re.findall(r"\d+", psycopg.__version__)))
_KEEPS_FAILED_PREPARATIONS: Final = _DRIVER_VERSION < (3, 3, 11)

# The connections whose session may have JIT on.
connections: Final[WeakSet[psycopg.AsyncConnection[Any]]] = WeakSet()


def applies(conn: psycopg.AsyncConnection[Any], statement: object) -> bool:
    """Return whether this statement needs `cursor`. Every composed statement does."""
    if conn not in connections or not (IS_SUPPORTED and isinstance(conn.cursor_factory, type)):
        return False
    if not isinstance(statement, str):
        return True
    planned = _PLANNED.match(statement)
    return planned is not None and planned[1] not in FOR_EVERY_JOB


def cursor(
    conn: psycopg.AsyncConnection[Any], *, binary: bool, row_factory: Any
) -> psycopg.AsyncCursor[Any]:
    """Return a cursor whose statements aren't compiled."""
    # The connection's own class of cursors may trace the statements.
    kind = vars(conn).get("_awa_cursor_class")
    if kind is None or not issubclass(kind, conn.cursor_factory):
        kind = type("Cursor", (_WithoutJit, conn.cursor_factory), {})
        vars(conn)["_awa_cursor_class"] = kind
    created: psycopg.AsyncCursor[Any] = kind(conn, row_factory=row_factory)
    created.format = Format.BINARY if binary else Format.TEXT
    return created


class _WithoutJit:
    """Replaces the step of `execute` that sends a statement, while it has the connection's lock."""

    connection: psycopg.AsyncConnection[Any]

    def _maybe_prepare_gen(self, query: Any, **options: Any) -> Generator[Any, Any]:
        conn = self.connection
        steps = super()._maybe_prepare_gen(query, **options)  # type: ignore[misc]
        if conn._pipeline is not None:  # the application's
            yield from steps
            return
        pipeline = conn._pipeline = psycopg.AsyncPipeline(conn)
        try:
            yield from steps  # only fills the pipeline's queues
        finally:
            conn._pipeline = None
        results = yield from _exchange(conn.pgconn, pipeline.command_queue)
        for queued, result in zip(pipeline.result_queue, results[1:], strict=False):
            with suppress(psycopg.Error):  # the first error of all is raised below
                pipeline._process_results(queued, [result])
        for result in results:
            if result.status == ExecStatus.FATAL_ERROR:
                if _KEEPS_FAILED_PREPARATIONS and len(pipeline.command_queue) > 1:
                    conn._prepared._names.pop(conn._prepared.key(query), None)
                raise error_from_result(result, encoding=conn.info.encoding)


def _exchange(
    pgconn: PGconn, commands: Iterable[Callable[[], None]]
) -> Generator[Any, Any, list[PGresult]]:
    """Send the commands with JIT off. Returns a result for each one, after that of the setting."""
    is_in_transaction = pgconn.transaction_status != TransactionStatus.IDLE
    pgconn.enter_pipeline_mode()
    pgconn.send_query_params(catalog.text("db/suspend_jit").encode(), None)
    for send in commands:
        send()
    if is_in_transaction:  # it may be the application's
        pgconn.send_query_params(catalog.text("db/restore_jit").encode(), None)
    pgconn.pipeline_sync()
    yield from generators.send(pgconn)
    results: list[PGresult] = []
    try:
        while not results or results[-1].status != ExecStatus.PIPELINE_SYNC:
            received = yield from generators.fetch_many(pgconn)
            if not received:
                raise psycopg.OperationalError("the connection is lost")
            results += received
    except psycopg.OperationalError:
        # The server or the pooler may have sent its reason before it closed the connection.
        if all(result.status != ExecStatus.FATAL_ERROR for result in results):
            raise
    else:
        pgconn.exit_pipeline_mode()
    return results
