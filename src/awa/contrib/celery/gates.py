"""The checks of a claimed task before it starts: revocations and its rate limit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from time import monotonic
from typing import Any, Final

from awa.apps.worker.attempt import Attempt
from awa.apps.worker.pacing import Retry
from awa.contrib.celery.messages import KEY, stamp_keys
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import DatabaseError

# A task that is revoked after its claim may still start within this time.
REVOCATIONS_MAX_AGE_S: Final = 0.1
# A task that has to wait longer for its rate limit frees its slot.
RATE_WAIT_MAX_S: Final = 0.5


class Revocations:
    """Reads the revocations of all claimed tasks in one statement."""

    def __init__(self, connection: Callable[[], AbstractAsyncContextManager[Connection]]) -> None:
        self._connection = connection
        self._reading = asyncio.Lock()
        self._read_s = 0.0
        self._revoked: set[str] = set()

    async def contain(self, attempt: Attempt, own: Mapping[str, Any]) -> bool:
        """Return whether the task of an attempt is revoked."""
        since_s = max(attempt.claimed_s, monotonic() - REVOCATIONS_MAX_AGE_S)
        if self._read_s <= since_s:
            async with self._reading:
                if self._read_s <= since_s:
                    await self._read(attempt)
        return bool(self._revoked) and not self._revoked.isdisjoint(_keys(own))

    async def _read(self, attempt: Attempt) -> None:
        retry = Retry("reading the revoked Celery tasks")
        while True:
            began_s = monotonic()
            claimed = (one.row.metadata for one in attempt.ledger if not one.ended)
            keys = [key for one in claimed if one and KEY in one for key in _keys(one[KEY])]
            try:
                async with self._connection() as conn:
                    rows = await run.tuples(conn, "celery/revoked", {"keys": keys})
            except DatabaseError as problem:
                await retry.after(problem)
            else:
                self._read_s, self._revoked = began_s, {key for (key,) in rows}
                return


def _keys(own: object) -> list[str]:
    if not isinstance(own, dict) or "id" not in own:
        return []
    stamps = own.get("stamps")
    return [str(own["id"]), *(stamp_keys(stamps) if stamps and isinstance(stamps, dict) else ())]


class RateLimit:
    """Spaces the starts of one task in one worker, as Celery's `rate_limit` does."""

    def __init__(self, per_second: float) -> None:
        self._interval_s = 1 / per_second
        self._next_s = 0.0
        self._deferred_until_s = 0.0

    async def wait(self) -> float | None:
        """Wait for the task's turn, or return the seconds after which its job should come back."""
        now_s = monotonic()
        if (wait_s := self._next_s - now_s) > RATE_WAIT_MAX_S:
            back_s = max(self._deferred_until_s, self._next_s)
            self._deferred_until_s = back_s + self._interval_s
            return back_s - now_s
        self._next_s = max(self._next_s, now_s) + self._interval_s
        if wait_s > 0:
            await asyncio.sleep(wait_s)
        return None
