"""The client of one database of a fleet."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import cached_property

from psycopg.conninfo import conninfo_to_dict, make_conninfo

from awa.apps.client.client import AsyncClient
from awa.core.db.errors import is_lost_connection
from awa.core.db.pool import Pool, connect_like, connection, make_pool
from awa.core.db.run import Connection
from awa.core.db.silence import ServerWatch
from awa.core.errors import AwaError
from awa.core.fleet.gather import named_errors, no_response, with_name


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
