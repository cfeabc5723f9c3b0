"""The base class of the client: its connection pool, tasks and settings."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import cached_property
from types import TracebackType
from typing import Any, Self

import psycopg
from psycopg_pool import AsyncConnectionPool

from awa.core.checks import APP_DEFAULT, check_queue
from awa.core.db import migrate
from awa.core.db.catalog import Storage
from awa.core.db.errors import mapped_errors
from awa.core.db.listener import Connect
from awa.core.db.pool import (
    Pool,
    connect,
    connect_like,
    connection,
    connection_string,
    make_pool,
)
from awa.core.db.spare import SpareConnections, for_this_loop
from awa.core.errors import invalid_field, no_database
from awa.core.fleet.gather import SOLE, Databases
from awa.core.settings import Settings
from awa.core.task import Event, Hook, Tasks
from awa.toolkit.fleet import Members


class ClientBase:
    """The connection pool, the tasks and the settings of a client."""

    # Set by CLI commands, which never run the user's SQL.
    _private_pool = False
    _members: Members | None = None  # set by a fleet

    def __init__(
        self,
        database: str | Pool | None = None,
        *,
        settings: Settings | None = None,
        pool_max_size: int | None = None,
        listen_url: str | None = None,
        listen: bool = True,
        prepare: bool = False,
        app: str = APP_DEFAULT,
    ) -> None:
        """`database` is a URL, or a pool of autocommit connections that the caller opens and
        closes.

        The default is AWA_DATABASE_URL or DATABASE_URL. The client reads the environment and
        connects at the first call. `listen_url` is a direct URL for notifications, if `database`
        uses a pooler; with `listen=False`, the worker only polls. `prepare` allows prepared
        statements, which don't work behind a pooler in transaction mode. `app` identifies the
        program that declares schedules, see `periodic`. Raises ValidationError for an invalid URL.
        """
        if isinstance(database, str):
            connection_string(database)  # raises the error here instead of at the first call
        self.tasks = Tasks()
        self.app = check_queue(app, field="app")
        self.hooks: dict[Event, list[Hook]] = defaultdict(list)
        self._database = database
        self._settings = settings
        self._pool_max_size = pool_max_size
        self._prepare = prepare
        self._own_pool = not isinstance(database, AsyncConnectionPool)
        self._opened = not self._own_pool
        self._opening = asyncio.Lock()
        self._closed = False
        self._spares: dict[asyncio.AbstractEventLoop, SpareConnections] = {}
        self._listen = listen
        self._listen_url = listen_url

    @cached_property
    def settings(self) -> Settings:
        """The settings of the client. Raises ValidationError for an invalid variable."""
        return Settings.from_env() if self._settings is None else self._settings

    @cached_property
    def pool(self) -> Pool:
        """The connection pool. Raises NoDatabase if no URL was given."""
        if isinstance(self._database, AsyncConnectionPool):
            return self._database
        return make_pool(
            self._url,
            max_size=self._pool_max_size or self.settings.pool_max_size,
            timeout_s=self.settings.pool_timeout_s,
            prepare=self._prepare,
            private=self._private_pool,
        )

    @property
    def _databases(self) -> Databases:
        """The databases for a service that also works in a fleet."""
        return {SOLE: self.connection}

    @property
    def _url(self) -> str:
        """The database URL of a client with its own pool."""
        url = self._database or self.settings.database_url
        if not isinstance(url, str):
            raise no_database()
        return url

    async def open(self) -> None:
        """Connect now instead of at the first call.

        Raises DatabaseError with the server's reason.
        """
        if self._is_other_loop():
            return
        async with self._opening:
            if self._closed:
                raise invalid_field("client", "is closed", hint="make a new one")
            if self._opened:
                return
            # The pool itself would only report a timeout, for example after a wrong password.
            async with await connect_like(self.pool):
                pass
            # Wait for the first connection, which would otherwise outlive a cancelled event loop.
            with mapped_errors():
                await self.pool.open(wait=True, timeout=self.settings.pool_timeout_s)
            self._opened = True

    async def close(self) -> None:
        """Close the pool, unless the caller owns it. Shut down a running worker first."""
        self._closed = True
        if spare := self._spares.pop(asyncio.get_running_loop(), None):
            spare.close()
        if self._own_pool and self._opened:
            self._opened = False
            await self.pool.close()

    async def __aenter__(self) -> Self:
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
        """Migrate the schema to this version. Returns the names of applied migrations.

        `storage` selects the engine of a new schema: "lanes" (default) or "canonical". Raises
        ValidationError if the schema has the other one.
        """
        async with self.connection() as conn:
            return await migrate.migrate(conn, storage)

    def connection(self) -> AbstractAsyncContextManager[psycopg.AsyncConnection[Any]]:
        """Borrow a connection of the pool in autocommit mode. Its errors are AwaErrors."""
        return self._borrow() if self._opened else self._open_and_borrow()

    @asynccontextmanager
    async def _open_and_borrow(self) -> AsyncIterator[psycopg.AsyncConnection[Any]]:
        await self.open()
        async with self._borrow() as conn:
            yield conn

    def _borrow(self) -> AbstractAsyncContextManager[psycopg.AsyncConnection[Any]]:
        if self._is_other_loop():
            return for_this_loop(self._spares, lambda: SpareConnections(self.pool)).connection()
        return connection(self.pool)

    def _is_other_loop(self) -> bool:
        """Return whether the pool belongs to another event loop: the first that used the client."""
        loop = asyncio.get_running_loop()
        owner = vars(self).setdefault("_pool_loop", loop)  # atomic, because threads can race
        if not self._opened and owner.is_closed():  # it never managed to connect
            owner = vars(self)["_pool_loop"] = loop
        return owner is not loop and self._own_pool and not self._closed

    def _reset(self) -> None:
        """Make a closed client usable again, on any event loop."""
        for cached in ("pool", "_pool_loop", "_waiters_by_loop"):
            vars(self).pop(cached, None)
        self._closed, self._opening = False, asyncio.Lock()

    @asynccontextmanager
    async def _in_transaction(self) -> AsyncIterator[psycopg.AsyncConnection[Any]]:
        async with self.connection() as conn, conn.transaction():
            yield conn

    @property
    def connect_listener(self) -> Connect | None:
        """Opens the connection for notifications. None if this client only polls."""
        return self._connect_listener if self._listen else None

    async def _connect_listener(self) -> psycopg.AsyncConnection[Any]:
        if self._listen_url is None and not self._own_pool:
            return await connect_like(self.pool)
        return await connect(
            self._listen_url or self._url, application_name="awa listener", private=True
        )
