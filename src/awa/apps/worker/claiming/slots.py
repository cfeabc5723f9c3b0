"""The slots of a queue: how many attempts this worker may have, and how many it has.

A few jobs are claimed in advance, so that handlers don't wait during a claim: as many as currently
end during a few claims. With long jobs that is none, so no job waits here while another worker
could run it. A backlog of very short jobs is claimed further ahead, because small claims would cost
more than their jobs. None is claimed in advance with a single slot (to keep the order), with a
limit that counts claimed jobs, or if queues share slots.

`prefetch_timer.py` limits how long these jobs wait, and `shared_slots.py` divides shared slots.
"""

import asyncio
from time import monotonic
from typing import Final

from awa.apps.worker.claiming.shared_slots import SharedSlots, divide
from awa.core.support.waiting import wait

__all__ = ["SharedSlots", "Slots", "divide"]

CLAIM_MAX_JOBS: Final = 2_000
# The size limit for the arguments of one claim and of the jobs claimed in advance, estimated from
# the last claim.
CLAIM_MAX_BYTES: Final = 4 * 1024 * 1024
FIRST_CLAIM_MAX_JOBS: Final = 500
# If more jobs wait than there are free slots, a claim waits this long for more slots.
LINGER_S: Final = 0.002
# How often a full queue updates how many jobs it claims in advance.
FULL_CHECK_INTERVAL_S: Final = 0.5
# With a backlog, jobs that are shorter than this are claimed in advance for this long.
CLAIM_AHEAD_S: Final = 0.02
# With a backlog, jobs are claimed in advance for the duration of this many claims. The next claim
# begins when half of them are left, and these have to outlast its commit.
BACKLOG_AHEAD_CLAIMS: Final = 3
AHEAD_CLAIMS: Final = 1.5  # the same without a backlog
_MEASURE_MIN_S: Final = 0.001
_MEMORY: Final = 0.7  # weight of the past in the averages
_MEMORY_S: Final = 0.05  # a longer time counts as several measurements of the rate
_NO_WAITER: Final = 1 << 62


