"""The client of one database of a fleet."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from awa.apps.client.client import AsyncClient
from awa.core.db.dead_connections import ServerWatch
from awa.core.db.errors import is_lost_connection
from awa.core.db.own_pool import source_of
from awa.core.db.run import Connection
from awa.core.errors import AwaError
from awa.core.fleet.gather import named_errors, no_response, with_name


class Member(AsyncClient):
    """The client of one database. It reports an outage at once, with the database's name."""

    name: str
    probe_after_s: float | None = None  # when a waiting statement checks that the server responds

    async def open(self) -> None:
        """Connect now, within the fleet's time limit."""
        timeout_s = self.settings.fleet_timeout_s
        with named_errors(self.name):
            try:
                async with asyncio.timeout(timeout_s):
                    await super().open()
            except TimeoutError:
                raise no_response(timeout_s) from None

    def connection(self) -> AbstractAsyncContextManager[Connection]:
        """Borrow a connection of the pool in autocommit mode."""
        if self.probe_after_s is None:  # a fleet of one
            return self._connector.connection()
        return self._watched(self.probe_after_s)

    @asynccontextmanager
    async def _watched(self, probe_after_s: float) -> AsyncIterator[Connection]:
        if not self._connector.is_open:
            await self.open()
        watch = None
        try:
            async with self._connector.connection() as conn:
                watch = ServerWatch(conn, source_of(self.pool).conninfo, probe_after_s)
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
