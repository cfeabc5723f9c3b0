"""Django connections, with the transactions of `atomic`.

Statements go through Django's cursor, so that its wrappers and logs include them.
"""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.pq import TransactionStatus
from psycopg.types.datetime import TimestamptzLoader
from psycopg.types.json import JsonbLoader, JsonLoader

from awa.bridge.adapter import DriverAdapter, Params, Result, Statement, as_psycopg, fetched
from awa.bridge.statements import named
from awa.core.db import assumed_role
from awa.core.errors import invalid_field


class Django(DriverAdapter):
    """A Django connection to PostgreSQL."""

    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        from django.db import Error

        text, values = named(statement, params)
        with as_psycopg(Error), self._connection.cursor() as cursor:
            _read_plainly(cursor.cursor)
            cursor.execute(text, values)
            return fetched(cursor)

    async def in_transaction(self) -> bool:
        return bool(self._connection.in_atomic_block or not self._connection.get_autocommit())

    def has_begun(self) -> bool:
        if self._connection.in_atomic_block:
            return True
        driver = self._connection.connection
        return driver is not None and driver.info.transaction_status != TransactionStatus.IDLE

    def current_transaction(self) -> object:
        # Without autocommit, even the outermost block is only a savepoint.
        blocks = getattr(self._connection, "atomic_blocks", None)
        return blocks[0] if blocks and self._connection.commit_on_exit else None

    @asynccontextmanager
    async def atomic(self) -> AsyncIterator[None]:
        from django.db import Error, connections, transaction

        alias = self._connection.alias
        if alias in connections and connections[alias] is self._connection:
            with as_psycopg(Error), transaction.atomic(alias):
                yield
        else:  # a copy, which `transaction.atomic` can't name
            async with super().atomic():
                yield


def find(candidate: Any) -> DriverAdapter | None:
    """Return the adapter for a Django connection, or None."""
    proxies: Any = sys.modules.get("django.utils.connection")
    if proxies is None:
        return None
    if isinstance(candidate, proxies.ConnectionProxy):
        # The proxy returns the methods of the connection that it stands for.
        candidate = getattr(getattr(candidate, "get_autocommit", None), "__self__", None)
    # Checked afterwards, because using the proxy loads Django's backend.
    base: Any = sys.modules.get("django.db.backends.base.base")
    if base is None or not isinstance(candidate, base.BaseDatabaseWrapper):
        return None
    if candidate.vendor != "postgresql":
        raise invalid_field(
            "connection",
            f"Django's connection {candidate.alias!r} uses {candidate.vendor}",
            hint='pass a PostgreSQL connection: django.db.connections["…"]',
        )
    return Django(candidate)


def conninfo_of(connection: Any) -> str:
    """Return a connection string with the settings of a Django connection to PostgreSQL."""
    keywords = {option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()}
    params = {
        name: value
        for name, value in connection.get_connection_params().items()
        if name in keywords and value not in (None, "")
    }
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        params["options"] = assumed_role.added(params.get("options", ""), role)
    return make_conninfo(**params)


def _read_plainly(cursor: Any) -> None:
    """Undo Django's settings for times without a time zone and for JSON."""
    cursor.adapters.register_loader("timestamptz", TimestamptzLoader)
    cursor.adapters.register_loader("json", JsonLoader)
    cursor.adapters.register_loader("jsonb", JsonbLoader)
