"""Divide the slots of a worker among its queues.

A queue *wants* slots while it has jobs waiting. Queues that want slots divide them by weight,
within `min_workers` and `max_workers`. Slots that a queue doesn't need are lent to others, except
for its `min_workers`. Running jobs are never interrupted: lent slots return when they are free.
"""

from collections.abc import Sequence
from typing import Protocol


class SharingQueue(Protocol):
    """A queue that uses shared slots."""

    least: int  # min_workers
    limit: int  # max_workers
    weight: int
    wants: bool
    turn: float  # slots used so far, divided by the weight; the lowest is served first

    @property
    def used(self) -> int:
        """Slots that are taken, or requested by a running claim."""

    def wake_if_free(self) -> None:
        """End the queue's wait if enough slots are free."""


class SharedSlots:
    """The slots that the queues of a worker share."""

    def __init__(self, total: int) -> None:
        self.total = total
        self.used: int = 0  # taken, or requested by a running claim
        self.queues: list[SharingQueue] = []
        self.waiting: set[SharingQueue] = set()

    def changed(self, slots: int) -> None:
        """Change the number of used slots."""
        self.used += slots
        if slots < 0 and self.waiting and self.used < self.total:
            for queue in list(self.waiting):
                queue.wake_if_free()

    def begins_to_want(self, queue: SharingQueue) -> None:
        """Record that a queue has jobs again. It gets no credit for the time without jobs."""
        others = [other.turn for other in self.queues if other.wants and other is not queue]
        queue.turn = max(queue.turn, min(others, default=0.0))

    def room(self, queue: SharingQueue) -> int:
        """Return how many more slots the queue may use now."""
        others = [other for other in self.queues if other is not queue]
        kept_free = sum(max(0, other.least - other.used) for other in others)
        free = self.total - self.used - kept_free
        if free <= 0:
            return 0

        rivals = [other for other in others if other.wants]
        divisible = self.total - sum(_occupied(other) for other in others if not other.wants)
        shares = divide(divisible, [queue, *rivals])
        own_deficit = shares[queue] - queue.used
        rivals_deficit = sum(max(0.0, shares[rival] - _occupied(rival)) for rival in rivals)

        # Any queue may borrow the slots that its rivals don't need to reach their shares.
        spare = max(0, int(free - rivals_deficit))
        if own_deficit <= 0:
            return spare

        # Queues below their shares split the free slots in proportion to their deficits.
        portion = int(free * own_deficit / (own_deficit + rivals_deficit))
        if portion or spare:
            return max(portion, spare)

        # Portions of less than a slot are rounded down, so those queues take single slots in turn.
        earlier = [
            rival for rival in rivals if rival.used < shares[rival] and rival.turn < queue.turn
        ]
        return 1 if len(earlier) < free else 0


def _occupied(queue: SharingQueue) -> int:
    """Return how many slots a queue uses or keeps for itself."""
    return max(queue.used, queue.least)


def divide(slots: float, queues: Sequence[SharingQueue]) -> dict[SharingQueue, float]:
    """Divide the slots by weight, within each queue's limits."""
    shares: dict[SharingQueue, float] = {}
    while remaining := [queue for queue in queues if queue not in shares]:
        unit = (slots - sum(shares.values())) / sum(queue.weight for queue in remaining)
        by_weight = {queue: unit * queue.weight for queue in remaining}
        # A queue that reaches a limit gets that limit, and the others divide the rest again.
        if above := [queue for queue in remaining if by_weight[queue] > queue.limit]:
            shares |= {queue: queue.limit for queue in above}
        elif below := [queue for queue in remaining if by_weight[queue] < queue.least]:
            shares |= {queue: queue.least for queue in below}
        else:
            shares |= by_weight
    return shares
