"""Keep the statements of Awa's background loops out of the application's traces.

If a tracer instruments psycopg, each poll and heartbeat would start a trace. Loops of workers and
of maintenance have connections of their own, which covers new loops and none of the application's
code. A loop that shares the client's pool borrows its connection inside `suppressed`.

OpenTelemetry replaces a connection's class of cursors. Other tracers, such as Datadog's, wrap the
connection, and keep the original in `__wrapped__`.
"""

import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, cast
from weakref import WeakSet

import psycopg
from opentelemetry import context

from awa.core.job import CURRENT_JOB

# Instrumentations accept this name besides a private key.
_SUPPRESS_KEY: Final = "suppress_instrumentation"

_background: Final[WeakSet[psycopg.AsyncConnection[Any]]] = WeakSet()


def untraced(conn: psycopg.AsyncConnection[Any]) -> psycopg.AsyncConnection[Any]:
    """Return a connection without the wrappers of tracers."""
    return cast("psycopg.AsyncConnection[Any]", inspect.unwrap(cast("Any", conn)))


def traced_if_wanted(conn: psycopg.AsyncConnection[Any]) -> psycopg.AsyncConnection[Any]:
    """Return a connection as the current code should use it: for background work, unwrapped."""
    if hasattr(conn, "__wrapped__") and (
        context.get_value(_SUPPRESS_KEY) or (conn in _background and CURRENT_JOB.get(None) is None)
    ):
        return untraced(conn)
    return conn


def trace_only_jobs(conn: psycopg.AsyncConnection[Any]) -> None:
    """Create spans on this connection only for the statements that a handler's call sends."""
    _background.add(conn)
    traced: Any = conn.cursor_factory
    classes = getattr(traced, "__mro__", [traced])
    plain = next(cls for cls in classes if not cls.__module__.startswith("opentelemetry."))
    if plain is traced:
        return

    def execute(cursor: Any, *args: Any, **options: Any) -> Any:
        cls = plain if CURRENT_JOB.get(None) is None else traced
        return cls.execute(cursor, *args, **options)

    conn.cursor_factory = type("BackgroundCursor", (traced,), {"execute": execute})


@contextmanager
def suppressed() -> Iterator[None]:
    """Create no spans in this block and its tasks. It must not call the application's code."""
    token = context.attach(context.set_value(_SUPPRESS_KEY, True))
    try:
        yield
    finally:
        context.detach(token)
