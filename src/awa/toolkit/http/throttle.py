"""Rate limit for logins with unknown tokens.

A peer may fail `at_once` times in a row, and then once every `interval_s`. Only failures count. For
each peer, one number is stored: the time at which all its failures are forgiven. Each failure
postpones it by `interval_s`.
"""

import asyncio
import time
from collections import Counter, OrderedDict
from collections.abc import Callable, Coroutine, Hashable
from dataclasses import dataclass
from typing import Any

from awa.core.errors import TooMany

# A cache that shares results for a moment, so that thirty open pages cost one query instead of
# thirty.

KEYS_MAX = 1_000


@dataclass(frozen=True, slots=True)
class _Entry:
    """A result that is complete or being produced."""

    result: asyncio.Task[Any]
    expires_at: float

    def is_fresh(self, now: float) -> bool:
        if not self.result.done():
            return True
        failed = self.result.cancelled() or self.result.exception() is not None
        return not failed and now < self.expires_at


class ResultCache:
    """Caches results by key. Callers that come while a result is being produced wait for it."""

    def __init__(self, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._entries: dict[Hashable, _Entry] = {}

    def __len__(self) -> int:
        return len(self._entries)

    async def get[T](
        self, key: Hashable, max_age_s: float, produce: Callable[[], Coroutine[Any, Any, T]]
    ) -> T:
        """Return a result of `produce` that was requested at most `max_age_s` ago.

        If `produce` raises, everyone who waits for that result gets the exception.
        """
        now = self._clock()
        entry = self._entries.get(key)
        if entry is None or not entry.is_fresh(now):
            self._make_room(now)
            # A task of its own, because the first caller may be cancelled while others still wait.
            entry = self._entries[key] = _Entry(asyncio.create_task(produce()), now + max_age_s)
        result: T = await asyncio.shield(entry.result)
        return result

    def forget(self, key: Hashable) -> None:
        """Drop a result that is known to be outdated."""
        self._entries.pop(key, None)

    def _make_room(self, now: float) -> None:
        if len(self._entries) < KEYS_MAX:
            return
        for key in [key for key, entry in self._entries.items() if not entry.is_fresh(now)]:
            del self._entries[key]
        # If all are fresh, drop the oldest.
        for key in list(self._entries)[: max(0, len(self._entries) - KEYS_MAX + 1)]:
            del self._entries[key]


class LogLimit:
    """Allows a number of log lines per key and minute, so that clients can't fill the disk."""

    def __init__(self, lines: int) -> None:
        self._lines = lines
        self._logged: Counter[str] = Counter()
        self._reset_at = 0.0

    def left(self, key: str) -> int:
        """Count a line. Returns how many more are allowed; if negative, don't log this one."""
        if (now := time.monotonic()) >= self._reset_at:
            self._logged.clear()
            self._reset_at = now + 60
        self._logged[key] += 1
        return self._lines - self._logged[key]


FAILURES_AT_ONCE = 10
FAILURE_INTERVAL_S = 30.0
PEERS_MAX = 10_000


class Throttle:
    """Counts failures per peer. Beyond `peers_max` peers it forgets the least recent ones."""

    def __init__(
        self,
        *,
        at_once: int = FAILURES_AT_ONCE,
        interval_s: float = FAILURE_INTERVAL_S,
        peers_max: int = PEERS_MAX,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._slack_s = at_once * interval_s
        self._interval_s = interval_s
        self._peers_max = peers_max
        self._clock = clock
        self._forgiven_at: OrderedDict[str, float] = OrderedDict()

    def __len__(self) -> int:
        return len(self._forgiven_at)

    def wait_s(self, peer: str) -> float:
        """Return how long the peer has to wait before its next attempt, or 0."""
        debt_s = self._forgiven_at.get(peer, 0.0) - self._clock()
        return max(0.0, debt_s + self._interval_s - self._slack_s)

    def check(self, peer: str) -> None:
        """Raise TooMany if the peer has to wait."""
        wait_s = self.wait_s(peer)
        if wait_s > 0:
            raise TooMany(
                "too many unknown tokens from this address",
                hint=f"try again in {wait_s:.0f} seconds",
                details={"retry_after_s": round(wait_s, 1)},
            )

    def failed(self, peer: str) -> None:
        """Record a failure."""
        now = self._clock()
        self._forgiven_at[peer] = max(now, self._forgiven_at.get(peer, now)) + self._interval_s
        self._forgiven_at.move_to_end(peer)
        while len(self._forgiven_at) > self._peers_max:
            self._forgiven_at.popitem(last=False)
