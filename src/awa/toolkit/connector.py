"""The owner of a client's connections.

A pool works on one event loop of one process, so each of them gets its own. It is closed when its
loop ends. A forked process never touches what its parent has opened, and needs no hook to know it.
"""

from __future__ import annotations

import asyncio
import atexit
import os
from asyncio import AbstractEventLoop
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import cached_property, partial
from inspect import AGEN_SUSPENDED, getasyncgenstate
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias
from weakref import WeakSet, finalize, ref

from awa.core import lazy
from awa.core.db.urls import checked
from awa.core.errors import Conflict, invalid_field, no_database
from awa.core.support.waiting import running_loop
from awa.toolkit.portal import Portal

if TYPE_CHECKING:
    import psycopg_pool

    from awa.core.db import own_pool
    from awa.core.db import pool as pools
    from awa.core.db.errors import mapped_errors
    from awa.core.db.listener import Connect
    from awa.core.db.pool import Pool, Url
    from awa.core.db.run import Connection
    from awa.core.settings import Settings
else:
    psycopg_pool = lazy.module("psycopg_pool")
    mapped_errors = lazy.name("awa.core.db.errors", "mapped_errors")
    own_pool = lazy.module("awa.core.db.own_pool")
    pools = lazy.module("awa.core.db.pool")
    Settings = lazy.name("awa.core.settings", "Settings")

Scope: TypeAlias = Literal["plain", "atomic", "read"]
"""On a framework's connection: run as it is, in a transaction, or in one that is rolled back."""

# Loaded with the first connection, so that `open` keeps the delay out of the first request.
FOR_ENQUEUES: Final = (
    "awa.core.engine.inserting.insert",
    "awa.core.arguments.call_json",
    "awa.core.interpreter.containers",
)

_with_portals: Final[WeakSet[Connector]] = WeakSet()
_lifetimes: Final[WeakSet[AsyncGenerator[None]]] = WeakSet()


class _Loop:
    """The pool of one event loop, and the objects of `Connector.per_loop`."""

    def __init__(self, pool: Pool, *, is_for_blocking: bool) -> None:
        self.pool = pool
        self.is_for_blocking = is_for_blocking
        self.is_open = self.has_opened = False
        self.opening = asyncio.Lock()
        self.attached: dict[object, Any] = {}
        self._lifetime = _close_with_its_loop(ref(self))

    async def open(self, *, wait: bool) -> None:
        if self.pool.closed and not self.has_opened:  # the application closes what it has opened
            self.has_opened = True
            await anext(self._lifetime)
            _lifetimes.add(self._lifetime)
        if not wait:
            with mapped_errors():
                await self.pool.open(wait=False)
        elif isinstance(self.pool, own_pool.OwnPool) and self.pool.closed:
            await self.pool.start()
        elif self.pool.closed:
            # The pool itself would only report a timeout, for example after a wrong password.
            await (await pools.connect_like(self.pool)).close()
            with mapped_errors():
                await self.pool.open(wait=True, timeout=self.pool.timeout)
        self.is_open = True

    async def close(self) -> None:
        while self.attached:
            await self.attached.popitem()[1].close()
        if self.has_opened:
            self.is_open = False
            await self.pool.close()


async def _close_with_its_loop(weak: ref[_Loop]) -> AsyncGenerator[None]:
    try:
        yield  # `asyncio.run` closes generators after all tasks have ended
    except GeneratorExit:
        if state := weak():  # otherwise the connections were closed when it was freed
            await state.close()


