"""Run everything that is due in this process, one job after the other.

This uses the worker's code without its loops, so retries, metadata and errors are the same as in
production.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from functools import partial
from time import monotonic
from typing import Final
from uuid import UUID, uuid4

from awa.apps.client.client import AsyncClient, on_selector_loop
from awa.apps.worker.attempts.attempt import Attempt, WorkerLedger
from awa.apps.worker.attempts.results import RETURNED
from awa.apps.worker.reporting.finisher import Finisher
from awa.apps.worker.running.callbacks import CallbackClient
from awa.apps.worker.running.lifespans import Lifespans
from awa.apps.worker.running.workflows import is_in_workflow, journals_in, release_workflows
from awa.apps.worker.support.threads import Threads
from awa.core.checks import QUEUE_DEFAULT, check_queue
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.db.run import Connection
from awa.core.engine.change import get_job
from awa.core.engine.concurrency_keys import concurrency_of
from awa.core.engine.maintaining.maintenance_tasks import promote
from awa.core.engine.working import runtimes
from awa.core.engine.working.claim import ClaimedJob, ClaimThrottle, claim
from awa.core.logs import Log
from awa.core.options import check_run_at
from awa.core.settings import Settings
from awa.rules import maintenance_tasks as rule_tasks
from awa.rules.defining import declarations
from awa.testing import django
from awa.testing.clock import Clock
from awa.testing.operations import finish_operations
from awa.testing.running import Ran, attempted, build_result
from awa.workflows.deadlocks import break_deadlocks
from awa.workflows.maintenance_tasks import do_chores, undo_s_of
from awa.workflows.service import advance_unread

JOBS_MAX: Final = 1_000
DIVERTED_MAX_CLAIMS: Final = 100
LATE_HANDLER_MAX_S: Final = 10.0
UNCHECKED_MAX_QUEUES: Final = 3  # finding the used queues costs about as much as this many claims

log = Log("awa")


class DrainedTooMany(AssertionError):
    """`drain` has reached `max_jobs`, and more jobs are due.

    Attributes:
        ran: The results of the attempts that were run.
    """

    def __init__(self, ran: list[Ran]) -> None:
        summary = "1 job was run" if len(ran) == 1 else f"{len(ran)} jobs were run"
        super().__init__(
            f"{summary} and more are due: a handler may be inserting or snoozing jobs "
            "endlessly. If you expect this many jobs, raise max_jobs."
        )
        self.ran = ran


@on_selector_loop
async def drain(
    client: AsyncClient,
    queue: str | None = None,
    *,
    now: datetime | None = None,
    max_jobs: int = JOBS_MAX,
    reraise: bool = False,
) -> list[Ran]:
    """Run due jobs one at a time, including the jobs that they enqueue, until none are left.

    Jobs run by priority, then in order. Workflows are replayed after every step, to reveal code
    that isn't deterministic.

    Pauses, limits and rules apply, including the rules that the client declares. `drain` doesn't
    wait for the jobs that they hold back.

    Before each job, `drain` finishes the bulk operations of all queues, without waiting for their
    `max_rows_per_second`. It leaves out operations that are paused, frozen, unapproved or not due
    yet. A trial continues once its sample has run.

    Args:
        client: The client whose tasks and database to use.
        queue: The queue to drain. By default, it drains the queues of all tasks, and "default".
        now: A timezone-aware datetime to use as the current time for scheduled jobs, retries,
            workflow timers and the `not_before` of operations. Freezing the clock in your test has
            the same effect. It applies only to this call, so pass it to later calls too.
        max_jobs: The maximum number of attempts to run, as a guard against endless loops.
        reraise: Whether to raise a handler's exception, after storing the outcome.

    Returns:
        A `Ran` for each attempt, in the order in which they ran.

    Raises:
        DrainedTooMany: If jobs are still due after `max_jobs` attempts.
        Conflict: If an operation can't finish, for example because a transaction locks its jobs.
        ValidationError: If `queue` or `now` is invalid.

    Example:
        >>> @client.task
        ... async def add(a: int, b: int) -> int:
        ...     return a + b
        >>> job = await add.enqueue(2, 3)
        >>> [ran.returned for ran in await awa.testing.drain(client)]
        [5]
    """
    queues = (
        sorted(client.tasks.queues() | {QUEUE_DEFAULT}) if queue is None else [check_queue(queue)]
    )
    if now is not None:
        check_run_at(now, field="now")
    if await django.in_transaction(client):
        log.warning("drain %s; %s", django.UNCOMMITTED, django.COMMIT_HINT)
    async with client.connection() as conn:
        clock = await Clock.of(conn, now)
        if client.declared_rules:
            await _declare_rules(conn, client)
    ran: list[Ran] = []
    async with Lifespans(client.tasks), _runtime(client, queues) as (ledger, threads):
        finisher = Finisher(client.pool, lambda: None)
        finisher.stop()  # so that its run() ends when everything is sent
        while (attempt := await _next(client, ledger, queues, clock)) is not None:
            if len(ran) >= max_jobs:
                finisher.end(attempt, RETURNED, 0.0)  # this doesn't count as an attempt
                await finisher.run()
                raise DrainedTooMany(ran)
            due = clock.now_for_timers(attempt.row)
            ledger.journals = journals_in(client.pool, client.tasks, now=due, verifies=True)
            ending, busy_s, recording = await attempted(attempt, client.tasks, threads)
            finisher.end(attempt, ending, busy_s)
            await finisher.run()
            if recording.late_handler is not None:
                await _outlast(client, attempt, recording.late_handler)
            await clock.move_next_attempt(client, attempt.row)
            async with client.connection() as conn:
                job = await get_job(conn, attempt.row.job_id)
            ran.append(build_result(attempt, job, ending, recording))
            if reraise and recording.exception is not None:
                raise recording.exception
    return ran


async def _declare_rules(conn: Connection, client: AsyncClient) -> None:
    """Put the client's rules in force, as a worker does when it starts.

    That takes a live worker. No leader must see it, or it would retire the client's schedules.
    """
    runtime_id = uuid4()
    async with conn.transaction():
        entries = await declarations.declare(conn, client.app, client.declared_rules.values())
        await runtimes.register(
            conn, runtime_id, ("worker",), {}, app=client.app, schedules=entries
        )
        await declarations.follow_workers(conn)
        await runtimes.stop(conn, runtime_id)


async def _outlast(client: AsyncClient, attempt: Attempt, handler: asyncio.Task[object]) -> None:
    """Wait for a handler that has outlived its timeout, if a worker would wait too."""
    async with connection(client.pool) as conn:
        has_key = await concurrency_of(conn, attempt.row.job_id) is not None
    if has_key or attempt.awaits_thread or is_in_workflow(attempt):
        await asyncio.wait([handler], timeout=LATE_HANDLER_MAX_S)
        if not handler.done():
            log.warning("job %d still runs after its timeout; drain goes on", attempt.row.job_id)
        await release_workflows(client.pool, [attempt])


async def _next(
    client: AsyncClient, ledger: WorkerLedger, queues: list[str], clock: Clock
) -> Attempt | None:
    """Do the leader's work, and claim a job from the first queue that has one."""
    params = {"now": clock.now, "undo_s": undo_s_of(client.settings)}
    async with client.connection() as conn:
        (pending,) = await run.frequent_tuples(conn, "testing/pending_work", params)
    has_operations, has_rules, has_work = pending
    if has_operations:
        await finish_operations(client, clock)
        has_work = True
    async with client.connection() as conn:
        if has_work:
            await _advance_workflows(conn, clock, client.settings)
        await clock.defer_early_jobs(conn)
        if has_work:
            await promote(conn, now=clock.now)
        while has_rules and await rule_tasks.serve(conn) >= rule_tasks.STEP_MAX_JOBS:
            pass
        if len(queues) > UNCHECKED_MAX_QUEUES:
            queues = await run.value(conn, "testing/used_queues", {"queues": queues})
        for queue in queues:
            if (row := await _claim_one(conn, queue, ledger.runtime_id)) is not None:
                return Attempt(clock.as_claimed(row), ledger, monotonic())
        failed, _ = await break_deadlocks(conn)
    return await _next(client, ledger, queues, clock) if failed else None


