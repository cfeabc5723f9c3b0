"""The slots in which the jobs of a queue can run, and the queues that have them now."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final, TypedDict
from uuid import UUID

from awa.core.db.run import Row

SHARED_WITH_MAX_QUEUES: Final = 10


class Slots(TypedDict):
    """The workers of a queue and their slots.

    Attributes:
        workers: The workers that serve the queue.
        slots: Their slots, including the shared ones.
        free_slots: Those of them in which no job runs.
        shared_slots: Those that other queues can take, under `max_workers` or `all_queues`.
        shared_with: The other queues that have the most of the shared slots, and how many.
    """

    workers: int
    slots: int
    free_slots: int
    shared_slots: int
    shared_with: dict[str, int]


class SlotUse:
    """The slots of all workers, from the rows of queues/worker_slots and engine/running."""

    def __init__(self, workers: Sequence[Row], running: Sequence[Row]) -> None:
        self.running_queues = {row["queue"] for row in running}
        self._workers = {row["id"]: row for row in workers}
        # By worker, the running jobs of the queues that it names, and of the others.
        self._named: dict[UUID, Counter[str]] = defaultdict(Counter)
        self._unnamed: dict[UUID, Counter[str]] = defaultdict(Counter)
        for row in running:
            if worker := self._workers.get(row["runtime_id"]):
                used = self._named if row["queue"] in worker["queues"] else self._unnamed
                used[worker["id"]][row["queue"]] = row["jobs"]
        # A thousand queues usually have the same workers.
        self._sums: dict[frozenset[UUID], tuple[int, int, dict[str, int]]] = {}

    def of(self, queue: str, naming: Sequence[UUID], taking: Sequence[UUID]) -> Slots:
        """Return the slots of a queue, given the workers that name it and that take all queues."""
        # Inside a caller's transaction, a worker can stop between two statements.
        naming = [worker for worker in naming if worker in self._workers]
        taking = [worker for worker in taking if worker in self._workers]
        slots, free, busiest = self._of_all_queues(frozenset(taking))
        shared = slots
        users = Counter(busiest)
        for worker in naming:
            limit = self._workers[worker]["queues"][queue]
            total = self._workers[worker]["max_workers"]
            used = self._named[worker]
            room = limit - used[queue]
            if total is not None:
                room = min(room, total - used.total())
                shared += limit
                users.update(used)
            slots += limit
            free += max(0, room)
        del users[queue]
        return Slots(
            workers=len(naming) + len(taking),
            slots=slots,
            free_slots=free,
            shared_slots=shared,
            shared_with=dict(users.most_common(SHARED_WITH_MAX_QUEUES)),
        )

    def _of_all_queues(self, workers: frozenset[UUID]) -> tuple[int, int, dict[str, int]]:
        """Return the workers' slots for all queues, the free ones, and their busiest queues."""
        if workers not in self._sums:
            slots = sum(self._workers[worker]["all_queues_slots"] for worker in workers)
            used: Counter[str] = Counter()
            for worker in workers:
                used.update(self._unnamed[worker])
            busiest = dict(used.most_common(SHARED_WITH_MAX_QUEUES + 1))
            self._sums[workers] = slots, max(0, slots - used.total()), busiest
        return self._sums[workers]
