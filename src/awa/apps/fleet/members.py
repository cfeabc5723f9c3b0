"""The clients of a fleet's databases, and the base class of `Fleet`."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import cached_property
from typing import Any, Final, TypeVar

from psycopg.conninfo import conninfo_to_dict, make_conninfo

from awa.apps.client.client import AsyncClient
from awa.apps.worker.services import end_tasks
from awa.core.checks import APP_DEFAULT
from awa.core.db.errors import is_lost_connection
from awa.core.db.pool import Pool, connect_like, connection, make_pool
from awa.core.db.run import Connection
from awa.core.db.silence import ServerWatch
from awa.core.errors import AwaError, NoDatabase, ValidationError, invalid_field
from awa.core.fleet import config, nodes
from awa.core.fleet.gather import (
    Databases,
    Gathered,
    TimedBorrow,
    for_each,
    named_errors,
    no_response,
    responsive,
    with_name,
)
from awa.core.fleet.placement import Placement, rendezvous
from awa.core.logs import Log
from awa.core.settings import Settings

T = TypeVar("T")

# How long opening or starting waits for the other databases after the first one is ready.
OTHERS_WAIT_S: Final = 1.0

log = Log("awa.fleet")


class Member(AsyncClient):
    """The client of one database. It reports an outage at once, with the database's name."""

    name: str
    probe_after_s: float | None = None  # when a waiting statement checks that the server responds

    @cached_property
    def pool(self) -> Pool:
        """The connection pool."""
        timeout = {"connect_timeout": math.ceil(self.settings.fleet_timeout_s)}
        return make_pool(
            make_conninfo("", **timeout | conninfo_to_dict(self._url)),
            max_size=self._pool_max_size or self.settings.pool_max_size,
            timeout_s=self.settings.pool_timeout_s,
            prepare=self._prepare,
            fail_fast=True,
        )

    async def open(self) -> None:
        """Connect now. Unlike a plain client's pool, this one stays usable after a failure."""
        if self._is_other_loop():
            return
        timeout_s = self.settings.fleet_timeout_s
        with named_errors(self.name):
            try:
                async with asyncio.timeout(timeout_s), self._opening:
                    if not self._opened and not self._closed:
                        await (await connect_like(self.pool)).close()
                        await self.pool.open()
                        self._opened = True
                        async with connection(self.pool):
                            pass
            except TimeoutError:
                raise no_response(timeout_s) from None
        await super().open()

    def connection(self) -> AbstractAsyncContextManager[Connection]:
        """Borrow a connection of the pool in autocommit mode."""
        if self.probe_after_s is None:  # a fleet of one
            return self._borrow() if self._opened else self._open_and_borrow()
        return self._watched(self.probe_after_s)

    @asynccontextmanager
    async def _watched(self, probe_after_s: float) -> AsyncIterator[Connection]:
        if not self._opened:
            await self.open()
        watch = None
        try:
            async with self._borrow() as conn:
                watch = ServerWatch(conn, str(self.pool.conninfo), probe_after_s)
                try:
                    yield conn
                finally:
                    watch.stop()
        except AwaError as error:
            if is_lost_connection(error):
                if watch is not None and watch.has_given_up:
                    error.message = "no response; the last statement may still take effect"
                with_name(self.name, error)
            raise


class Listed(list[T]):
    """Rows of several databases. `unreachable` has the errors of those whose rows are missing."""

    def __init__(self, rows: Iterable[T], unreachable: dict[str, str]) -> None:
        super().__init__(rows)
        self.unreachable = unreachable


