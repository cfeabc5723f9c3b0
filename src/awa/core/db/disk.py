"""Notice that the database can't be written: its disk is full, or it is read-only."""

import math
from time import monotonic
from typing import Any, Final
from weakref import WeakKeyDictionary

from psycopg_pool import AsyncConnectionPool

from awa.core.db import run
from awa.core.db.errors import is_disk_full, is_read_only, sqlstate
from awa.core.db.own_pool import source_of
from awa.core.db.run import Borrow, Connection
from awa.core.errors import AwaError

FULL: Final = "the database's disk is full"
READ_ONLY: Final = "the database is read-only"
# Each check of the disk makes the database write a temporary file.
CHECK_INTERVAL_S: Final = 30.0
# Small writes still succeed on a full disk, so only a time without errors shows that it is over.
REMEMBERED_S: Final = 30.0
_TEMP_FILE_LIMIT: Final = "53400"

# By the connection string, which all pools of a client share.
_failed_s: dict[object, float] = {}
_had_space_s: WeakKeyDictionary[object, float] = WeakKeyDictionary()


def note(pool: AsyncConnectionPool[Any], error: BaseException) -> None:
    """Remember an error of one of the pool's connections if it means a full disk."""
    if is_disk_full(error):
        _failed_s[source_of(pool).conninfo] = monotonic()


async def why_unwritable(
    pool: AsyncConnectionPool[Any],
    borrow: Borrow,
    *,
    since_s: float = -math.inf,
    only_reads: bool = False,
) -> str | None:
    """Return FULL, READ_ONLY or None. Raises AwaError if the database can't be asked.

    Recent errors of this process count too, unless they are from before `since_s`. A program that
    `only_reads` accepts a read-only database.
    """
    if _failed_s.get(source_of(pool).conninfo, -math.inf) > max(
        since_s, monotonic() - REMEMBERED_S
    ):
        return FULL
    try:
        async with borrow() as conn:
            if not only_reads:
                await run.script(conn, "db/require_writable")
            if monotonic() - _had_space_s.get(pool, -math.inf) >= CHECK_INTERVAL_S:
                if await is_full(conn):
                    return FULL
                _had_space_s[pool] = monotonic()
    except AwaError as error:
        if not is_read_only(error):
            raise
        return READ_ONLY
    return None


async def is_full(conn: Connection) -> bool:
    """Return whether the server can't write a small temporary file. Needs no rights."""
    try:
        async with conn.transaction(force_rollback=True):
            await run.script(conn, "db/write_temporary_file")
    except AwaError as error:
        if not is_disk_full(error) and sqlstate(error) != _TEMP_FILE_LIMIT:
            raise
        return is_disk_full(error)
    return False
