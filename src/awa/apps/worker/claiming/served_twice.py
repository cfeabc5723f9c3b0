"""Warn about queues that have their own worker, and are also served with `--all-queues`."""

import asyncio
from typing import Final

from awa.apps.worker.context import WorkerContext
from awa.apps.worker.support.pacing import Retry
from awa.core.all_queues import served_twice_words
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.units.formatting import quantity

CHECK_INTERVAL_S: Final = 5.0
CHECK_MAX_QUEUES: Final = 1_000
LOGGED_MAX_QUEUES: Final = 5

log = Log("awa.worker")


class ServedTwiceLog:
    """Logs each such queue of a worker once, and sums up those beyond the first few.

    Every worker checks when it starts. Only one that `serves_all` queues keeps checking.
    """

    def __init__(self, worker: WorkerContext, *, serves_all: bool) -> None:
        self._worker = worker
        self._serves_all = serves_all
        self._logged: set[str] = set()
        self._has_summed_up = False

    async def run(self) -> None:
        """Check until cancelled, or until nothing more would be logged."""
        retry = Retry("looking for queues that are served twice")
        while not self._has_summed_up:
            try:
                await self._check()
            except AwaError as problem:
                await retry.after(problem)
                continue
            retry.succeeded()
            if not self._serves_all:
                return
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _check(self) -> None:
        params = {"runtime": self._worker.ledger.runtime_id, "max_rows": CHECK_MAX_QUEUES}
        async with connection(self._worker.pool) as conn:
            rows = await run.rows(conn, "engine/served_twice", params)
        new = [row["queue"] for row in rows if row["queue"] not in self._logged]
        room = LOGGED_MAX_QUEUES - len(self._logged)
        for queue in new[:room]:
            self._logged.add(queue)
            log.warning("%s. %s %s To limit it: %s", *served_twice_words(queue))
        if rest := new[room:]:
            self._has_summed_up = True
            log.warning(
                "the same applies to %s; to list such queues, run: awa doctor",
                quantity(len(rest), "more queue"),
            )
