"""The base class of the client: its connection pool, tasks and settings."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from awa.core import lazy, logs
from awa.core.checks import APP_DEFAULT, check_queue
from awa.core.errors import Conflict
from awa.core.fleet.gather import Databases, as_only
from awa.core.options import check_options, check_task_timeout
from awa.core.outcome import Backoff, check_backoff
from awa.core.tasks.task import Event, Hook, Tasks, UnknownArgs, check_unknown_args
from awa.toolkit.connector import Connector
from awa.toolkit.fleet import Members

if TYPE_CHECKING:
    import psycopg

    from awa.core.db import migrate
    from awa.core.db.catalog import Storage
    from awa.core.db.listener import Connect
    from awa.core.db.pool import Pool, Url
    from awa.core.settings import Settings
else:
    psycopg = lazy.module("psycopg")
    migrate = lazy.module("awa.core.db.migrate")
    Storage = lazy.hint("awa.core.db.catalog", "Storage")
    Connect = lazy.hint("awa.core.db.listener", "Connect")
    Pool = lazy.hint("awa.core.db.pool", "Pool")
    Url = lazy.hint("awa.core.db.pool", "Url")
    Settings = lazy.hint("awa.core.settings", "Settings")


class ClientBase:
    """The connection pool, the tasks and the settings of a client."""

    _members: Members | None = None  # set by a fleet
    _eager: Any = None  # set by `awa.testing.eager`

    def __init__(
        self,
        database: Url | Pool | None = None,
        *,
        settings: Settings | None = None,
        pool_max_size: int | None = None,
        listen_url: Url | None = None,
        listen: bool = True,
        prepare: bool | None = None,
        app: str = APP_DEFAULT,
        max_attempts: int | None = None,
        backoff: Backoff | None = None,
        task_timeout: float | timedelta | None = None,
        unknown_args: UnknownArgs = "wait",
    ) -> None:
        """Create a client, without connecting or reading the environment yet.

        Args:
            database: A PostgreSQL URL, a synchronous or async function that returns the URL for
                each new connection, or a psycopg pool of async autocommit connections. Defaults to
                AWA_DATABASE_URL or DATABASE_URL.
            settings: The settings to use instead of the `AWA_*` environment variables.
            pool_max_size: The maximum number of pooled connections. Defaults to AWA_POOL_MAX_SIZE,
                or 10.
            listen_url: A direct URL for notifications, if `database` goes through a connection
                pooler such as PgBouncer.
            listen: Whether to listen for notifications. With False, the worker only polls for jobs.
            prepare: Whether to use prepared statements. By default, frequent statements are
                prepared unless there is a connection pooler. True prepares all statements on the
                pool's connections, and False prepares none.
            app: The name of the application that declares schedules, so that several applications
                can share a database. See `periodic`.
            max_attempts: The default number of attempts for this client's tasks and inserts.
                Defaults to 25.
            backoff: The default retry delay for this client's tasks. See `awa.TaskOptions`.
            task_timeout: The `timeout` of tasks that have none, in seconds or as a timedelta. It
                doesn't apply to workflows or Celery's tasks. By default, there is no limit.
            unknown_args: What tasks do by default if a job has an argument that they don't accept.
                "wait" leaves the job for a worker that accepts it, and "warn" runs it without.

        Raises:
            ValidationError: If an option is invalid.
        """
        self._connector = Connector(
            database,
            settings=settings,
            pool_max_size=pool_max_size,
            listen_url=listen_url,
            listen=listen,
            prepare=prepare,
        )
        if settings is not None:
            logs.masked_keys.add(settings.masked_keys)
        self.tasks: Tasks = Tasks()
        self.tasks.defaults = check_options({"max_attempts": max_attempts})
        self.tasks.backoff = check_backoff(backoff)
        self.tasks.timeout_s = check_task_timeout(task_timeout)
        self.tasks.unknown_args = check_unknown_args(unknown_args)
        self.app: str = check_queue(app, field="app")
        self.hooks: dict[Event, list[Hook]] = defaultdict(list)

    @property
    def _databases(self) -> Databases:
        """The databases for a service that also works in a fleet."""
        return as_only(self.connection)

    async def _home(self) -> ClientBase:
        """Return the client of the database that has the unique jobs without a `key`."""
        return self

    @property
    def settings(self) -> Settings:
        """The settings of the client. Raises ValidationError for an invalid variable."""
        return self._connector.settings

    @settings.setter
    def settings(self, settings: Settings) -> None:
        self._connector.settings = settings
        logs.masked_keys.add(settings.masked_keys)

    @property
    def pool(self) -> Pool:
        """The connection pool of this event loop. Raises NoDatabase if no URL was given."""
        return self._connector.pool

    async def open(self) -> None:
        """Connect now instead of at the first call.

        Raises:
            DatabaseError: If the connection fails. The message includes the server's reason.
        """
        await self._connector.open()

    async def close(self) -> None:
        """Close the connections, except a pool that the caller has opened."""
        await self._connector.close()

    async def __aenter__(self) -> Self:
        self._reopen()
        await self.open()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def migrate(self, *, storage: Storage | None = None) -> list[str]:
        """Create Awa's schema, or upgrade it to this release.

        It is safe to call this again: an up-to-date schema stays as it is.

        Args:
            storage: The storage engine of a new schema: "lanes" (the default) or "canonical".

        Returns:
            The names of the migrations that were applied.

        Raises:
            ValidationError: If an existing schema uses the other storage engine.
        """
        async with self.connection() as conn:
            return await migrate.migrate(conn, storage)

    def connection(self) -> AbstractAsyncContextManager[psycopg.AsyncConnection[Any]]:
        """Borrow a connection from the pool for an `async with` block.

        Returns:
            A context manager that yields a psycopg connection in autocommit mode. It raises the
            driver's errors as `AwaError` subclasses.
        """
        return self._connector.connection()

    def _refuse_if_started(self, declaration: str) -> None:
        """Raise Conflict for a declaration that a worker reads only when it starts."""
        if self.tasks.started_clients:
            raise Conflict(
                f"{declaration} would have no effect, because the client has already been started",
                hint="declare it before start(), in a module that is imported by then",
            )

    def _reopen(self) -> None:
        """Begin a `with` block. Tests start an application, with its one client, many times."""
        if self._connector.closed:
            self._reset()

    def _reset(self) -> None:
        """Make a closed client usable again."""
        self._connector.reopen()

    @contextmanager
    def _connected_to(self, url: str) -> Iterator[None]:
        """Use another database during the block. The caller closes the client before its end."""
        before = self._connector
        self._connector = Connector(url, settings=self.settings, prepare=before.prepare)
        self._connector.is_blocking = before.is_blocking
        try:
            yield
        finally:
            self._connector = before

    @asynccontextmanager
    async def _in_transaction(self) -> AsyncIterator[psycopg.AsyncConnection[Any]]:
        async with self.connection() as conn, conn.transaction():
            yield conn

    @property
    def connect_listener(self) -> Connect | None:
        """Opens the connection for notifications. None if this client only polls."""
        return self._connector.connect_listener