async def _claim_one(conn: Connection, queue: str, runtime_id: UUID) -> ClaimedJob | None:
    """Claim until there is a job, or until a worker would have to wait for one."""
    diverted = 0
    while diverted < DIVERTED_MAX_CLAIMS:
        claimed = await claim(conn, queue, 1, runtime_id)
        if claimed.jobs:
            return claimed.jobs[0]
        if claimed.throttle == ClaimThrottle("rule", 0):  # a rule took the jobs at the front
            diverted += 1
        elif not claimed.more:
            break
    return None


async def _advance_workflows(conn: Connection, clock: Clock, settings: Settings) -> None:
    """Do the chores of workflows, and wake those that can continue."""
    chores = partial(do_chores, conn, clock.fixed_now, settings=settings)
    hurry = partial(run.count, conn, "workflows/hurry_chores")
    has_chores = True
    while has_chores:
        while await chores() or (await hurry() and await chores()):
            pass
        await advance_unread(conn, clock.fixed_now)
        has_chores = await chores() > 0  # of a workflow that has got its turn in a gather


@asynccontextmanager
async def _runtime(
    client: AsyncClient, queues: list[str]
) -> AsyncIterator[tuple[WorkerLedger, Threads]]:
    """Register a runtime for the duration of the block."""
    runtime_id = uuid4()
    threads = django.threads_for(client.tasks)

    async def flush(attempt: Attempt) -> None:
        row = attempt.row
        position = (row.lane_id, row.claim_no, row.lane_seq)
        async with client.connection() as conn:
            await runtimes.heartbeat(
                conn,
                runtime_id,
                None,
                [position],
                progress=[attempt.progress],
                metadata=[attempt.changes],
            )

    async with client.connection() as conn:
        db_now = await runtimes.register(conn, runtime_id, ("worker",), dict.fromkeys(queues, 1))
    try:
        callbacks = CallbackClient(client.pool, client.settings)
        yield WorkerLedger(runtime_id, db_now, flush, callbacks), threads
    finally:
        threads.stop()
        async with client.connection() as conn:
            await runtimes.stop(conn, runtime_id)