class FleetBase(AsyncClient):
    """The databases of a fleet. They share its tasks, hooks and settings."""

    _test_database: str | None = None  # stands in for every name

    def __init__(
        self,
        databases: Mapping[str, str] | None = None,
        *,
        placement: Callable[[Any], str] | None = None,
        citus_table: str | None = None,
        settings: Settings | None = None,
        pool_max_size: int | None = None,
        listen_urls: Mapping[str, str] | None = None,
        listen: bool = True,
        prepare: bool = False,
        app: str = APP_DEFAULT,
    ) -> None:
        """`databases` are URLs by name. The default is AWA_DATABASES or the context file.

        `placement(key)` returns the name of a key's database, instead of Citus or the hash.
        `citus_table` is the table that is distributed by the key, if not all are co-located. The
        other options are those of `AsyncClient`, and apply to each database.
        """
        self._options: dict[str, Any] = {
            "pool_max_size": pool_max_size,
            "listen": listen,
            "prepare": prepare,
            "app": app,
        }
        super().__init__(settings=settings, **self._options)
        if not isinstance(databases, Mapping | None):
            raise invalid_field("databases", 'expected URLs by name: {"eu": "postgresql://…"}')
        if placement is not None and (citus_table is not None or not callable(placement)):
            raise invalid_field("placement", "expected a function of the key, without citus_table")
        self._urls = None
        if databases is not None:
            self._urls = config.check_databases(databases.items(), "databases")
        self._listen_urls = listen_urls or {}
        self._rule, self._citus_table = placement, citus_table

    @cached_property
    def databases(self) -> Mapping[str, AsyncClient]:
        """The client of each database, by name. Raises NoDatabase if none is configured."""
        urls = self._urls = self._urls or config.configured_databases()
        if urls is None:
            raise NoDatabase(
                "the fleet has no databases",
                hint='set AWA_DATABASES="eu=postgresql://… us=postgresql://…", or pass them: '
                'Fleet({"eu": "postgresql://…"})',
            )
        for name in self._listen_urls:
            config.choose(urls, name)
        return {name: self._member(name, url) for name, url in urls.items()}

    def __getitem__(self, name: str) -> AsyncClient:
        return config.choose(self.databases, self._test_database or name)

    @cached_property
    def pool(self) -> Pool:
        """Only the databases have pools, except in a fleet of one."""
        if len(self.databases) == 1:
            return next(iter(self.databases.values())).pool
        raise ValidationError(
            "this needs a single database, not a fleet",
            hint=f"use the client of one, such as fleet[{next(iter(self.databases))!r}]",
        )

    async def open(self) -> None:
        """Connect now instead of at the first call. Raises DatabaseError if all are down."""
        attempts = {name: asyncio.create_task(one.open()) for name, one in self.databases.items()}
        try:
            _warn_about(await first_successes(attempts))
        finally:
            await end_tasks(list(attempts.values()), 0.0)

    async def close(self) -> None:
        """Shut down the worker, then close the pools."""
        await super().close()
        if self._closed and "databases" in vars(self):
            await self._placement.close()
            await asyncio.gather(*(member.close() for member in self.databases.values()))

    def _is_other_loop(self) -> bool:
        return next(iter(self.databases.values()))._is_other_loop()

    def _reset(self) -> None:
        super()._reset()
        vars(self).pop("_placement", None)
        for member in self.databases.values():
            member._reset()

    def _member(self, name: str, url: str) -> Member:
        listen_url = self._listen_urls.get(name)
        member = Member(url, settings=self.settings, listen_url=listen_url, **self._options)
        member.name, member.tasks, member.hooks = name, self.tasks, self.hooks
        member._closed = self._closed
        if len(self._urls or ()) > 1:
            member.probe_after_s = self.settings.fleet_timeout_s
        return member

    @cached_property
    def _connections(self) -> Databases:
        limit_s = self.settings.fleet_timeout_s
        return {name: TimedBorrow(one.connection, limit_s) for name, one in self.databases.items()}

    @cached_property
    def _served(self) -> Mapping[str, AsyncClient]:
        """The databases whose jobs this process runs. `--database` limits them to one."""
        return self.databases

    @cached_property
    def _placement(self) -> Placement:
        return Placement(self._connections, self._citus_table, self._rule)

    @cached_property
    def _names(self) -> dict[int, str]:
        return {}

    async def _names_by_node(self) -> dict[int, str]:
        """Return the names that `migrate` has recorded. Each database knows all of them."""
        if not self._names:
            for own in (await self._ask(nodes.members)).values():
                self._names.update({n: name for n, name in own.items() if name in self.databases})
        return self._names

    async def _home(self) -> AsyncClient:
        """Return the client for jobs that have no key to place them, but depend on each other."""
        names = await self._names_by_node() if len(self.databases) > 1 else {}
        return self.databases[names[min(names)] if names else rendezvous(self.databases, "")]

    async def _ask(self, read: Callable[[Connection], Awaitable[T]]) -> dict[str, T]:
        """Read from the databases that respond soon. Raises an error if none responds."""

        async def one(name: str) -> T:
            async with responsive(self._connections[name]) as conn:
                return await read(conn)

        attempts = {name: asyncio.create_task(one(name)) for name in self.databases}
        try:
            return (await first_successes(attempts)).results
        finally:
            await end_tasks(list(attempts.values()), 0.0)

    async def _responding(self, name: str) -> AsyncClient:
        """Return the client of a database after it has responded."""
        member = self[name]
        if len(self.databases) > 1:
            with named_errors(name):
                async with responsive(self._connections[name]):
                    pass
        return member

    async def _each(self, call: Callable[[AsyncClient], Awaitable[T]]) -> Gathered[T]:
        """Call all clients at once, and log which databases are unreachable."""

        async def one(name: str) -> T:
            return await call(await self._responding(name))

        found = await for_each(self.databases, one)
        _warn_about(found)
        return found


def _warn_about(found: Gathered[Any]) -> None:
    for message in found.unreachable.values() if found.results else ():
        log.warning("continuing without %s", message)


async def first_successes(attempts: Mapping[str, asyncio.Task[T]]) -> Gathered[T]:
    """Wait for one attempt to succeed, and briefly for the others. Raises an error if all fail."""
    running = set(attempts.values())
    while running:
        done, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
        if running and any(attempt.exception() is None for attempt in done):
            await asyncio.wait(running, timeout=OTHERS_WAIT_S)
            break
    ended = [name for name, attempt in attempts.items() if attempt.done()]
    return (await for_each(ended, attempts.__getitem__)).check()
