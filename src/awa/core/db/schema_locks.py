"""Take the locks of a migration without holding up producers and workers.

A session that waits for an exclusive lock makes all later ones wait behind it. So a migration waits
only briefly. Then it rolls back, lets the transactions in its way end, and starts again.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from time import monotonic
from typing import Final

import psycopg
from psycopg.errors import DeadlockDetected, LockNotAvailable

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, DatabaseError
from awa.core.logs import Log
from awa.core.support.waiting import Backoff, end_tasks

LOCK_WAIT_FIRST_MS: Final = 200
# With the migration itself, this wait keeps an enqueue below a second.
LOCK_WAIT_BRIEF_MS: Final = 300
# If brief waits have failed for this long, transactions overlap without a gap. Only a longer wait
# lets all of them end.
BRIEF_WAITS_S: Final = 30.0
LOCK_WAIT_MAX_MS: Final = 5_000
HOLDERS_CHECK_S: Final = 0.2
GIVE_UP_S: Final = 600.0
NAMED_MAX_SESSIONS: Final = 5
BLOCKERS_CHECK_S: Final = 2.0
BLOCKERS_CHECK_MAX_S: Final = 30.0

_ALTERED = re.compile(r"\b(?:TABLE|EXISTS|ONLY|ON|REFERENCES)\s+awa\.(\w+)")

log = Log("awa")


async def patiently[T](conn: Connection, attempt: Callable[[int], Awaitable[T]]) -> T:
    """Repeat a transaction until it gets its locks. It receives its lock timeout in milliseconds.

    The timeout grows only while the transactions in the way are short, and exceeds
    `LOCK_WAIT_BRIEF_MS` only after `BRIEF_WAITS_S`. Raises DatabaseError after `GIVE_UP_S`.
    """
    until_s = monotonic() + GIVE_UP_S
    brief_until_s = monotonic() + BRIEF_WAITS_S
    wait_ms = LOCK_WAIT_FIRST_MS
    reported = ""
    while True:
        try:
            return await attempt(wait_ms)
        except DatabaseError as error:
            cause = error.__cause__
            if not isinstance(cause, DeadlockDetected | LockNotAvailable):
                raise
            holders = await _wait_for_holders(conn, cause.diag.table_name, wait_ms)
            names = ", ".join(row["session"] for row in holders[:NAMED_MAX_SESSIONS])
            if monotonic() > until_s:
                raise DatabaseError(
                    f"the migration didn't get its locks within {GIVE_UP_S:g} seconds, because of "
                    f"the transactions of {names or 'other sessions'}",
                    hint="end them or wait for them, and run `awa migrate` again",
                ) from cause
        if names and names != reported:
            log.warning("the migration waits for the open transactions of %s", names)
            reported = names
        if holders:
            wait_ms = LOCK_WAIT_FIRST_MS
            brief_until_s = monotonic() + BRIEF_WAITS_S
        elif monotonic() < brief_until_s:
            wait_ms = LOCK_WAIT_BRIEF_MS
        else:
            wait_ms = min(2 * wait_ms, LOCK_WAIT_MAX_MS)
            log.warning(
                "the migration finds no gap between the transactions on Awa's tables, so it will "
                "hold up new ones for %.1f s; a lower load would avoid that",
                wait_ms / 1000,
            )


@asynccontextmanager
async def naming_blockers(conn: Connection) -> AsyncIterator[None]:
    """Log the sessions for which the block waits.

    An index build waits for older transactions on any table, and a migration for another one. These
    waits hold up nobody else, so they have no limit.
    """
    watching = asyncio.create_task(_name_blockers(conn.info), name="awa-migration-blockers")
    try:
        yield
    finally:
        await end_tasks([watching], 0.0)


async def _name_blockers(info: psycopg.ConnectionInfo) -> None:
    pause = Backoff(BLOCKERS_CHECK_S, BLOCKERS_CHECK_MAX_S)
    while True:
        await asyncio.sleep(pause.advance())
        try:
            params = {"pid": info.backend_pid, "waited_s": BLOCKERS_CHECK_S / 2}
            observer = await _connect_again(info)
            try:
                await run.rows(observer, "db/pin_search_path", {"pid": observer.info.backend_pid})
                blockers = await run.rows(observer, "db/migration_blockers", params)
            finally:  # `async with` doesn't close it if its commit is cancelled
                await observer.close()
        except (AwaError, psycopg.Error) as problem:
            log.info("the migration is still running, and checking on it failed: %s", problem)
            continue
        if blockers:
            log.warning(
                "the migration waits for the open transactions of %s. If one belongs to this "
                "program, such as Alembic's, it will never end: migrate outside of it",
                ", ".join(row["session"] for row in blockers[:NAMED_MAX_SESSIONS]),
            )


async def _connect_again(info: psycopg.ConnectionInfo) -> Connection:
    """Open a second connection. If that is cancelled, psycopg 3.2 leaves its session open."""
    attempt = psycopg.AsyncConnection.connect(info.dsn, password=info.password or None)
    connecting = asyncio.create_task(attempt, name="awa-migration-connect")
    try:
        return await asyncio.shield(connecting)
    except asyncio.CancelledError:
        await (await connecting).close()
        raise


def changed_by(scripts: Iterable[str]) -> list[str]:
    """Return the tables that these scripts change."""
    return _ALTERED.findall(re.sub("--.*", "", "\n".join(scripts)))


async def lock(conn: Connection, relations: list[str] | None, wait_ms: int, *, views: bool) -> None:
    """Lock these tables or views (None: all), and with `views` also all other views.

    Taken one by one during the migration, these locks would deadlock with every busy worker.
    """
    await prepare(conn, relations, wait_ms, views=views)
    await run.script(conn, "db/take_locks")


async def prepare(
    conn: Connection, relations: list[str] | None, wait_ms: int, *, views: bool = False
) -> None:
    """Keep vacuum off these tables, and set the lock timeout."""
    await run.value(conn, "db/choose_locks", {"relations": relations, "views": views})
    await run.script(conn, "db/stop_vacuums")
    await run.value(conn, "db/limit_waits", {"wait_ms": wait_ms})


async def _wait_for_holders(conn: Connection, relation: str | None, waited_ms: int) -> list[Row]:
    """Wait for the transactions that hold locks now, and return those that take too long."""
    until_s = monotonic() + min(LOCK_WAIT_MAX_MS / 1000, GIVE_UP_S)
    params = {"relation": relation, "among": None}
    holders = await run.rows(conn, "db/lock_holders", params)
    await asyncio.sleep(waited_ms / 1000)  # let the blocked sessions catch up
    while holders and monotonic() < until_s:
        await asyncio.sleep(HOLDERS_CHECK_S)
        among = [row["transaction"] for row in holders]
        holders = await run.rows(conn, "db/lock_holders", params | {"among": among})
    return holders