class Connector:
    """Connections to one database, by process and event loop. The options are the client's."""

    closed = False
    private = False
    """Only Awa's own statements use the connections."""
    fail_fast = False
    """Callers don't wait for a server that is down, as in a fleet."""
    is_blocking = False
    """It belongs to a blocking client."""
    worker_loop: AbstractEventLoop | None = None
    """The event loop of the client's worker, while it runs."""
    producer: Any = None
    """Another client that enqueues the calls of function tasks, until it is closed."""

    def __init__(
        self,
        database: Url | Pool | None = None,
        *,
        settings: Settings | None = None,
        pool_max_size: int | None = None,
        listen_url: Url | None = None,
        listen: bool = True,
        prepare: bool | None = None,
    ) -> None:
        _check("database", database)  # here instead of at the first call
        _check("listen_url", listen_url)
        self.database = database
        self.given_settings = settings
        self.pool_max_size = pool_max_size
        self.listen = listen
        self.prepare = prepare
        self._listen_url = listen_url
        self._loops: dict[tuple[int, AbstractEventLoop | None], _Loop] = {}
        self._portals: dict[tuple[int, bool], Portal] = {}
        # A pool that the application knows. The next event loop takes it.
        self._unclaimed = (
            [] if isinstance(database, str | None) or callable(database) else [database]
        )

    @cached_property
    def settings(self) -> Settings:
        """The given settings, or the settings of the environment at the first use."""
        return Settings.from_env() if self.given_settings is None else self.given_settings

    @property
    def url(self) -> Url:
        """The URL, unless a pool was given. Raises NoDatabase."""
        url = self.database or self.settings.database_url
        if url is None or isinstance(url, psycopg_pool.AsyncConnectionPool):
            raise no_database()
        return url

    @property
    def pool(self) -> Pool:
        """The pool of the running event loop. Outside a loop, the first or next loop's pool."""
        if running_loop() is not None:
            return self._here().pool
        for _, state in self._of_this_process():
            if not state.is_for_blocking:
                return state.pool
        if not self._unclaimed:
            self._unclaimed.append(self._new_pool())
        return self._unclaimed[0]

    @property
    def is_open(self) -> bool:
        """True if the running event loop has connected."""
        return self._here().is_open

    def connection(self) -> AbstractAsyncContextManager[Connection]:
        """Borrow a connection in autocommit mode. Its errors are AwaErrors."""
        state = self._loops.get((os.getpid(), running_loop()))
        return pools.connection(state.pool) if state and state.is_open else self._open_and_borrow()

    @property
    def connect_listener(self) -> Connect | None:
        """Opens a connection for notifications. None if the client only polls."""
        if not self.listen:
            return None
        if self._listen_url is None and isinstance(self.database, psycopg_pool.AsyncConnectionPool):
            return partial(pools.connect_like, self.database)
        url = self._listen_url or self.url
        return partial(pools.connect, url, application_name="awa listener", private=True)

    @property
    def has_listen_url(self) -> bool:
        """True if notifications arrive through a different URL than the pool uses."""
        return self._listen_url is not None

    def per_loop[T](self, create: Callable[..., T], *args: Any) -> T:
        """Return the object that `create` makes for this event loop. It needs `async close()`."""
        attached = self._here().attached
        instance: T = attached.get(create) or attached.setdefault(create, create(*args))
        return instance

    async def open(self, *, wait: bool = True) -> None:
        """Connect on this event loop. Raises DatabaseError with the server's reason.

        Without `wait`, the pool connects in the background, so the database may be down.
        """
        for module in FOR_ENQUEUES:
            lazy.load(module)
        state = self._here()
        async with state.opening:
            if not self.closed and not state.is_open:
                await state.open(wait=wait)
            if self.closed:  # perhaps while it was connecting
                await state.close()
                raise invalid_field("client", "is closed", hint="open it again with a `with` block")

    async def close(self) -> None:
        """Close the connections and threads of this process."""
        self.closed = True
        portals = {portal.loop: portal for portal in self._portals_of_this_process()}
        for loop, state in self._of_this_process():
            if loop is running_loop():
                await state.close()
            elif not loop.is_running():
                state.attached.clear()
                await state.close()
            elif loop in portals:
                await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(state.close(), loop))
            else:  # it may be waiting for this call
                asyncio.run_coroutine_threadsafe(state.close(), loop)
        for portal in portals.values():
            if portal.loop is not running_loop():
                portal.close()

    def reopen(self) -> None:
        """Allow new connections after `close`."""
        for loop, state in self._of_this_process():
            del self._loops[os.getpid(), loop]
            if state.pool is self.database and not state.has_opened:
                self._unclaimed.append(state.pool)
        self.closed = False

    def call[T](self, work: Coroutine[Any, Any, T], scope: Scope) -> Awaitable[T]:
        """Run a call about single jobs. A web framework runs it on its own connection."""
        return work

    def call_sync[T](self, work: Coroutine[Any, Any, T], scope: Scope) -> T:
        """As `call`, for blocking code, even if that runs on the loop of `portal()`."""
        return self.call_on_pool(work)

    def call_on_pool[T](self, work: Coroutine[Any, Any, T]) -> T:
        """As `call_sync`, but never on a framework's connection, so that the work can wait."""
        loop = running_loop()
        portal = self._portal()
        return (self._portal(second=True) if loop and loop is portal.loop else portal).run(work)

    def portal(self) -> Portal:
        """Return the thread of a blocking client. Raises Conflict if the caller would block it."""
        loop = running_loop()
        portal = self._portal()
        if loop is not None and loop in (portal.loop, self.worker_loop):
            raise Conflict(
                "a blocking call from the client's own event loop would deadlock",
                hint="in an async handler, use the async client: await client.aio.insert(…)",
            )
        return portal

    def _portal(self, *, second: bool = False) -> Portal:
        key = os.getpid(), second
        if key not in self._portals:
            portal = self._portals.setdefault(key, Portal(self._loops))
            finalize(self, portal.abandon).atexit = False
            _with_portals.add(self)
        return self._portals[key]

    @asynccontextmanager
    async def _open_and_borrow(self) -> AsyncIterator[Connection]:
        await self.open()
        async with pools.connection(self.pool) as conn:
            yield conn

    def _here(self) -> _Loop:
        key = pid, loop = os.getpid(), asyncio.get_running_loop()
        if key in self._loops:
            return self._loops[key]
        for other, _ in self._of_this_process():
            ended = self._loops.pop((pid, other), None) if other.is_closed() else None
            if ended and isinstance(ended.pool, own_pool.OwnPool):
                ended.pool.drop()
        is_portal = any(portal.loop is loop for portal in self._portals_of_this_process())
        is_for_blocking = is_portal and not self.is_blocking
        pool = None
        with suppress(IndexError):  # atomic, because threads can race
            pool = None if is_for_blocking else self._unclaimed.pop()
        self._loops[key] = _Loop(pool or self._new_pool(), is_for_blocking=is_for_blocking)
        return self._loops[key]

    def _new_pool(self) -> Pool:
        if isinstance(self.database, psycopg_pool.AsyncConnectionPool):
            return pools.pool_like(self.database, self.database.max_size, private=False)
        size = self.pool_max_size or self.settings.pool_max_size
        budget = self.settings.max_connections if self.private else 0
        pool = pools.make_pool(
            self.url,
            max_size=min(size, budget or size),
            timeout_s=self.settings.pool_timeout_s,
            prepare=self.prepare,
            private=self.private,
            fail_fast=self.fail_fast,
            connect_timeout_s=self.settings.fleet_timeout_s if self.fail_fast else None,
        )
        if budget == pool.max_size:
            pool.probe = partial(pools.first_in_line, pool)
        return pool

    def _of_this_process(self) -> list[tuple[AbstractEventLoop, _Loop]]:
        pid = os.getpid()
        loops = self._loops.copy()
        return [(loop, state) for (owner, loop), state in loops.items() if owner == pid and loop]

    def _portals_of_this_process(self) -> list[Portal]:
        return [portal for portal in list(self._portals.values()) if portal.pid == os.getpid()]


def _check(field: str, database: object) -> None:
    if isinstance(database, str):
        checked(database)
    elif not (
        database is None
        or callable(database)
        or isinstance(database, psycopg_pool.AsyncConnectionPool)
    ):
        expected = "a URL as text, a function that returns one, or an AsyncConnectionPool"
        raise invalid_field(field, f"expected {expected}, got {type(database).__name__}")


@atexit.register  # it runs after the function below, which still needs the generators
def _end_lifetimes() -> None:
    """End the generators of loops that were never closed. Otherwise Python warns of them."""
    for lifetime in list(_lifetimes):
        if getasyncgenstate(lifetime) == AGEN_SUSPENDED:
            with suppress(StopAsyncIteration):
                lifetime.asend(None).send(None)


@atexit.register
def _close_idle_portals() -> None:
    """End the event loops that a program has left open. Otherwise asyncio reports their tasks."""
    for connector in list(_with_portals):
        for portal in connector._portals_of_this_process():
            if portal.loop is not connector.worker_loop:
                portal.close()
