"""`awa worker run --burst`: the supervisor asks its processes until none of them has work."""

import asyncio
from collections.abc import Collection
from typing import Final

from awa.apps.supervisor.supervisor import Supervisor
from awa.apps.worker.claiming.other_queues import other_queues_loop
from awa.apps.worker.runtime import Worker
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.db.reading import bounded
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError

CHECK_INTERVAL_S: Final = 0.2
CHECK_MAX_S: Final = 30.0


async def run_burst(supervisor: Supervisor, *, maintains: bool) -> None:
    """Start the processes, and return when no job is due or running.

    A job can enqueue another one in a database that has just been checked. So all processes must be
    without work twice in a row, and must have claimed nothing in between.
    """
    await supervisor.start()
    before = None
    while True:
        workers = [
            process
            for process in supervisor.processes
            if process.is_working and not process.is_maintenance
        ]
        claimed = {
            worker.pid: await worker.request("claimed_if_done", CHECK_MAX_S, maintains)
            for worker in workers
        }
        if claimed and None not in claimed.values() and claimed == before:
            return
        before = claimed
        await asyncio.sleep(CHECK_INTERVAL_S)


async def claimed_if_done(workers: Collection[Worker], *, maintains: bool) -> int | None:
    """Return how many jobs the workers of a process have claimed, or None if they have work."""
    if any(worker.ledger.open for worker in workers):
        return None
    for worker in workers:
        others = other_queues_loop(worker.queues)
        params = {
            "queues": [queue for queue, loop in worker.queues.items() if loop is not others],
            "runtime": worker.runtime_id,
            "maintains": maintains,
        }
        try:
            async with (
                connection(worker.pool) as conn,
                bounded(conn, "looking for due jobs", "run: awa doctor"),
            ):
                if await run.value(conn, "claiming/has_work", params) is not False:
                    return None
            # Afterwards, so that it finds a deferred job that has entered its lane meanwhile.
            if others is not None and await others.has_work():
                return None
        except AwaError as problem:
            metrics.trouble("looking for due jobs", problem, CHECK_INTERVAL_S)
            return None
    return sum(loop.claimed_jobs for worker in workers for loop in worker.queues.values())
