"""Run the leader's maintenance tasks when they have something to do.

Each round is one transaction. It reads when each task is due, and runs the due tasks unless they
would find no work. A task that found work, failed or took long leaves the rounds, and runs in
transactions of its own until it has nothing to do again. So a slow task doesn't delay the others,
and an idle leader makes few transactions.
"""

import asyncio
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from awa.apps.maintenance.leader import Term
from awa.core.db import run
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import Pool, connection
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining.leases import STATEMENT_MAX_MS, LeaseLost, MaintenanceTask
from awa.core.engine.observing import metrics
from awa.core.engine.working.idle import ANNOUNCED_SLEEP_S, PollPolicy, Sleeper
from awa.core.settings import Settings
from awa.core.support.waiting import Backoff, wait
from awa.workflows.maintenance_tasks import undo_s_of

BACKOFF_MAX_S: Final = 30.0
# Added to the statement timeout before a maintenance task without any response is cancelled.
HANGING_EXTRA_S: Final = 5.0
# A maintenance task that takes longer leaves the rounds.
SHARED_MAX_S: Final = 0.1
# Periodic maintenance tasks run less often while they have nothing to do.
QUIET_INTERVAL_S: Final = 10.0
# How often the leader checks for work while it is woken all the time, or gets no notifications.
CHECK_MIN_S: Final = 0.2
CHECK_MAX_S: Final = 1.0
POLL_POLICY: Final = PollPolicy(busy_after_finds=3, idle_after_sleeps=25, short_sleep_s=CHECK_MIN_S)
# The leader listens like a worker of this queue, which can't have jobs.
LEADER_QUEUE: Final = ""
BATCH_OPERATIONS: Final = "batch-operations"
# How long running maintenance tasks may take at the end of a term before they are cancelled and
# rolled back.
TERM_END_GRACE_S: Final = 5.0


def leader_sleeper() -> Sleeper:
    """Return the sleeper that the triggers `wake_leader` wake."""
    return Sleeper(LEADER_QUEUE, CHECK_MIN_S, CHECK_MAX_S, POLL_POLICY)


def runner_sleeper() -> Sleeper:
    """Return the sleeper whose signal the trigger `wake_runner` sets."""
    return Sleeper("\toperations", CHECK_MIN_S, CHECK_MAX_S, POLL_POLICY)


@dataclass(slots=True)
class TaskSchedule:
    """When a maintenance task runs next, by this process's monotonic clock."""

    task: MaintenanceTask
    alone: bool  # outside of the rounds
    next_s: float = 0.0
    earliest_s: float = 0.0
    early_s: float = 1.0  # periodic tasks may run a little early, together with others
    timed: bool = False  # the agenda knows when it has work
    has_worked: bool = False
    failures: int = 0
    running: asyncio.Task[None] | None = None

    def ended(self, began_s: float, count: int) -> None:
        """Plan the next run after a successful one."""
        interval_s = self.task.interval_s
        if self.task.pace_s:
            interval_s = min(interval_s, self.task.pace_s())
        self.failures = 0
        self.alone = (
            count > 0
            or time.monotonic() - began_s > SHARED_MAX_S
            or self.task.statement_max_ms != STATEMENT_MAX_MS
        )
        self.earliest_s = began_s + (0.0 if count >= self.task.bound else interval_s)
        quiet_s = began_s + max(interval_s, QUIET_INTERVAL_S)
        is_prompt = count or self.timed or self.task.keeps_pace
        self.next_s = self.earliest_s if is_prompt else quiet_s
        self.has_worked |= count > 0
        if self.task.first_interval_s and not self.has_worked:
            self.next_s = self.earliest_s = began_s + self.task.first_interval_s

    def failed(self, problem: Exception) -> None:
        """Plan the next run after an error. The maintenance task waits longer each time."""
        metrics.maintenance_failed(self.task.name, problem)
        self.failures += 1
        self.alone = True
        longest_s = max(BACKOFF_MAX_S, self.task.interval_s)
        pause_s = Backoff(self.task.interval_s, longest_s).after(self.failures)
        self.next_s = self.earliest_s = time.monotonic() + pause_s


