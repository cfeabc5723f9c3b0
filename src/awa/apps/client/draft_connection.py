"""Insert drafts on the connection that they name. See `core/tasks/draft_connections.py`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from awa import bridge
from awa.bridge.adapter import DriverAdapter
from awa.bridge.facade import Facade
from awa.bridge.recognise import find_adapter
from awa.core import context
from awa.core.engine.inserting.route import Route
from awa.core.errors import Conflict
from awa.core.logs import Log
from awa.core.options import check_options
from awa.core.tasks.named_connection import InsertRequest
from awa.jobs.client.transaction import Transaction

log = Log("awa.node")


@dataclass(slots=True)
class DraftConnection:
    """The implementation of `NamedConnection`, for Awa's transactions and all bridges."""

    given: Any
    kind: str
    transaction: object = None
    """The transaction in which the draft was made. The program may never commit a later one."""

    def for_new_draft(self) -> DraftConnection:
        """Return the connection of a draft that is made now."""
        return DraftConnection(self.given, self.kind, _transaction_of(self.given))

    def has_ended(self) -> bool:
        """Return whether the draft was made in a transaction that has ended."""
        return self.transaction is not None and self.transaction is not _transaction_of(self.given)

    def is_same(self, other: object) -> bool:
        """Return whether `other` is this connection, or a wrapper of it."""
        return other is self.given or _unwrapped(other) is _unwrapped(self.given)

    async def insert(self, request: InsertRequest) -> Any:
        """Return the result of the request, or None if this connection can't serve it."""
        if isinstance(self.given, Transaction):
            return await _insert_in(self.given, request)
        return await _insert_on(self.given, request, blocking=False)

    def insert_sync(self, request: InsertRequest) -> Any:
        """As `insert`, for blocking code."""
        if not _is_blocking_transaction(self.given):
            return bridge.at_once(_insert_on(self.given, request, blocking=True))
        if (transaction := self.given.aio)._connection is None:
            return None
        run = self.given._portal.run
        return context.call_from_here(lambda: run(_insert_in(transaction, request)))


async def _insert_in(transaction: Transaction, request: InsertRequest) -> Any:
    async with transaction._turn:
        return await _insert_on(transaction._connection, request, blocking=False)


async def _insert_on(connection: Any, request: InsertRequest, *, blocking: bool) -> Any:
    client = request.client
    if client._eager is not None or not await _can_serve(connection, blocking=blocking):
        return None
    options: Any = dict(request.options)
    if client._places_jobs:
        if options.pop("database", None) is not None:
            return None
        key = options.pop("key", None)
        try:
            connection = await client._checked(connection, key, blocking=blocking)
        except Conflict:  # it leads to another database, and the usual insert warns
            return None
    check_options(options)  # the bridges have parameters that aren't options
    if blocking:
        insert_sync: Any = (
            bridge.insert_job_sync if request.method == "insert" else bridge.insert_many_jobs_sync
        )
        return insert_sync(connection, request.given, tasks=client.tasks, **options)
    insert: Any = bridge.insert_job if request.method == "insert" else bridge.insert_many_jobs
    return await insert(connection, request.given, tasks=client.tasks, **options)


async def _can_serve(connection: Any, *, blocking: bool) -> bool:
    adapter = _adapter_of(connection)
    if adapter is None or adapter.blocking != blocking:
        return False
    try:
        return not _is_closed(adapter._connection) and await adapter.in_transaction()
    except Exception as problem:  # such as a session in `after_commit`, or without an engine
        _log_unusable(problem)
        return False


def _transaction_of(connection: object) -> object:
    """Return the transaction that has begun, or None.

    If the library has no object for it, the connection stands for all its transactions.
    """
    adapter = _adapter_of(connection)
    try:
        if adapter is None or _is_closed(adapter._connection) or not adapter.has_begun():
            return None
        return adapter.current_transaction() or adapter._connection
    except Exception as problem:  # such as an asyncpg connection that has returned to its pool
        _log_unusable(problem)
        return None


def _adapter_of(connection: object) -> DriverAdapter | None:
    try:
        return find_adapter(connection)
    except Exception as problem:  # a scoped session calls the application's code to find its scope
        _log_unusable(problem)
        return None


def _log_unusable(problem: Exception) -> None:
    """Log the cause. The warning follows if the draft is inserted without its connection."""
    log.debug("checking a draft's connection raised %s", type(problem).__name__)


def _is_closed(connection: Any) -> bool:
    if hasattr(connection, "is_closed"):
        return bool(connection.is_closed())
    return bool(getattr(connection, "closed", False))


def _is_blocking_transaction(connection: object) -> bool:
    return isinstance(getattr(connection, "aio", None), Transaction)


def _unwrapped(connection: Any) -> object:
    if isinstance(connection, Route):
        connection = connection.conn
    if _is_blocking_transaction(connection):
        connection = connection.aio
    if isinstance(connection, Transaction):
        return connection._connection or connection
    adapter = connection.adapter if isinstance(connection, Facade) else _adapter_of(connection)
    return connection if adapter is None else adapter._connection
