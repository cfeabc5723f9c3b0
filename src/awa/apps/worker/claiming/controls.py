"""Apply pauses and rate limits to the time between a job's claim and its start.

The database enforces both only in claims. So at a pause of a queue or of its release, the worker
hands back its unstarted jobs. Under a rate limit, it doesn't prefetch.

Any role can send a notification. The notification of a pause therefore only delays the starts of
jobs, until the worker has read the controls from the database.
"""

import asyncio
from collections.abc import Mapping
from typing import Final

from awa.apps.worker.claiming.other_queues import other_queues_loop
from awa.apps.worker.claiming.queue_loop import QueueLoop
from awa.apps.worker.context import WorkerContext
from awa.apps.worker.processes.pool import Processes
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.errors import AwaError
from awa.core.support.waiting import wait

# How often a worker that has unstarted jobs and gets no notifications reads the controls.
POLL_S: Final = 0.25
# How long a notification delays starts if the database doesn't respond.
SUSPEND_MAX_S: Final = 3.0


class Controls:
    """Applies pauses and rate limits to the queues of one worker."""

    def __init__(
        self, worker: WorkerContext, loops: Mapping[str, QueueLoop], processes: Processes
    ) -> None:
        self._worker = worker
        self._loops = loops
        self._others = other_queues_loop(loops)
        self._processes = processes
        self._check_wanted = asyncio.Event()
        self._is_listening = False
        self._paused_queues: list[str] = []

    def receive(self, message: Mapping[str, object]) -> None:
        """Handle a control message, which may come from awa.announce_control."""
        match message:
            case {"paused_queue": str(queue)} if loop := self._loop_of(queue):
                loop.runners.suspend(SUSPEND_MAX_S)
                self._check_wanted.set()
            case {"paused_release": str(release)} if release == self._worker.settings.release:
                for loop in self._loops.values():
                    loop.runners.suspend(SUSPEND_MAX_S)
                self._check_wanted.set()
            case {"changed_rate": str(queue)} if queue in self._loops:
                self._check_wanted.set()
            case {"changed_rate": str(queue)} if self._others is not None:
                self._others.rate_changed(queue)

    def listen(self, is_listening: bool) -> None:
        """Record whether notifications arrive. Some may have been missed in between."""
        self._is_listening = is_listening
        self._check_wanted.set()

    async def run(self) -> None:
        """Apply the controls until cancelled."""
        retry = Retry("reading pauses and rate limits")
        self._check_wanted.set()
        while True:
            # A job that was in its middleware at the pause may still begin to wait for a process.
            polls = not self._is_listening or bool(self._paused_queues)
            is_wanted = await wait(self._check_wanted, POLL_S if polls else None)
            self._check_wanted.clear()
            if is_wanted or self._may_start_jobs():
                try:
                    await self._check()
                except AwaError as problem:
                    await retry.after(problem)
                    self._check_wanted.set()
                else:
                    retry.succeeded()

    def _loop_of(self, queue: str) -> QueueLoop | None:
        return self._loops.get(queue, self._others)

    def _may_start_jobs(self) -> bool:
        """Return whether a job could start without a new claim."""
        return bool(self._processes.waiting) or any(
            loop.has_unstarted or loop.latest_claim.is_in_flight for loop in self._loops.values()
        )

    async def _check(self) -> None:
        ledger = self._worker.ledger
        loops = dict(self._loops)
        if self._others is not None:
            in_use = {self._others.latest_claim.queue, *(attempt.row.queue for attempt in ledger)}
            loops = dict.fromkeys(in_use, self._others) | loops
        params = {"queues": list(loops), "runtime": ledger.runtime_id}
        async with connection(self._worker.pool) as conn:
            rows = await run.rows(conn, "worker/queue_controls", params)
        for row in rows:
            loops[row["queue"]].note_rate_limit(exists=row["has_rate_limit"])
        self._paused_queues = [row["queue"] for row in rows if row["is_paused"]]
        for queue in self._paused_queues:
            positions = {attempt.row.lane_seq for attempt in ledger if attempt.row.queue == queue}
            loops[queue].hand_back_at_pause(queue, positions)
            self._processes.hand_back_these(ledger, positions)
        if not self._check_wanted.is_set():  # otherwise, a pause may be newer than this result
            for loop in self._loops.values():
                loop.runners.resume()
