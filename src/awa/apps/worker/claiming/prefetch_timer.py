"""Limit how long prefetched jobs wait for a slot.

The database shows them as running, so other workers and bulk operations can't reach them. The limit
has its own timer, because the queue's loop may be asleep, wait for the database, or have stopped.
"""

import asyncio
from collections.abc import Callable, Container
from time import monotonic
from typing import Final

from awa.apps.worker.attempts.attempt import Attempt

# If this worker is lost, a job on its last attempt fails, whether it has started or not.
LAST_ATTEMPT_WAIT_MAX_S: Final = 0.25
CHECK_INTERVAL_S: Final = 0.1


class PrefetchTimer:
    """Calls `hand_back` with the positions of the `prefetched` jobs that have waited too long."""

    def __init__(
        self,
        wait_max_s: float,
        prefetched: Callable[[], list[Attempt]],
        hand_back: Callable[[Container[int]], None],
    ) -> None:
        self._wait_max_s = wait_max_s
        self._prefetched = prefetched
        self._hand_back = hand_back
        self._is_running = False

    def start(self) -> None:
        """Check the prefetched jobs regularly, until none is left."""
        if not self._is_running and self._prefetched():
            self._is_running = True
            asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check)

    def _check(self) -> None:
        self._is_running = False
        now_s = monotonic()
        overdue = {
            attempt.row.lane_seq
            for attempt in self._prefetched()
            if now_s - attempt.claimed_s >= self._limit_s(attempt)
        }
        if overdue:
            self._hand_back(overdue)
        self.start()

    def _limit_s(self, attempt: Attempt) -> float:
        if attempt.row.attempt >= attempt.row.max_attempts:
            return min(LAST_ATTEMPT_WAIT_MAX_S, self._wait_max_s)
        return self._wait_max_s
