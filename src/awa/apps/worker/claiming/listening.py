"""Keep the connection that receives notifications: open it, test it, and reopen it when it breaks.

Behind a pooler in transaction mode, LISTEN succeeds but nothing arrives. So a new connection is
tested with a message first. It stays open either way, because it is also the reserved connection.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple
from uuid import uuid4

import orjson
import psycopg

from awa.apps.worker.attempts.cancellation import read_control
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.listener import Connect, Listener
from awa.core.db.pool import connect_like, connection
from awa.core.db.reserved_connection import ReservedConnection
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.support.waiting import Backoff, wait, wait_for_any

LISTEN_TEST_TIMEOUT_S: Final = 3.0
# How long to wait after a connection received nothing. The first wait is short, because a server
# that has just restarted may only be slow.
SILENT_PAUSE_S: Final = 1.0
SILENT_PAUSE_MAX_S: Final = 60.0
LENT_CHECK_S: Final = 0.05

log = Log("awa.worker")


class Events(NamedTuple):
    """The callbacks for new jobs, control messages, a change of the listener, and the relay."""

    on_ready: Callable[[str], None]
    on_control: Callable[[str], None]
    on_change: Callable[[Listener | None], None]
    on_relay: Callable[[str], None]


class ListenerLoop:
    """The listening connection of one worker.

    Without `connect`, it only keeps the reserved connection. `is_elsewhere` means that its URL
    differs from the pool's. It then becomes the reserved connection only after the test message has
    shown that both URLs lead to the same database.
    """

    def __init__(
        self,
        connect: Connect | None,
        reserved: ReservedConnection,
        events: Events,
        *,
        is_elsewhere: bool,
    ) -> None:
        self._pool = pool = reserved.pool
        self._reserved = reserved
        self._listens = connect is not None
        self._is_elsewhere = is_elsewhere and self._listens
        self._events = events
        self._listener = Listener(connect or partial(connect_like, pool), self._on_notification)
        self._token = uuid4().hex
        self._test_arrived = asyncio.Event()
        self._arrived_in_call = self._has_warned = False
        reserved.listener = self._listener

    async def run(self) -> None:
        """Keep the connection open until cancelled."""
        retry = Retry("listening")
        try:
            while True:
                while self._reserved.is_lent:  # noqa: ASYNC110 (by another thread)
                    await asyncio.sleep(LENT_CHECK_S)
                try:
                    await self._use_connection(retry)
                except (AwaError, psycopg.Error, OSError) as problem:
                    await self._listener.close()
                    await retry.after(problem)
        finally:
            await self._listener.close()

    async def _use_connection(self, retry: Retry) -> None:
        """Connect, and return when the connection is lost."""
        session = await self._listener.open("worker/listen" if self._listens else "db/now")
        if not self._is_elsewhere:
            self._reserved.use(session)
        if self._listens:
            await self._wait_for_notifications(retry)
            self._reserved.use(session)
            self._set_listener(self._listener)
        retry.succeeded()
        await self._listener.wait_until_lost()
        if self._listens:
            self._set_listener(None)
        await self._listener.close()

    async def _wait_for_notifications(self, retry: Retry) -> None:
        """Repeat the test until it passes. Raises psycopg.Error if the connection is lost."""
        silent = Backoff(SILENT_PAUSE_S, SILENT_PAUSE_MAX_S, 4)
        while self._listener.connected:
            try:
                has_arrived = await self._test()
            except AwaError as problem:  # a pool error, so the reserved connection stays open
                await retry.after(problem, self._listener.lost)
                continue
            retry.succeeded()
            # A pooler passes on what its server connection receives during a statement.
            if self._listener.lost.is_set() or (has_arrived and self._arrived_in_call):
                continue
            if has_arrived:
                self._has_warned = False
                return
            self._set_listener(None)
            if not self._has_warned:
                self._has_warned = True
                log.warning(
                    "LISTEN receives no notifications, possibly because of a connection "
                    "pooler; polling instead. Set the client's listen_url to bypass the "
                    "pooler, or listen=False"
                )
            await wait(self._listener.lost, silent.advance())
        raise psycopg.OperationalError("the LISTEN connection was lost")

    async def _test(self) -> bool:
        """Return whether a test message arrives."""
        self._token = uuid4().hex
        self._test_arrived.clear()
        async with connection(self._pool) as conn:
            await run.rows(
                conn, "worker/ping", {"message": orjson.dumps({"ping": self._token}).decode()}
            )
        await wait_for_any([self._test_arrived, self._listener.lost], LISTEN_TEST_TIMEOUT_S)
        return self._test_arrived.is_set()

    def _set_listener(self, listener: Listener | None) -> None:
        metrics.listening(listener is not None)
        self._events.on_change(listener)

    def _on_notification(self, channel: str, payload: str) -> None:
        if channel == "awa_ready":
            self._events.on_ready(payload)
        elif channel == "awa_relay":
            self._events.on_relay(payload)
        elif read_control(payload).get("ping") == self._token:
            self._arrived_in_call = self._listener.is_in_call
            self._test_arrived.set()
        else:
            self._events.on_control(payload)
