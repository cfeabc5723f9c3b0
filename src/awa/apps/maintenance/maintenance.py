"""Run maintenance: become the leader, then run the duties and the batch operations.

The pool is separate from the worker's, whose connections may all be in use. Maintenance needs no
worker.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from uuid import UUID

from awa.apps.maintenance.leader import Leader, Term, Timing
from awa.apps.maintenance.rounds import TERM_END_GRACE_S, Rounds, leader_sleeper
from awa.batch import duties as batch
from awa.batch import webhook
from awa.batch.runner.runner import Runner
from awa.callbacks import duties as callbacks
from awa.core.db.pool import Pool, pool_like
from awa.core.engine import duties as engine
from awa.core.engine import metrics
from awa.core.engine.idle import Sleeper
from awa.core.engine.leases import Duty, LeaseLost
from awa.core.settings import Settings
from awa.core.waiting import wait
from awa.cron import duties as cron
from awa.dead_letters import duties as dead_letters
from awa.monitoring import duties as monitoring
from awa.rules import duties as rules
from awa.workflows import duties as workflows

# For the lease, for batch operations, and a spare one.
OTHER_CONNECTIONS = 3
CELERY_MAX_ROWS = 2_000


@asynccontextmanager
async def own_pool(pool: Pool, duties: int) -> AsyncIterator[Pool]:
    """Yield a pool for the same database with a connection for each duty."""
    own = pool_like(pool, duties + OTHER_CONNECTIONS)
    try:
        # If the database is down, the election waits for it.
        await own.open(wait=False)
        yield own
    finally:
        await own.close()


def duties(settings: Settings) -> list[Duty]:
    """Return the duties of all features. A round runs them in this order, frequent ones first."""
    features = (engine, rules, workflows, cron, callbacks, dead_letters, batch, monitoring)
    table = [duty for feature in features for duty in feature.duties(settings)]
    table.append(Duty.of_statement("celery-retention", 60.0, CELERY_MAX_ROWS, "celery/expire"))
    return sorted(table, key=lambda duty: duty.interval_s)


ERROR_WAIT_S = 1.0
ERROR_WAIT_MAX_S = 30.0


async def keep_operations(term: Term, pool: Pool, settings: Settings, due: asyncio.Event) -> None:
    """Run batch operations until the term ends, and sleep until `due` is set.

    Unexpected errors restart the runner.
    """
    wait_s = ERROR_WAIT_S
    while not term.is_over:
        try:
            await Runner(pool, term, settings).run(term.ended, due)
        except LeaseLost:
            return
        except Exception as problem:
            metrics.duty_failed("batch-operations", problem)
            await wait(term.ended, wait_s)
            wait_s = min(wait_s * 2, ERROR_WAIT_MAX_S)


class Maintenance:
    """The maintenance role of a node. `identity` returns the current runtime id."""

    def __init__(
        self,
        pool: Pool,
        identity: Callable[[], UUID],
        settings: Settings,
        *,
        table: Sequence[Duty] | None = None,
        sleeper: Sleeper | None = None,
        operations_due: asyncio.Event | None = None,
    ) -> None:
        self._pool = pool
        self._identity = identity
        self._settings = settings
        self._timing = Timing.of(settings)
        self._duties = tuple(duties(settings) if table is None else table)
        self._sleeper = sleeper or leader_sleeper()
        self._operations_due = operations_due

    async def run(self, stop: asyncio.Event) -> None:
        """Run maintenance whenever this process is the leader, until `stop` is set."""
        async with own_pool(self._pool, len(self._duties)) as pool:
            leader = Leader(pool, self._identity, self._timing)
            while term := await leader.wait_for_term(stop):
                await self._lead(leader, term, pool, stop)

    async def _lead(self, leader: Leader, term: Term, pool: Pool, stop: asyncio.Event) -> None:
        """Run the duties until the term ends or `stop` is set."""
        metrics.leading(True)
        stopping = asyncio.create_task(_end_with(stop, term), name="awa-maintenance-stop")
        rounds = Rounds(
            self._duties,
            term,
            pool,
            self._settings,
            self._sleeper,
            operations_due=self._operations_due,
        )
        tasks = [
            asyncio.create_task(leader.keep(term), name="awa-maintenance-lease"),
            asyncio.create_task(
                webhook.keep_sending(pool, self._settings, term.ended), name="awa-webhook"
            ),
            asyncio.create_task(rounds.run(), name="awa-maintenance-rounds"),
            asyncio.create_task(
                keep_operations(term, pool, self._settings, rounds.operations_due),
                name="awa-batch-operations",
            ),
        ]
        try:
            await term.ended.wait()
            rounds.end()
            await asyncio.wait(tasks, timeout=2 * TERM_END_GRACE_S)
        finally:
            await _cancel([*tasks, stopping])
            term.end()
            metrics.leading(False)
            await leader.give_back(term)


async def _end_with(stop: asyncio.Event, term: Term) -> None:
    await stop.wait()
    term.end()


async def _cancel(tasks: Sequence[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
