"""The blocking client and its transaction, derived from the async ones when this module is
imported.

Type checkers and editors read `blocking.pyi` instead of this file. Run `python -m
awa.apps.client.generate` to update it after changing a public signature or docstring.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextlib import closing, contextmanager
from functools import wraps
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self

from awa.apps.client.client import TAKE_SCOPE, AsyncClient, call_on_blocking
from awa.apps.client.workflows import signal_sync
from awa.batch.rows import BulkPreview, Operation
from awa.core import context, lazy
from awa.core.tasks import draft_connections
from awa.core.tasks.named_connection import InsertRequest
from awa.jobs.client.transaction import Transaction as AsyncTransaction
from awa.toolkit.portal import Portal

if TYPE_CHECKING:
    from awa.batch.client.bulk import methods as bulk_methods
else:
    bulk_methods = lazy.module("awa.batch.client.bulk.methods")

_TAKE_CONNECTIONS: Final = ("cancel", "cancel_by_unique_key", "set_cron_job", "remove_cron_job")


def public_methods(kind: type[Any]) -> dict[str, Callable[..., Any]]:
    """Return the methods of an async class that its blocking version has too."""
    methods = inspect.getmembers(kind, inspect.isfunction)
    # `connection` lends a connection that only works on the async client's event loop.
    return {n: m for n, m in methods if not n.startswith("_") and n != "connection"}


def _blocking(async_class: type[Any]) -> Callable[[type[Any]], type[Any]]:
    """Add a blocking version of each public method of `async_class` to the decorated class.

    Instances hold the async object as `aio` and the portal that runs its coroutines as `_portal`.
    """

    def add_methods(kind: type[Any]) -> type[Any]:
        for name, method in public_methods(async_class).items():
            if name not in vars(kind):
                setattr(kind, name, _blocking_method(name, method))
        return kind

    return add_methods


def _blocking_method(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(method)
    def call(self: Any, *args: Any, **kwargs: Any) -> Any:
        if not inspect.iscoroutinefunction(method):
            return getattr(self.aio, name)(*args, **kwargs)
        if name in _TAKE_CONNECTIONS and kwargs.get("connection") is not None:
            if not isinstance(kwargs["connection"], Transaction):
                return call_on_blocking(getattr(self.aio, name), *args, **kwargs)
            kwargs["connection"] = kwargs["connection"].aio
        if name in ("insert", "insert_many") and (
            request := InsertRequest.of(self.aio, name, args, kwargs)
        ):
            return _insert(self._portal, request)
        if name in TAKE_SCOPE and context.declared_scope():
            return context.call_from_here(
                lambda: self._portal.run(getattr(self.aio, name)(*args, **kwargs))
            )
        return self._portal.run(getattr(self.aio, name)(*args, **kwargs))

    # Some frameworks unwrap a function to find out whether they have to await its result.
    del call.__wrapped__
    call.__signature__ = inspect.signature(method)
    return call


def _insert(portal: Portal, request: InsertRequest) -> Any:
    """Insert in the portal's thread, unless the drafts name a connection of this thread."""

    def in_portal() -> Any:
        insert = getattr(request.client, request.method)
        return context.call_from_here(lambda: portal.run(insert(request.given, **request.options)))

    if isinstance(request.client, AsyncTransaction):
        return in_portal()
    return draft_connections.insert_sync(request, in_portal)


@_blocking(AsyncTransaction)
class Transaction:
    """The transaction of a `with client.transaction()` block."""

    def __init__(self, portal: Portal, transaction: AsyncTransaction) -> None:
        self._portal = portal
        self.aio = transaction


@_blocking(AsyncClient)
class Client:
    """The client for synchronous code, with the methods of `AsyncClient` but without `await`.

    It connects at the first call. Close it with `close`, or use it in a `with` block. Enqueue its
    tasks with `enqueue_sync`. The attribute `aio` is the underlying `AsyncClient`.

    The methods share their documentation with `AsyncClient`, so leave out `await` when you follow
    their examples.
    """

    @wraps(AsyncClient.__init__)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.aio = AsyncClient(*args, **kwargs)
        self.aio._connector.is_blocking = True

    @property
    def _portal(self) -> Portal:
        return self.aio._connector.portal()

    @property
    def bulk(self) -> bulk_methods.Bulk[Operation, BulkPreview]:
        return bulk_methods.Bulk(self.aio, run=self._run)

    bulk.__doc__ = AsyncClient.bulk.__doc__

    def _run(self, call: Coroutine[Any, Any, Any]) -> Any:
        return self._portal.run(call)  # looked up for each call, because a fork gets a new portal

    @contextmanager
    def transaction(self) -> Iterator[Transaction]:
        """Open a transaction in which your own SQL and new jobs commit together.

        It commits when the `with` block ends, and rolls back if the block raises an exception.

        Yields:
            A transaction with the methods of `awa.Transaction`, without `await`.

        Example:
            >>> with awa.Client() as client, client.transaction() as tx:
            ...     job = tx.insert({"order": 7}, kind="ship_order")
        """
        with self._portal.entered(self.aio.transaction()) as entered:
            yield Transaction(self._portal, entered)

    def signal(self, *args: Any, connection: object = None, **options: Any) -> int:
        if isinstance(connection, Transaction):
            connection = connection.aio
        elif connection is not None:
            return signal_sync(connection, *args, **options)
        return self._portal.run(self.aio.signal(*args, connection=connection, **options))

    signal.__doc__ = AsyncClient.signal.__doc__
    signal.__signature__ = inspect.signature(AsyncClient.signal)

    def close(self) -> None:
        """Stop the worker if it runs, then close the pool and the thread."""
        if self.aio._must_stay_open():
            return
        with closing(self._portal) as portal:
            portal.run(self.aio.close())

    def __enter__(self) -> Self:
        self.aio._reopen()
        self.open()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