class Slots:
    """The slots of one queue."""

    __slots__ = (
        "_ended",
        "_ended_at_s",
        "_freed",
        "_has_backlog",
        "_rate_hz",
        "_shared",
        "_wanted",
        "ahead",
        "ahead_s",
        "asked",
        "claim_max",
        "goes_ahead",
        "least",
        "limit",
        "round_trip_s",
        "taken",
        "turn",
        "wants",
        "weight",
    )

    def __init__(
        self, limit: int, shared: SharedSlots | None = None, *, weight: int = 1, least: int = 0
    ) -> None:
        self.limit: int = limit
        self.weight: int = weight
        self.least: int = least
        self.wants: bool = False  # there are more jobs, as far as is known
        self.turn: float = 0.0  # slots used so far, divided by the weight
        self.asked: int = 0  # by a running claim
        self.goes_ahead: bool = shared is None
        self._shared = shared
        if shared is not None:
            shared.queues.append(self)
        self.taken: int = 0
        self.claim_max: int = FIRST_CLAIM_MAX_JOBS
        self.ahead: int = 0
        self.ahead_s: float = CLAIM_AHEAD_S
        self.round_trip_s: float = 0.005
        self._has_backlog = False
        self._rate_hz = 0.0
        self._ended = 0
        self._ended_at_s = monotonic()
        self._wanted = _NO_WAITER
        self._freed = asyncio.Event()

    @property
    def room(self) -> int:
        """Return how many jobs may be claimed now."""
        room = min(self.limit + self.ahead - self.taken, self.claim_max)
        return room if self._shared is None else min(room, self._shared.room(self))

    @property
    def has_large_jobs(self) -> bool:
        """True if the size of their arguments limits how many jobs a claim takes."""
        return self.claim_max < CLAIM_MAX_JOBS

    @property
    def used(self) -> int:
        """Slots that are taken or requested."""
        return self.taken + self.asked

    def ask(self, attempts: int) -> None:
        """Record the size of a claim that is about to be sent; 0 when it has returned."""
        if self._shared is not None:
            change = attempts - self.asked
            self.asked = attempts
            self._shared.changed(change)

    def take(self, attempts: int) -> None:
        """Record claimed attempts."""
        self.taken += attempts
        if self._shared is not None:
            self.turn += attempts / self.weight
            self._shared.changed(attempts)

    def free(self, attempts: int = 1) -> None:
        """Record attempts that have ended here."""
        self.taken -= attempts
        self._ended += attempts
        if self._shared is not None:
            self._shared.changed(-attempts)
        elif self.limit + self.ahead - self.taken >= self._wanted:
            self._wanted = _NO_WAITER
            self._freed.set()

    def reset_prefetch(self) -> None:
        """Claim nothing in advance until further jobs have ended.

        Call it after jobs were handed back. They would otherwise count as very short jobs, and be
        claimed again at once.
        """
        self.ahead = 0
        self._rate_hz = 0.0
        self._ended = 0
        self.interrupt()  # the wait may be for more room than there can be now

    def wake_if_free(self) -> None:
        """End the wait if enough shared slots are free."""
        if self.room >= self._wanted:
            self._freed.set()

    def interrupt(self) -> None:
        """End `wait_for_room`."""
        self._freed.set()

    async def wait_for_room(self, *, backlog: bool) -> None:
        """Wait until a job can be claimed.

        With a backlog, wait a little longer for a larger claim.
        """
        if not self.wants and self._shared is not None:
            self._shared.begins_to_want(self)
        self.wants = True
        self._has_backlog = backlog
        self._look_ahead()
        # Half of the jobs claimed in advance keep the handlers busy during the next claim.
        if self.room < (half := max(self.ahead // 2, 1)):
            await self._wait(half, FULL_CHECK_INTERVAL_S)
        elif (
            backlog
            and self._shared is None
            and self.room < (wanted := min(max((self.limit + self.ahead) // 4, 1), self.claim_max))
        ):
            await self._wait(wanted, LINGER_S)

    def claim_took(self, seconds: float) -> None:
        """Record the duration of a claim."""
        self.round_trip_s = _MEMORY * self.round_trip_s + (1 - _MEMORY) * min(seconds, 1.0)

    def claim_had(self, jobs: int, args_bytes: int) -> None:
        """Record the size of a claim that has returned jobs."""
        fitting = CLAIM_MAX_BYTES * jobs // max(args_bytes, 1)
        self.claim_max = min(max(fitting, 1), CLAIM_MAX_JOBS)

    def _look_ahead(self) -> None:
        """Update how many jobs to claim in advance."""
        self._measure_rate()
        if self.limit == 1 or not self.goes_ahead:
            self.ahead = 0
            return
        ends_per_claim = self._rate_hz * self.round_trip_s
        if self._has_backlog:
            # Rounded down, so that this is 0 for jobs that take longer than `ahead_s`.
            jobs_per_slot = int(self._rate_hz * self.ahead_s / self.limit)
            wanted = max(int(ends_per_claim * BACKLOG_AHEAD_CLAIMS), jobs_per_slot * self.limit)
        else:
            wanted = int(ends_per_claim * AHEAD_CLAIMS)
        self.ahead = min(wanted, self.claim_max)

    def _measure_rate(self) -> None:
        """Update the moving average of the jobs that end per second."""
        now_s = monotonic()
        elapsed_s = now_s - self._ended_at_s
        if elapsed_s < _MEASURE_MIN_S:
            return
        memory = _MEMORY ** max(elapsed_s / _MEMORY_S, 1.0)
        self._rate_hz = memory * self._rate_hz + (1 - memory) * self._ended / elapsed_s
        self._ended = 0
        self._ended_at_s = now_s

    async def _wait(self, wanted: int, seconds: float) -> None:
        self._wanted = wanted
        self._freed.clear()
        if self._shared is not None:
            self._shared.waiting.add(self)
        try:
            await wait(self._freed, seconds)
        finally:
            self._wanted = _NO_WAITER
            if self._shared is not None:
                self._shared.waiting.discard(self)
