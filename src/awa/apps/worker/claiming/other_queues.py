"""One loop, with one set of slots, for all the queues that a worker doesn't name.

`queue_search.py` finds the queues that have jobs of the worker's kinds, and `queue_turns.py`
decides which of them claims next. A claim takes only such jobs, and no more than can start.
"""

import asyncio
import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from uuid import UUID

from awa.apps.worker.claiming.queue_loop import QueueLoop
from awa.apps.worker.claiming.queue_search import QueueSearch
from awa.apps.worker.claiming.queue_turns import QueueTurns
from awa.apps.worker.claiming.shared_slots import SharedSlots
from awa.apps.worker.context import WorkerContext
from awa.apps.worker.support.options import OtherQueues, QueueOptions
from awa.apps.worker.support.services import kept_alive
from awa.apps.worker.support.status import QueueStatus
from awa.core.all_queues import OTHER_QUEUES
from awa.core.db import run
from awa.core.db.errors import is_lost_connection
from awa.core.db.run import Connection
from awa.core.engine.observing import metrics
from awa.core.engine.working.claim import Claimed
from awa.core.errors import AwaError
from awa.core.support.waiting import wait


class OtherQueuesLoop(QueueLoop):
    """The loop of all queues except the named ones."""

    def __init__(self, worker: WorkerContext, options: OtherQueues) -> None:
        super().__init__(worker, options)
        self._may_claim_ahead = self.slots.goes_ahead = False
        self._others = options
        self._is_listening = False
        self._turns = QueueTurns()
        self._search = QueueSearch(worker, options, self._found)

    async def register(self, conn: Connection, runtime_id: UUID) -> None:
        """Record that this runtime serves all queues, for previews and the doctor."""
        params = {
            "runtime": runtime_id,
            "slots": self.options.max_workers,
            "exceptions": list(self._others.exceptions) or None,
            "common_kinds": sorted(self._others.common_kinds),
        }
        await run.count(conn, "claiming/record_all_queues", params)

    async def run(self) -> None:
        """Search and claim until `stop`."""
        search = kept_alive("queue search", self._search.run)
        searching = asyncio.create_task(search, name="awa queue search")
        try:
            await super().run()
        finally:
            searching.cancel()

    async def has_work(self) -> bool:
        """Return whether a job may be waiting in one of the queues. Raises AwaError."""
        return not await self._search.step() or len(self._turns) > 0

    def jobs_ended(self, queue: str) -> None:
        """Claim from a queue again, because the database has recorded the ends of its jobs."""
        self._turns.jobs_ended(queue)
        self._search.soon()
        self.wake.notify()

    def rate_changed(self, queue: str) -> None:
        """Claim from a queue again, because its rate limit has changed."""
        self._turns.rate_changed(queue)
        self.wake.notify()

    def listen(self, is_listening: bool) -> None:
        """Record whether notifications arrive. If they stop, a connection was lost."""
        if self._is_listening and not is_listening:
            self._search.restart()
        self._is_listening = is_listening

    def status(self, cancel_grace_s: float) -> QueueStatus:
        """Return how many slots are busy and lost. May be called from any thread."""
        status = super().status(cancel_grace_s)
        return replace(status, claims_fail=status.claims_fail or self._search.retry.keeps_failing)

    def _found(self, claimable: Collection[str], blocked: Collection[str]) -> None:
        stands_back = self._worker.suspects.containment.stands_back
        self._turns.keep({queue for queue in claimable if not stands_back(queue)}, blocked)
        for queue in self._search.queues_with_own_jobs:
            self._turns.jobs_found(queue)
        self.wake.notify()

    async def _claim_next(self, limit: int) -> Claimed | AwaError:
        """Claim from the queue whose turn it is."""
        if (turn := self._turns.take(limit)) is None:
            return Claimed([], more=False)
        queue, share = turn
        claimed = await self._claim(queue, share, self._search.own_kinds(queue))
        if isinstance(claimed, AwaError):
            if is_lost_connection(claimed):
                self._search.restart()
            return claimed
        self._search.claimed(queue, claimed.jobs)
        self._turns.claimed(queue, claimed)
        if claimed.jobs or (claimed.throttle is not None and claimed.throttle.why == "rule"):
            self._search.soon()
        if claimed.throttle is not None and claimed.throttle.why != "rule":
            metrics.CLAIMS_LIMITED.add(1, queue, claimed.throttle.why)
        return claimed

    async def _pause(self, claimed: Claimed, *, backlog: bool) -> None:
        """Wait until a queue may claim."""
        while not self._stopping.is_set() and (wait_s := self._turns.wait_s()) > 0:
            self.slots.wants = False
            self.wake.signal.clear()
            await wait(self.wake.signal, None if wait_s == math.inf else wait_s)


def make_loops(
    worker: WorkerContext, queues: Sequence[QueueOptions], max_workers: int | None
) -> dict[str, QueueLoop]:
    """Return the loops of a worker by queue. Only the named queues share `max_workers`."""
    shared = None if max_workers is None else SharedSlots(max_workers)
    return {
        options.queue: OtherQueuesLoop(worker, options)
        if isinstance(options, OtherQueues)
        else QueueLoop(worker, options, shared)
        for options in queues
    }


def other_queues_loop(loops: Mapping[str, QueueLoop]) -> OtherQueuesLoop | None:
    """Return the loop of the other queues, or None if the worker serves only named ones."""
    loop = loops.get(OTHER_QUEUES)
    return loop if isinstance(loop, OtherQueuesLoop) else None
