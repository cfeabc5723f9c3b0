"""Check all sleeping queues together, because a notification can get lost."""

import asyncio
from collections.abc import Collection
from time import monotonic
from typing import Final

from awa.apps.worker.context import WorkerContext
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.engine.working import idle
from awa.core.engine.working.idle import Sleeper
from awa.core.errors import AwaError
from awa.core.logs import Log

CALL_MAX_QUEUES: Final = 100
# A queue that has slept for less than this part of the interval has only just claimed.
RECENT_SHARE: Final = 0.1

log = Log("awa.worker")


async def check_idle_queues(worker: WorkerContext, sleepers: Collection[Sleeper]) -> None:
    """Wake the queues that have work, until cancelled."""
    interval_s = max(idle.ANNOUNCED_SLEEP_S, worker.settings.poll_max_ms / 1e3)
    for sleeper in sleepers:
        sleeper.is_checked = True  # it may now sleep without a timeout
    while True:
        await asyncio.sleep(interval_s)
        cutoff_s = monotonic() - RECENT_SHARE * interval_s
        # `asleep_since_s` is infinite for a queue that is awake or has its own timeout.
        asleep = {queue.name: queue for queue in sleepers if queue.asleep_since_s <= cutoff_s}
        names = list(asleep)
        for first in range(0, len(names), CALL_MAX_QUEUES):
            for name in await _queues_to_wake(worker, names[first : first + CALL_MAX_QUEUES]):
                asleep[name].notify()


async def _queues_to_wake(worker: WorkerContext, queues: list[str]) -> list[str]:
    """Return the queues that may have work, or all of them if the check fails."""
    params = {"queues": queues, "runtime": worker.ledger.runtime_id}
    try:
        async with connection(worker.pool) as conn:
            return list(await run.value(conn, "worker/queues_to_wake", params))
    except AwaError as problem:  # their own claims report it
        log.debug("checking the idle queues failed: %s", problem)
        return queues
