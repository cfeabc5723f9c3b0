"""Insert drafts on the connection that they name. See `core/tasks/draft_connections.py`."""

from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

from awa import bridge
from awa.bridge.adapter import DriverAdapter
from awa.bridge.facade import Facade
from awa.bridge.recognise import find_adapter
from awa.core import context
from awa.core.engine.inserting.route import Route
from awa.core.errors import invalid_field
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
        transaction = self.given.aio
        run = self.given._portal.run
        return context.call_from_here(lambda: run(_insert_in(transaction, request)))


async def _insert_in(transaction: Transaction, request: InsertRequest) -> Any:
    async with transaction._turn:
        return await _insert_on(transaction.connection, request, blocking=False)


async def _insert_on(connection: Any, request: InsertRequest, *, blocking: bool) -> Any:
    adapter = _adapter_of(connection)
    if request.client._eager is not None or adapter is None or adapter.blocking != blocking:
        return None
    is_atomic = request.method == "insert" or await adapter.in_transaction()
    async with nullcontext() if is_atomic else Facade(adapter).transaction():
        return await _insert_through_bridge(connection, request, blocking=blocking)


async def _insert_through_bridge(connection: Any, request: InsertRequest, *, blocking: bool) -> Any:
    client = request.client
    options: Any = dict(request.options)
    if client._places_jobs:
        if options.pop("database", None) is not None:
            raise invalid_field("database", "can't be combined with the connection of a draft")
        key = options.pop("key", None)
        connection = await client._checked(connection, key, blocking=blocking)
    check_options(options)  # the bridges have parameters that aren't options
    if blocking:
        insert_sync: Any = (
            bridge.insert_job_sync if request.method == "insert" else bridge.insert_many_jobs_sync
        )
        return insert_sync(connection, request.given, tasks=client.tasks, **options)
    insert: Any = bridge.insert_job if request.method == "insert" else bridge.insert_many_jobs
    return await insert(connection, request.given, tasks=client.tasks, **options)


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
    """Log the cause. The call that takes the draft is refused if it can't use the connection."""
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
