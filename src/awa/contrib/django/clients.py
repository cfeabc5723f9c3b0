"""Clients for Django's databases."""

import inspect
import re
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import AbstractAsyncContextManager, nullcontext
from contextvars import ContextVar
from functools import partial, wraps
from types import SimpleNamespace
from typing import Any, Concatenate, Final, cast

from asgiref.sync import sync_to_async
from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from psycopg.pq import TransactionStatus as Status

from awa.apps.client.client import TAKE_SCOPE, AsyncClient, Node, call_on_blocking
from awa.apps.client.discovery import import_related
from awa.apps.worker.support.options import queue_options, total_slots
from awa.bridge import at_once
from awa.bridge.django import Django
from awa.bridge.facade import Facade
from awa.contrib.django.connections import warn_about_small_pools
from awa.contrib.django.databases import (
    backends,
    connection_string,
    main_database,
    postgresql,
)
from awa.contrib.django.handlers import DjangoTasks
from awa.contrib.django.registry import clients
from awa.contrib.django.threads import has_orm_thread
from awa.core.context import CURRENT_REPLAY, call_from_here, declared_scope
from awa.core.db.run import Connection
from awa.core.job import Job
from awa.core.tasks.draft_connections import using_draft_connection
from awa.jobs.client.transaction import Transaction
from awa.toolkit.connector import Connector, Scope

__all__ = ["DjangoClient", "backends", "connection_string", "main_database", "make_client"]


_ID: Final = re.compile(r"[0-9]{1,19}")

_in_call: Final[ContextVar[Connector | None]] = ContextVar("awa_django_call", default=None)


class _Connection(Facade):
    """Django's connection of this thread, in place of one of the pool."""

    autocommit = False  # Django decides when to commit

    def __init__(self, alias: str) -> None:
        super().__init__(Django(connections[alias]))
        self._alias = alias

    @property
    def pgconn(self) -> SimpleNamespace:
        """The state that `run.in_transaction` reads. The driver only begins at a statement."""
        is_idle = transaction.get_autocommit(self._alias)
        return SimpleNamespace(transaction_status=Status.IDLE if is_idle else Status.INTRANS)


class _Connector(Connector):
    """Runs calls about single jobs like queries of the ORM. A pool serves the worker."""

    def __init__(self, alias: str) -> None:
        # Passwords may rotate, and Django selects the test database after `AppConfig.ready()`.
        super().__init__(partial(connection_string, alias))
        self.alias = alias

    def connection(self) -> AbstractAsyncContextManager[Connection]:
        if _in_call.get() is self:
            return nullcontext(cast("Connection", _Connection(self.alias)))
        return super().connection()

    def call[T](self, work: Coroutine[Any, Any, T], scope: Scope) -> Awaitable[T]:
        return sync_to_async(self.call_sync)(work, scope)

    def call_sync[T](self, work: Coroutine[Any, Any, T], scope: Scope) -> T:
        token = _in_call.set(self)
        try:
            return at_once(work if scope == "plain" else self._in_transaction(work, scope))
        finally:
            _in_call.reset(token)
            work.close()

    async def _in_transaction[T](self, work: Awaitable[T], scope: Scope) -> T:
        async with _Connection(self.alias).transaction():
            result = await work
            if scope == "read":  # its settings would last until the application commits
                transaction.set_rollback(True, self.alias)
        return result


def _taking_text_ids[F: Callable[..., Any]](method: F) -> F:
    """Let a method whose first parameter is a job take the id of a TaskResult, which is text."""
    name = list(inspect.signature(method).parameters)[1]
    if name not in ("job", "job_id"):
        return method

    @wraps(method)
    async def call(client: AsyncClient, /, *args: Any, **kwargs: Any) -> Any:
        if name in kwargs:
            kwargs[name] = _as_id(kwargs[name])
        return await method(client, *map(_as_id, args[:1]), *args[1:], **kwargs)

    return cast("F", call)


def _as_id(job: object) -> object:
    return int(job) if isinstance(job, str) and _ID.fullmatch(job) else job


