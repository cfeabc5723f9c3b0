"""Hand back the jobs that were claimed before a new rule and haven't started, and confirm that.

Later claims obey the rule by themselves. See awa.confirm_rule, which waits for the confirmation.
"""

import asyncio
from collections.abc import Collection
from time import monotonic
from typing import Final

from awa.apps.worker.attempts.attempt import ENDED
from awa.apps.worker.attempts.results import RETURNED
from awa.apps.worker.claiming.queue_loop import QueueLoop
from awa.apps.worker.context import WorkerContext
from awa.apps.worker.processes.pool import Processes
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.errors import AwaError
from awa.core.support.waiting import wait

# How often a worker that has attempts and gets no notifications looks for new rules.
POLL_S: Final = 0.5
CLAIM_CHECK_S: Final = 0.001
REPORT_CHECK_S: Final = 0.005
REPORT_MAX_S: Final = 0.5


class NewRules:
    """Confirms new rules for one worker."""

    def __init__(
        self, worker: WorkerContext, loops: Collection[QueueLoop], processes: Processes
    ) -> None:
        self._processes = processes
        self._worker = worker
        self._loops = loops
        self._announced = asyncio.Event()
        self._is_listening = False

    def announce(self) -> None:
        """Look for new rules now."""
        self._announced.set()

    def listen(self, is_listening: bool) -> None:
        """Record whether notifications arrive. Some may have been missed in between."""
        self._is_listening = is_listening
        self.announce()

    async def run(self) -> None:
        """Confirm rules until cancelled."""
        retry = Retry("confirming rules")
        while True:
            announced = await wait(self._announced, None if self._is_listening else POLL_S)
            self._announced.clear()
            if announced or self._worker.ledger.open:
                try:
                    await self._confirm()
                except AwaError as problem:
                    await retry.after(problem)
                    self.announce()
                else:
                    retry.succeeded()

    async def _confirm(self) -> None:
        pool = self._worker.pool
        runtime_params = {"runtime": self._worker.ledger.runtime_id}
        async with connection(pool) as conn:
            rules = await run.value(conn, "worker/new_rules", runtime_params)
        if not rules:
            return
        seen_s = monotonic()
        while any(loop.latest_claim.since_s <= seen_s for loop in self._loops):  # noqa: ASYNC110
            await asyncio.sleep(CLAIM_CHECK_S)
        params = {**runtime_params, "rules": rules}
        if self._processes.waiting or any(loop.has_unstarted for loop in self._loops):
            async with connection(pool) as conn:
                matching = set(await run.value(conn, "worker/attempts_under", params))
            await self._hand_back(matching)
        async with connection(pool) as conn:
            await run.count(conn, "worker/confirm_rules", params)

    async def _hand_back(self, positions: set[int]) -> None:
        """Hand back the unstarted jobs, and wait until the scan of an operation can find them."""
        ledger = self._worker.ledger
        for loop in self._loops:
            loop.hand_back_these(positions)
        self._processes.hand_back_these(ledger, positions)
        until_s = monotonic() + REPORT_MAX_S
        while monotonic() < until_s:
            await asyncio.sleep(REPORT_CHECK_S)
            if not any(attempt.state is ENDED and attempt.ending is RETURNED for attempt in ledger):
                break
