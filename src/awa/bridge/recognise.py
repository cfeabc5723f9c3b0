"""Detect which library a connection belongs to, without importing any library."""

from typing import Any, Final, cast

from awa.bridge import alchemy, django, drivers
from awa.bridge.adapter import DriverAdapter
from awa.bridge.facade import Facade
from awa.core.db.run import Connection
from awa.core.errors import invalid_field

ASYNC: Final = (
    "psycopg.AsyncConnection, asyncpg.Connection, SQLAlchemy's AsyncSession or AsyncConnection"
)
BLOCKING: Final = (
    "psycopg.Connection, psycopg2's connection, SQLAlchemy's Session or Connection, "
    "django.db.connection"
)


def bridged(connection: Any, *, blocking: bool) -> Connection:
    """Return a stand-in for psycopg's async connection. See `adapter_for`."""
    return cast("Connection", Facade(adapter_for(connection, blocking=blocking)))


def find_adapter(connection: Any) -> DriverAdapter | None:
    """Return the adapter for a connection, or None if no bridge supports it."""
    return drivers.find(connection) or alchemy.find(connection) or django.find(connection)


def adapter_for(connection: Any, *, blocking: bool) -> DriverAdapter:
    """Return the adapter for a connection.

    Raises ValidationError that lists the supported types.
    """
    adapter = find_adapter(connection)
    if adapter is not None and adapter.blocking == blocking:
        return adapter
    name = f"{type(connection).__module__}.{type(connection).__qualname__}"
    if adapter is None:
        raise invalid_field(
            "connection",
            f"expected one of {BLOCKING if blocking else ASYNC}; got {name}",
            hint="engines and pools have no transaction; pass one of their connections",
        )
    if adapter.blocking:
        kind = "a blocking"
        hint = "use enqueue_sync, insert_job_sync, insert_many_jobs_sync or awa.Client instead"
    else:
        kind = "an async"
        hint = "use enqueue, insert_job, insert_many_jobs or awa.AsyncClient instead"
    raise invalid_field("connection", f"{name} is {kind} connection", hint=hint)
