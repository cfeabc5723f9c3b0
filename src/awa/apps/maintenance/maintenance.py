"""Become the leader, then run the maintenance tasks and the bulk operations."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from uuid import UUID

from awa.apps.maintenance.leader import Leader, Term, Timing
from awa.apps.maintenance.rounds import TERM_END_GRACE_S, Rounds, cancel_all, leader_sleeper
from awa.batch import maintenance_tasks as batch
from awa.batch.report import webhook
from awa.batch.run.runner import Runner
from awa.callbacks import maintenance_tasks as callbacks
from awa.core.db.pool import Pool
from awa.core.db.run import Borrow
from awa.core.engine.maintaining import maintenance_tasks as engine
from awa.core.engine.maintaining.leases import LeaseLost, MaintenanceTask
from awa.core.engine.observing import metrics
from awa.core.engine.working.idle import Sleeper
from awa.core.settings import Settings
from awa.core.support.waiting import Backoff, wait
from awa.cron import maintenance_tasks as cron
from awa.dead_letters import maintenance_tasks as dead_letters
from awa.monitoring import maintenance_tasks as monitoring
from awa.monitoring.notifying.notices import Notifier
from awa.monitoring.notifying.unwritable import WriteAlarm
from awa.rules import maintenance_tasks as rules
from awa.workflows import maintenance_tasks as workflows

CELERY_MAX_ROWS = 2_000


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return all maintenance tasks in the order in which they run, most frequent first."""
    features = (engine, rules, workflows, cron, callbacks, dead_letters, batch, monitoring)
    table = [task for feature in features for task in feature.maintenance_tasks(settings)]
    table.append(
        MaintenanceTask.of_statement("celery-retention", 60.0, CELERY_MAX_ROWS, "celery/expire")
    )
    return sorted(table, key=lambda task: task.interval_s)


ERROR_WAIT_S = 1.0
ERROR_WAIT_MAX_S = 30.0


async def keep_operations(term: Term, pool: Pool, settings: Settings, due: asyncio.Event) -> None:
    """Run bulk operations until the term ends, and sleep until `due` is set.

    Unexpected errors restart the runner.
    """
    pause = Backoff(ERROR_WAIT_S, ERROR_WAIT_MAX_S)
    while not term.is_over:
        try:
            await Runner(pool, term, settings).run(term.ended, due)
        except LeaseLost:
            return
        except Exception as problem:
            metrics.maintenance_failed("batch-operations", problem)
            await wait(term.ended, pause.advance())


class Maintenance:
    """The maintenance role of a node.

    `identity` returns the current runtime id, and `reserved` lends the connection for the lease.
    """

    def __init__(
        self,
        pool: Pool,
        identity: Callable[[], UUID],
        settings: Settings,
        *,
        reserved: Borrow | None = None,
        table: Sequence[MaintenanceTask] | None = None,
        sleeper: Sleeper | None = None,
        operations_due: asyncio.Event | None = None,
    ) -> None:
        self._pool = pool
        self._reserved = reserved
        self._identity = identity
        self._settings = settings
        self._timing = Timing.of(settings)
        self._maintenance_tasks = tuple(maintenance_tasks(settings) if table is None else table)
        self._sleeper = sleeper or leader_sleeper()
        self._operations_due = operations_due

    async def run(self, stop: asyncio.Event) -> None:
        """Run maintenance whenever this process is the leader, until `stop` is set."""
        leader = Leader(self._reserved or self._pool, self._identity, self._timing)
        alarm = WriteAlarm(self._pool, self._settings, lambda: leader.led_since_s)
        watching = asyncio.create_task(alarm.run(stop), name="awa-write-alarm")
        try:
            while term := await leader.wait_for_term(stop):
                await self._lead(leader, term, self._pool, stop)
        finally:
            await cancel_all([watching])

    async def _lead(self, leader: Leader, term: Term, pool: Pool, stop: asyncio.Event) -> None:
        """Run the maintenance tasks until the term ends or `stop` is set."""
        metrics.leading(True)
        stopping = asyncio.create_task(_end_with(stop, term), name="awa-maintenance-stop")
        table = [
            replace(task, run_once=partial(leader.if_in_contact, task.run_once))
            if task.name == "rescue"
            else task
            for task in self._maintenance_tasks
        ]
        rounds = Rounds(
            table,
            term,
            pool,
            self._settings,
            self._sleeper,
            operations_due=self._operations_due,
        )
        parts = {
            "awa-maintenance-lease": leader.keep(term),
            "awa-webhook": webhook.keep_sending(pool, self._settings, term.ended),
            "awa-notices": Notifier(pool, self._settings, term).run(term.ended),
            "awa-maintenance-rounds": rounds.run(),
            "awa-batch-operations": keep_operations(
                term, pool, self._settings, rounds.operations_due
            ),
        }
        tasks = [asyncio.create_task(part, name=name) for name, part in parts.items()]
        try:
            await term.ended.wait()
            rounds.end()
            await asyncio.wait(tasks, timeout=2 * TERM_END_GRACE_S)
        finally:
            await cancel_all([*tasks, stopping])
            term.end()
            metrics.leading(False)
            await leader.give_back(term)


async def _end_with(stop: asyncio.Event, term: Term) -> None:
    await stop.wait()
    term.end()