def _for_views[**P, T](
    method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]], scope: Scope = "plain"
) -> tuple[
    Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
    Callable[Concatenate[AsyncClient, P], T],
]:
    """Return an async and a blocking version of a method that use Django's connection."""

    method = _taking_text_ids(method)

    @wraps(method)
    async def call(client: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        work = method(client, *args, **kwargs)
        if _in_call.get() is client._connector:  # from a function task, which has switched already
            return await work
        # Outside of requests, tests and jobs, nothing would close or repair Django's connection.
        if has_orm_thread() and kwargs.get("connection") is None:
            return await client._connector.call(work, scope)
        return await work

    def call_sync(client: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        connection: Any = kwargs.get("connection")
        if isinstance(getattr(connection, "aio", None), Transaction):  # from a blocking client
            kwargs["connection"] = connection.aio

            def run() -> T:
                return cast("T", connection._portal.run(method(client, *args, **kwargs)))

            keeps_scope = method.__name__ in TAKE_SCOPE and declared_scope()
            return call_from_here(run) if keeps_scope else run()
        if connection is not None and method.__name__ != "signal":
            return call_on_blocking(method, client, *args, **kwargs)
        return client._connector.call_sync(method(client, *args, **kwargs), scope)

    about = f"The synchronous version of `{method.__name__}`: call it without `await`."
    call_sync.__doc__ = f"{about}\n\n{inspect.getdoc(method)}"
    vars(call_sync)["__signature__"] = inspect.signature(method)
    return call, call_sync


class DjangoClient(AsyncClient):
    """A client whose methods for single jobs and for schedules use Django's open transaction.

    Don't construct it yourself: import `client` from `awa.contrib.django.worker`. It has all
    methods of `awa.AsyncClient`. `insert` and `insert_many` join the transaction as its tasks do.
    The other methods that join it also have synchronous versions for views, such as `get_job_sync`
    and `cancel_sync`.
    """

    insert = using_draft_connection(_for_views(AsyncClient.insert)[0])
    insert_many = using_draft_connection(_for_views(AsyncClient.insert_many, "atomic")[0])
    get_job, get_job_sync = _for_views(AsyncClient.get_job, "read")
    list_jobs, list_jobs_sync = _for_views(AsyncClient.list_jobs, "read")
    cancel, cancel_sync = _for_views(AsyncClient.cancel)
    cancel_by_unique_key, cancel_by_unique_key_sync = _for_views(AsyncClient.cancel_by_unique_key)
    retry, retry_sync = _for_views(AsyncClient.retry)
    set_job_priority, set_job_priority_sync = _for_views(AsyncClient.set_job_priority)
    reschedule_job, reschedule_job_sync = _for_views(AsyncClient.reschedule_job)
    move_job, move_job_sync = _for_views(AsyncClient.move_job)
    set_cron_job, set_cron_job_sync = _for_views(AsyncClient.set_cron_job)
    remove_cron_job, remove_cron_job_sync = _for_views(AsyncClient.remove_cron_job)
    get_cron_job, get_cron_job_sync = _for_views(AsyncClient.get_cron_job)
    list_cron_jobs, list_cron_jobs_sync = _for_views(AsyncClient.list_cron_jobs)
    cron_jobs_page, cron_jobs_page_sync = _for_views(AsyncClient.cron_jobs_page)
    pause_cron_job, pause_cron_job_sync = _for_views(AsyncClient.pause_cron_job)
    resume_cron_job, resume_cron_job_sync = _for_views(AsyncClient.resume_cron_job)
    trigger_cron_job, trigger_cron_job_sync = _for_views(AsyncClient.trigger_cron_job)
    preview_cron_backfill, preview_cron_backfill_sync = _for_views(
        AsyncClient.preview_cron_backfill
    )
    backfill_cron_job, backfill_cron_job_sync = _for_views(AsyncClient.backfill_cron_job)
    pause_cron_jobs, pause_cron_jobs_sync = _for_views(AsyncClient.pause_cron_jobs)
    resume_cron_jobs, resume_cron_jobs_sync = _for_views(AsyncClient.resume_cron_jobs)
    remove_cron_jobs, remove_cron_jobs_sync = _for_views(AsyncClient.remove_cron_jobs)
    change_cron_jobs, change_cron_jobs_sync = _for_views(AsyncClient.change_cron_jobs)
    edit_job_args = _taking_text_ids(AsyncClient.edit_job_args)
    get_workflow = _taking_text_ids(AsyncClient.get_workflow)
    result = _taking_text_ids(AsyncClient.result)
    retry_from_dlq = _taking_text_ids(AsyncClient.retry_from_dlq)
    wait_job = _taking_text_ids(AsyncClient.wait_job)
    _signal_in_view, signal_sync = _for_views(AsyncClient.signal)

    @_taking_text_ids
    async def signal(
        self,
        job: Job[Any] | int,
        name: str,
        payload: object = None,
        *,
        connection: object = None,
        by: str | None = None,
        idempotency_key: str | None = None,
    ) -> int:
        """Send a signal to a workflow. In a view, it joins Django's open transaction.

        Args:
            job: The workflow's job, or its ID.
            name: The name that the workflow passes to `awa.receive`.
            payload: The value that `awa.receive` returns. It is stored as JSON.
            connection: A transaction or connection to use instead of Django's connection.
            by: The name of the sender, which is recorded with the signal.
            idempotency_key: A workflow receives only the first signal with the same name and key.

        Returns:
            The signal's ID.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the workflow has ended.
        """
        is_own = connection is not None or CURRENT_REPLAY.get() is not None
        send = super().signal if is_own else self._signal_in_view
        return await send(
            job, name, payload, connection=connection, by=by, idempotency_key=idempotency_key
        )

    def _make_node(
        self, queues: Iterable[Any], roles: frozenset[str] | None, max_workers: int | None
    ) -> Node:
        node = super()._make_node(queues := list(queues), roles, max_workers)
        options = queue_options(queues, max_workers)
        slots = sum(queue.max_workers for queue in options)
        warn_about_small_pools(min(slots, total_slots(options, max_workers)))
        return node

    def _serves_blocking_code(self) -> bool:
        return True

    def _load_tasks(self) -> None:
        import_related(app.name for app in apps.get_app_configs() if app.name != __package__)


def make_client(alias: str = DEFAULT_DB_ALIAS) -> DjangoClient:
    """Create a client for one of Django's databases, with the project's tasks.

    Args:
        alias: The key of the database in the `DATABASES` setting.

    Returns:
        A client whose methods for single jobs and schedules join Django's open transaction. These
        methods also have synchronous versions, such as `cancel_sync`.

    Raises:
        ImproperlyConfigured: If the alias doesn't name a PostgreSQL database.
    """
    postgresql(alias)
    client = DjangoClient()
    client._connector = _Connector(alias)
    client.tasks = DjangoTasks([backend for backend in backends() if backend.database == alias])
    clients[alias].add(client)
    return client
