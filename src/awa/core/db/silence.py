"""Replace the connections of a pool whose statements get no response, and aren't running."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic
from typing import Protocol

import psycopg
from psycopg_pool import PoolTimeout

from awa.core.db import dead_connections
from awa.core.db.errors import translate
from awa.core.db.run import Borrow, Connection
from awa.core.errors import AwaError
from awa.core.telemetry.background import suppressed, untraced


class Watched(Protocol):
    """The part of a pool that the check uses."""

    probe: Borrow | None

    async def connect(self) -> Connection: ...
    async def schedule_task(self, task: Check, delay: float) -> None: ...
    def connections(self) -> list[Connection]: ...
    def allowed_size(self) -> int: ...
    def disconnect_idle(self) -> None: ...


@dataclass
class Check:
    """Checks a pool at intervals, without keeping it alive."""

    weak_pool: Callable[[], Watched | None]
    probed_s: float = -math.inf

    async def run(self) -> None:
        """Check now, and schedule the next check."""
        if (pool := self.weak_pool()) is None:
            return
        try:
            self.probed_s = await _check(pool, self.probed_s)
        finally:
            await pool.schedule_task(self, dead_connections.CHECK_INTERVAL_S)


def _silent(pool: Watched) -> list[Connection]:
    """Return the connections that have waited for a response for a long time."""
    after_s = dead_connections.SILENT_AFTER_S
    return [conn for conn in pool.connections() if dead_connections.is_silent(conn, after_s)]


async def _check(pool: Watched, probed_s: float) -> float:
    """Ask the server about the silent connections. Returns the next call's `probed_s`."""
    if not (silent := _silent(pool)):
        return -math.inf
    address = f"{silent[0].info.host}:{silent[0].info.port}"
    try:
        async with pool.probe() if pool.probe else await pool.connect() as probe:
            with dead_connections.response_limit(probe), suppressed():
                await _replace(pool, untraced(probe), monotonic() - probed_s)
    except (AwaError, psycopg.Error) as problem:
        message = "a statement sent to %s has no response yet, and checking on it failed: %s"
        dead_connections.log.warning(message, address, translate(problem))
        silent = _silent(pool)
        if isinstance(problem.__cause__, PoolTimeout) and len(silent) >= pool.allowed_size():
            dead_connections.give_up(silent[0])  # the probe needs its place
        return -math.inf
    return monotonic()


async def _replace(pool: Watched, probe: Connection, probed_ago_s: float) -> None:
    """Break connections whose statement isn't running, and then the idle connections.

    The statement must be older than the previous probe, because a pooler may have queued it until
    then.
    """
    for conn in _silent(pool):
        if dead_connections.is_silent(conn, probed_ago_s):
            session = await dead_connections.unused_session(conn, probe, probed_ago_s / 2)
            if session and conn in _silent(pool):
                dead_connections.give_up(conn)
                pool.disconnect_idle()
                await dead_connections.end_session(session, probe)
