"""The connections that a worker and its maintenance open for themselves."""

from collections.abc import Collection
from typing import Final
from uuid import UUID

from awa.core.db import run
from awa.core.db.budget import LAYOUT, Layout
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import Pool, connection, pool_like
from awa.core.db.reserved_connection import ReservedConnection
from awa.core.db.run import Connection
from awa.core.db.worker_pool import WorkerPool
from awa.core.errors import AwaError
from awa.core.settings import Settings

# Simultaneous claims.
CLAIM_CONNECTIONS: Final = 8
# The finisher, progress reports and journals.
RESULT_CONNECTIONS: Final = 4
# The leader's rounds, maintenance tasks that have left them, steps of operations, and notices.
MAINTENANCE_CONNECTIONS: Final = 8


class Connections:
    """A pool and a reserved connection. They are separate from the client's pool, which handlers
    may exhaust.

    Raises ValidationError if AWA_MAX_CONNECTIONS is too low.
    """

    def __init__(
        self, client_pool: Pool, settings: Settings, queues: int, roles: Collection[str]
    ) -> None:
        self._client_pool = client_pool
        self._settings = settings
        self._layout = LAYOUT.get()
        size = min(queues, CLAIM_CONNECTIONS) + RESULT_CONNECTIONS if queues else 0
        size += MAINTENANCE_CONNECTIONS if "maintenance" in roles else 0
        share = (self._layout or Layout()).share(settings.max_connections)
        size = size if share is None else min(size, share - 1)
        self.pool = pool_like(client_pool, max(size, 1), pool_class=WorkerPool)
        if share is not None:  # waiting in line is normal now
            self.pool.timeout = max(self.pool.timeout, settings.pool_timeout_s)
        self.reserved = ReservedConnection(self.pool, client_pool, is_bounded=share is not None)
        # The reserved connection, and a short-lived connection of a thread.
        self._max_connections = self.pool.max_size + (2 if share is None else 1)

    async def open(self) -> None:
        """Connect. Raises DatabaseError."""
        is_only_for_handlers = self._layout is not None or self.reserved.is_bounded
        if is_only_for_handlers and isinstance(self._client_pool, OwnPool):
            await self._client_pool.release()
        await self.pool.open()
        try:
            async with connection(self.pool, self._settings.pool_timeout_s):
                pass
        except AwaError:
            await self.pool.close()
            raise

    async def record(self, conn: Connection, runtime_id: UUID) -> None:
        """Store the bounds, which `awa doctor` adds up."""
        bounds = {
            "max_connections": self._max_connections,
            "budget": self._settings.max_connections or None,
            "supervisor_pid": self._layout and self._layout.supervisor_pid,
        }
        params = {**bounds, "runtime": runtime_id, "pid": conn.info.backend_pid}
        await run.count(conn, "worker/record_connections", params)
