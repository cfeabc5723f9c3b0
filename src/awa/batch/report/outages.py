"""Keep waiting for an operation while its database restarts or fails over."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import Final

from psycopg_pool import PoolClosed

from awa.core.db.errors import is_lost_connection, is_read_only, lacks_credentials, sqlstate
from awa.core.engine.observing import metrics
from awa.core.errors import DatabaseError
from awa.core.support.waiting import Backoff

RETRY_FIRST_S: Final = 0.1
RETRY_LONGEST_S: Final = 2.0


def is_outage(error: DatabaseError) -> bool:
    """Return whether a database is down, as opposed to refusing this caller."""
    if isinstance(error.__cause__, PoolClosed) or lacks_credentials(error.__cause__):
        return False
    is_silent = "unreachable" in (error.details or {}) and sqlstate(error) is None
    return is_silent or is_lost_connection(error) or is_read_only(error)


async def outlasting[T](call: Callable[[], Awaitable[T]], until_s: float = math.inf) -> T:
    """Repeat a call until its database responds. At the time `until_s`, raise its last error."""
    pause = Backoff(RETRY_FIRST_S, RETRY_LONGEST_S)
    while True:
        try:
            result = await call()
        except DatabaseError as error:
            if not is_outage(error) or monotonic() >= until_s:
                raise
            metrics.trouble("waiting for an operation", error, pause.next_s)
            await asyncio.sleep(min(pause.advance(), until_s - monotonic()))
        else:
            if pause.reset():
                metrics.recovered()
            return result