class Rounds:
    """One term's maintenance tasks. `operations_due` is set when an operation can continue."""

    def __init__(
        self,
        table: Sequence[MaintenanceTask],
        term: Term,
        pool: Pool,
        settings: Settings,
        sleeper: Sleeper,
        *,
        operations_due: asyncio.Event | None = None,
    ) -> None:
        self.operations_due = operations_due or asyncio.Event()
        self._plans = [
            TaskSchedule(task, task.statement_max_ms != STATEMENT_MAX_MS) for task in table
        ]
        self._term = term
        self._pool = pool
        self._sleeper = sleeper
        self._params = {
            "stale_after_s": settings.runtime_stale_s,
            "check_s": ANNOUNCED_SLEEP_S,
            "undo_s": undo_s_of(settings),
        }

    async def run(self) -> None:
        """Run the maintenance tasks until the term ends."""
        trouble = Backoff(CHECK_MIN_S, BACKOFF_MAX_S)
        try:
            while not self._term.is_over:
                try:
                    await self._round_and_sleep()
                except LeaseLost:
                    return
                except Exception as problem:  # a database error outside of any task
                    pause_s = trouble.advance()
                    metrics.trouble("maintenance", problem, pause_s)
                    await wait(self._term.ended, pause_s)
                else:
                    if trouble.reset():
                        metrics.recovered()
        finally:
            await self._end()

    def end(self) -> None:
        """Wake the sleeping loops, because the term has ended."""
        self._sleeper.notify()
        self.operations_due.set()

    async def _round_and_sleep(self) -> None:
        woken = self._sleeper.begin()
        next_s = await self._round()
        if woken:
            self._sleeper.found()
            await wait(self._term.ended, min(CHECK_MIN_S, next_s - time.monotonic()))
        if not self._term.is_over:
            await self._sleeper.sleep(next_s - time.monotonic())

    async def _round(self) -> float:
        """Run the maintenance tasks that are due, and return when the next one is."""
        current: TaskSchedule | None = None
        alone: list[TaskSchedule] = []
        try:
            async with connection(self._pool) as conn, conn.transaction():
                await self._term.enter(conn)
                agenda = await run.row(conn, "maintenance/agenda", self._params)
                assert agenda is not None
                needless = agenda.pop("needless")
                operations_s = self._follow(agenda)
                for plan in self._due():
                    if plan.task.name in needless:
                        plan.ended(time.monotonic(), 0)
                    elif plan.alone:
                        alone.append(plan)
                    elif await _run_shared(current := plan, conn):
                        break  # commit its changes before the others run
        except LeaseLost:
            raise
        except Exception as problem:
            if current is None:
                raise
            current.failed(problem)
            return time.monotonic()
        finally:
            for plan in alone:  # only now, so that an idle leader needs one connection
                plan.running = asyncio.create_task(self._run_alone(plan))
        return min([operations_s, *(plan.next_s for plan in self._plans if plan.running is None)])

    def _follow(self, agenda: Row) -> float:
        """Plan the tasks on the agenda. Returns when the next bulk operation is due."""
        now_s = time.monotonic()
        at_s = {name: math.inf if due is None else now_s + due for name, due in agenda.items()}
        for plan in self._plans:
            if (next_s := at_s.get(plan.task.name)) is not None:
                plan.next_s = max(plan.earliest_s, next_s)
                plan.early_s = 0.0
                plan.timed = agenda[plan.task.name] != 0  # 0 only means that it may have work
        if at_s[BATCH_OPERATIONS] > now_s:
            return at_s[BATCH_OPERATIONS]
        self._expect_work()
        self.operations_due.set()
        return math.inf

    def _expect_work(self) -> None:
        if isinstance(self._pool, OwnPool):
            self._pool.expect_work()

    def _due(self) -> list[TaskSchedule]:
        now_s = time.monotonic()
        return [
            plan
            for plan in self._plans
            if plan.running is None and plan.next_s - plan.early_s <= now_s
        ]

    async def _run_alone(self, plan: TaskSchedule) -> None:
        """Run a maintenance task in its own transactions until it has nothing to do."""
        while plan.alone and not self._term.is_over:
            began_s = time.monotonic()
            try:
                count = await run_bounded(plan.task, self._term, self._pool)
                plan.ended(began_s, count)
                if count and plan.timed:
                    self._expect_work()
                if plan.timed and not count:
                    break  # even if it was slow, because only a round reads the agenda
            except LeaseLost:
                break
            except Exception as problem:
                plan.failed(problem)
            if plan.alone:
                await wait(self._term.ended, plan.next_s - time.monotonic())
        plan.running = None
        self._sleeper.notify()

    async def _end(self) -> None:
        """Let the running maintenance tasks end, then cancel them and roll them back."""
        tasks = [plan.running for plan in self._plans if plan.running is not None]
        if tasks:
            await asyncio.wait(tasks, timeout=TERM_END_GRACE_S)
        await cancel_all(tasks)
        await self._sleeper.wake_up()


async def _run_shared(plan: TaskSchedule, conn: Connection) -> bool:
    """Run a maintenance task in the transaction of a round. Returns whether it found work."""
    began_s = time.monotonic()
    async with asyncio.timeout(STATEMENT_MAX_MS / 1000 + HANGING_EXTRA_S):
        count = await plan.task.run_once(conn, now=None)
    plan.ended(began_s, count)
    metrics.MAINTENANCE_TASK_S.observe(time.monotonic() - began_s, plan.task.name)
    return count > 0


async def run_bounded(task: MaintenanceTask, term: Term, pool: Pool) -> int:
    """Run a maintenance task in its own transaction, inside the barrier, with a time limit."""
    began_s = time.monotonic()
    async with asyncio.timeout(task.statement_max_ms / 1000 + HANGING_EXTRA_S):
        async with connection(pool) as conn, conn.transaction():
            await term.enter(conn)
            if task.statement_max_ms != STATEMENT_MAX_MS:
                await run.row(conn, "batch/bounds", {"statement_ms": task.statement_max_ms})
            count = await task.run_once(conn, now=None)
    metrics.MAINTENANCE_TASK_S.observe(time.monotonic() - began_s, task.name)
    return count


async def cancel_all(tasks: Sequence[asyncio.Task[None]]) -> None:
    """Cancel tasks only once, so that they can roll back, and wait for them."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
