"""The queues that share one set of slots take turns, so that none of them starves."""

import math
from collections.abc import Collection
from dataclasses import dataclass
from time import monotonic
from typing import Final

from awa.apps.worker.support.pacing import LONGEST_S
from awa.core.engine.working.claim import Claimed, ClaimThrottle

# A queue whose claims find nothing waits twice as long each time, within these limits.
EMPTY_WAIT_MIN_S: Final = 0.01
EMPTY_WAIT_MAX_S: Final = 1.0
# If many queues wait for their rate limits, they check for a changed limit at most this often.
RATE_CHECKS_PER_S: Final = 5


@dataclass(slots=True)
class _Turn:
    ready_at_s: float = 0.0
    empty_wait_s: float = 0.0
    waits_for_rate: bool = False
    waits_for_rule: bool = False
    is_repeated: bool = False  # whether it has just got a second claim in a row
    served_at_s: float = 0.0


class QueueTurns:
    """The queues that have jobs, in the order of their next claims.

    A queue is *blocked* while its jobs wait for room under a limit rule. It doesn't claim then.
    """

    def __init__(self) -> None:
        self._turns: dict[str, _Turn] = {}
        self._blocked: dict[str, _Turn] = {}  # in the order in which they were blocked

    def __len__(self) -> int:
        return len(self._turns) + len(self._blocked)

    def keep(self, claimable: Collection[str], blocked: Collection[str]) -> None:
        """Keep only these queues. New ones join at the end, the least recently served first."""
        # The search may be older than the end of a job, so a claim must confirm its result.
        unconfirmed = {
            queue
            for queue, turn in self._turns.items()
            if queue in blocked and (turn.is_repeated or not turn.waits_for_rule)
        }
        claimable, blocked = {*claimable, *unconfirmed}, set(blocked) - unconfirmed
        known = self._blocked | self._turns
        known |= {queue: _Turn() for queue in (*claimable, *blocked) if queue not in known}
        self._turns = {queue: turn for queue, turn in self._turns.items() if queue in claimable}
        joining = [queue for queue in claimable if queue not in self._turns]
        for queue in sorted(joining, key=lambda queue: known[queue].served_at_s):
            self._turns[queue] = known[queue]
        self._blocked = {queue: turn for queue, turn in known.items() if queue in blocked}

    def jobs_found(self, queue: str) -> None:
        """End a queue's wait for a rule, which may not apply to the jobs in its lanes."""
        if (turn := self._turns.get(queue)) is not None and turn.waits_for_rule:
            turn.ready_at_s = 0.0

    def jobs_ended(self, queue: str) -> None:
        """Give a queue a turn, because its next job may have waited for one that has ended.

        Under a limit rule, a blocked queue goes first. Otherwise this one would keep the room.
        """
        is_blocked = queue in self._blocked
        turn = self._blocked.pop(queue, None) or self._turns.get(queue) or _Turn()
        if (is_blocked or turn.waits_for_rule) and self._blocked:
            first = next(iter(self._blocked))
            self._turns[first] = _Turn(served_at_s=self._blocked.pop(first).served_at_s)
            self._turns.pop(queue, None)
        self._turns[queue] = turn if turn.waits_for_rate else _Turn(served_at_s=turn.served_at_s)

    def rate_changed(self, queue: str) -> None:
        """End the wait of a queue, because its rate limit has changed."""
        if queue in self._turns:
            self._turns[queue] = _Turn()

    def wait_s(self) -> float:
        """Return the seconds until a queue may claim, which are infinite without a queue."""
        ready_at_s = min((turn.ready_at_s for turn in self._turns.values()), default=math.inf)
        return max(ready_at_s - monotonic(), 0.0)

    def take(self, slots: int) -> tuple[str, int] | None:
        """Return the queue whose turn it is and its share of the free slots, or None."""
        now_s = monotonic()
        ready = [queue for queue, turn in self._turns.items() if turn.ready_at_s <= now_s]
        if not ready:
            return None
        queue = ready[0]
        self._turns[queue] = self._turns.pop(queue)
        return queue, math.ceil(slots / len(ready))

    def claimed(self, queue: str, claimed: Claimed) -> None:
        """Decide from the result of its claim when a queue may claim again."""
        if (turn := self._turns.get(queue)) is None:
            return
        throttle = claimed.throttle
        turn.waits_for_rate = throttle is not None and throttle.why == "rate"
        turn.waits_for_rule = throttle is not None and throttle.why == "rule"
        # The claim may have released jobs. If other queues claimed before the next one, each of
        # them would release jobs for the same room.
        has_released = throttle == ClaimThrottle("rule", 0.0) and not claimed.jobs
        turn.is_repeated = has_released and not turn.is_repeated
        if turn.is_repeated:
            self._turns = {queue: turn} | self._turns
        if claimed.jobs:
            turn.served_at_s = monotonic()
        if claimed.jobs or claimed.more:
            turn.empty_wait_s = 0.0
        else:
            doubled_s = max(2 * turn.empty_wait_s, EMPTY_WAIT_MIN_S)
            turn.empty_wait_s = min(doubled_s, EMPTY_WAIT_MAX_S)
        if throttle is None or throttle.again_s is None:
            wait_s = turn.empty_wait_s
        elif turn.waits_for_rate:
            wait_s = min(throttle.again_s, max(LONGEST_S, len(self._turns) / RATE_CHECKS_PER_S))
        else:  # no notification tells this loop of a changed rule
            wait_s = min(throttle.again_s, EMPTY_WAIT_MAX_S)
        turn.ready_at_s = monotonic() + wait_s
