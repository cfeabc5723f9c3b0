"""Keep the statements of Awa's background loops out of the application's traces.

If OpenTelemetry instruments psycopg, each poll and heartbeat would start a trace. Loops of workers
and of maintenance have connections of their own, which covers new loops and none of the
application's code. A loop that shares the client's pool uses `suppressed`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import psycopg
from opentelemetry import context

from awa.core.job import CURRENT_JOB

# Instrumentations accept this name besides a private key.
_SUPPRESS_KEY: Final = "suppress_instrumentation"


def trace_only_jobs(conn: psycopg.AsyncConnection[Any]) -> None:
    """Create spans on this connection only for the statements that a handler's call sends."""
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
