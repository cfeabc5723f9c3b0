"""Run the active operations, step by step.

The runner belongs to the maintenance leader. After each step it chooses the next operation: by
priority, and then as `time_shares` describes. `order` keeps an operation behind earlier ones
where that matters. The state of operations is in the database, so another leader can continue.
"""

import asyncio
import math
import time
from collections import defaultdict
from datetime import datetime
from functools import partial
from typing import Final
from uuid import UUID

from awa.batch import metrics
from awa.batch.kinds.base import KINDS
from awa.batch.operation import BatchOperation, OperationState
from awa.batch.run import steps, trial
from awa.batch.run.chunk import ChunkDone
from awa.batch.run.dispatch_guard import CHECK_INTERVAL_S, DispatchGuard
from awa.batch.run.order import Order
from awa.batch.run.slow_steps import SlowSteps
from awa.batch.run.step_sizes import CHUNK_START_ROWS, chunk_pace, page_pace
from awa.batch.run.steps import LockedOperation, StepContext
from awa.batch.run.time_shares import TimeShares
from awa.core.db import run
from awa.core.db.commits import commit_with
from awa.core.db.errors import Failure, classify, sqlstate
from awa.core.db.pool import Pool, connection
from awa.core.db.reading import STATEMENT_CANCELLED
from awa.core.db.run import Connection
from awa.core.engine.maintaining.leases import Guard
from awa.core.engine.observing import metrics as engine_metrics
from awa.core.errors import AwaError, TooSlow
from awa.core.fleet.gather import Borrow
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.core.support.batch_size import AdaptiveBatchSize
from awa.core.support.waiting import Backoff, wait

log = Log("awa.operations")

IDLE_POLL_S: Final = 0.25
BUSY_WAIT_S: Final = 0.05
BUSY_WAIT_MAX_S: Final = 2.0
# Single steps often fail on a busy database. Several in a row need attention.
BUSY_LOG_STEPS: Final = 5
TROUBLE_WAIT_MAX_S: Final = 10.0
REST_MAX_S: Final = 2.0
OUTAGE_REST_FACTOR: Final = 10
REMEMBERED_MAX: Final = 200
# The steps between two checks get at least this multiple of the time that the last check took.
STEPS_TO_CHECK: Final = 4
CHECK_MAX_INTERVALS: Final = 5
# One to lock the operation, and one to store the step's result.
STEP_ROUND_TRIPS: Final = 2


async def publish_kinds(conn: Connection) -> None:
    """Store the kinds that `awa.submit_batch_operation` may accept."""
    await run.count(conn, "run/publish_kinds", {"names": list(KINDS)})


class Runner:
    """Runs operations one step at a time. `guard` checks that the runner still holds the lease. The
    first chunk has `first_rows` jobs. With `only`, the runner ignores all other operations.
    """

    def __init__(
        self,
        pool: Pool | Borrow,
        guard: Guard,
        settings: Settings,
        first_rows: int = CHUNK_START_ROWS,
        only: UUID | None = None,
    ) -> None:
        self._borrow = pool if callable(pool) else partial(connection, pool)
        self._guard = guard
        self._settings = settings
        self._chunks: dict[UUID, AdaptiveBatchSize] = defaultdict(
            partial(chunk_pace, settings.batch_chunk_ms, first_rows)
        )
        self._pages: dict[UUID, AdaptiveBatchSize] = defaultdict(
            partial(page_pace, settings.batch_chunk_ms)
        )
        self._busy: dict[UUID, int] = defaultdict(int)
        self._only = only
        self._dispatch = DispatchGuard(settings)
        self._shares = TimeShares(settings)
        self._order = Order()
        self._stepping: set[UUID] = set()
        self._check_at_s = self._judge_at_s = 0.0

    async def run(self, stop: asyncio.Event, due: asyncio.Event | None = None) -> None:
        """Run until `stop` is set. Raises the guard's error when the lease is lost.

        The caller sets `due` when there is something to do, and after `stop`. Without `due`, the
        runner polls.
        """
        async with SlowSteps(due) as slow_steps:
            await self._run(stop, due, slow_steps)

    async def _run(
        self, stop: asyncio.Event, due: asyncio.Event | None, slow_steps: SlowSteps
    ) -> None:
        idle_max_s = IDLE_POLL_S if due is None else math.inf
        trouble = Backoff(BUSY_WAIT_S, TROUBLE_WAIT_MAX_S)
        published = False
        while not stop.is_set():
            if due is not None:
                due.clear()
            try:
                if not published:
                    async with self._borrow() as conn:
                        await publish_kinds(conn)
                    published = True
                busy = await slow_steps.run(partial(self.guarded_step, stop), self._may_overlap)
                wait_s = 0.0 if busy else min(await self._idle_s(), idle_max_s)
                if trouble.reset():
                    engine_metrics.recovered()
            except AwaError as problem:
                # The database has a problem, not the operation. Try again.
                wait_s = trouble.advance()
                engine_metrics.trouble("batch operations", problem, wait_s)
                await wait(stop, wait_s)
                continue
            if wait_s and not stop.is_set():
                await wait(due or stop, wait_s)

    def _may_overlap(self, running: int) -> bool:
        """Return whether another step may begin beside this number of slow ones.

        Each must have locked its operation, or the new step could wait for the same lock.
        """
        are_locked = len(self._stepping) == running
        return are_locked and self._settings.batch_concurrency > 1 and not self._dispatch.rest

    async def guarded_step(self, stop: asyncio.Event) -> bool:
        """Run a step, and rest for as long as the dispatch guard demands or until `stop` is set."""
        if time.monotonic() >= self._check_at_s:
            await self._check()
        began_s = time.monotonic()
        busy = await self.step()
        if busy and self._dispatch.rest:
            await wait(stop, min(self._dispatch.rest * (time.monotonic() - began_s), REST_MAX_S))
        return busy

    async def _check(self) -> None:
        """Ask the dispatch guard."""
        began_s = time.monotonic()
        async with self._borrow() as conn:
            await self._dispatch.check(conn)
            if self._only is None:  # a step counts only its own operation
                await metrics.count_operations(conn)
        now_s = time.monotonic()
        steps_s = 0.0 if self._dispatch.is_holding else STEPS_TO_CHECK * (now_s - began_s)
        longest_s = CHECK_MAX_INTERVALS * CHECK_INTERVAL_S
        self._check_at_s = now_s + max(CHECK_INTERVAL_S, min(steps_s, longest_s))

    async def step(self, now: datetime | None = None) -> bool:
        """Run one step of one operation. Returns False if there is nothing to do.

        `now` replaces the database's time in tests.
        """
        context = StepContext(self._guard, now, is_leader=self._only is None)
        # The block commits a transaction that is still open, or rolls it back after an error.
        async with self._borrow() as conn:
            began_s = time.monotonic()
            turn = await steps.enter(conn, context, self._shares, self._only, self._stepping)
            if turn is None:
                return False
            operation = turn.operation
            travel_s = STEP_ROUND_TRIPS * (time.monotonic() - began_s)
            self._forget_ended()
            self._stepping.add(operation.id)
            try:
                await self._run_step(conn, turn, context, travel_s)
            except AwaError as error:
                await self._settle(conn, operation.id, context, self._explained(operation, error))
            finally:
                self._stepping.discard(operation.id)
                took_s = time.monotonic() - began_s
                self._shares.took(operation.id, took_s, has_passed=turn.has_passed)
        await self._judge_parts(operation, context)
        return True

    async def _judge_parts(self, operation: BatchOperation, context: StepContext) -> None:
        """After counting the results of a fleet's trial, decide for all its parts."""
        databases = trial.FLEET.get()
        if (
            databases is not None
            and trial.is_shared(operation)
            and trial.is_due(operation)
            and operation.trial["state"] != "sampling"
            and time.monotonic() >= self._judge_at_s
        ):
            began_s = time.monotonic()
            if not await trial.judge_parts(databases, operation.id, context):
                # Waiting for an unreachable database must not hold up other operations.
                self._judge_at_s = began_s + OUTAGE_REST_FACTOR * (time.monotonic() - began_s)

    async def _run_step(
        self, conn: Connection, turn: LockedOperation, context: StepContext, travel_s: float
    ) -> None:
        """Run and commit a step of the locked operation, whose round trips take `travel_s`."""
        operation = turn.operation
        pages = self._pages[turn.operation.id]
        chunk = None
        waits_to_change = partial(self._order.waits_to_change, conn, operation, turn.neighbours)
        match operation.state:
            case OperationState.PENDING if problem := await steps.rivalry(conn, operation):
                await context.fail(conn, operation, problem)
            case OperationState.PENDING:
                if not await self._order.waits_to_begin(conn, operation, turn.neighbours):
                    await steps.begin(conn, operation, context)
            case OperationState.SCANNING:
                await steps.scan(conn, operation, context, pages, travel_s)
            case OperationState.RUNNING if trial.is_due(operation):
                rows = self._chunks[operation.id].next_rows(1)
                if operation.trial["state"] != "sampling" or not await waits_to_change(rows):
                    chunk = await trial.step(conn, operation, context)
            case OperationState.RUNNING:
                rows = self._chunks[operation.id].next_rows(operation.max_rows_per_second)
                if not await waits_to_change(rows):
                    chunk = await steps.change(conn, operation, context, rows, pages)
            case OperationState.CANCELLING:
                await context.set_state(conn, operation, OperationState.CANCELLED)
            case _:
                return  # ended or paused during the wait for its lock
        if run.in_transaction(conn):
            await commit_with(conn)
        self._busy.pop(operation.id, None)
        if chunk is not None:
            self._record_chunk(operation, chunk, travel_s)

    def _record_chunk(self, operation: BatchOperation, chunk: ChunkDone, travel_s: float) -> None:
        """After the commit, adjust the size of the next chunk and record metrics."""
        self._chunks[operation.id].took(chunk.taken, travel_s + chunk.locked_s)
        self._dispatch.kept_waiting(chunk.awaited_s)
        metrics.CHUNK_S.observe(chunk.locked_s, operation.op_kind)
        for total in chunk.totals:
            metrics.ROWS.add(total.items, operation.op_kind, total.state.value, total.reason)

    def _explained(self, operation: BatchOperation, error: AwaError) -> AwaError:
        """Convert a timeout to TooSlow if the scan times out even with smaller pages."""
        if (
            operation.state is OperationState.SCANNING
            and "args_match" in operation.filter
            and sqlstate(error) == STATEMENT_CANCELLED
            and self._busy[operation.id] >= BUSY_LOG_STEPS
        ):
            return TooSlow("args_match exceeds the time limit; simplify the predicate")
        return error

    async def _settle(
        self, conn: Connection, operation_id: UUID, context: StepContext, error: AwaError
    ) -> None:
        """Find out why a step failed, and record the result."""
        failure = Failure.PERMANENT if isinstance(error, TooSlow) else classify(error)
        # Without a transaction, the step was committed before the error.
        if failure is Failure.NO_DATABASE or not run.in_transaction(conn):
            raise error
        await conn.rollback()
        if failure is Failure.TRY_AGAIN:
            await self._reduce_load(conn, operation_id, context, error)
            return
        async with conn.transaction():
            turn = await steps.enter(conn, context, self._shares, operation_id)
            if turn is None:
                return
            operation = turn.operation
            pace = self._chunks[operation_id]
            if failure is Failure.PERMANENT or operation.state is not OperationState.RUNNING:
                await self._fail(conn, operation, context, error)
            elif pace.tried > 1:
                pace.halve()
            else:
                pages = self._pages[operation_id]
                await steps.fail_first_item(conn, operation, context, error.message, pages)

    async def _fail(
        self, conn: Connection, operation: BatchOperation, context: StepContext, error: AwaError
    ) -> None:
        if operation.state is OperationState.CANCELLING:
            await context.set_state(conn, operation, OperationState.CANCELLED)
        elif operation.state in {
            OperationState.PENDING,
            OperationState.SCANNING,
            OperationState.RUNNING,
        }:
            await context.fail(conn, operation, error.message)

    async def _reduce_load(
        self, conn: Connection, operation_id: UUID, context: StepContext, error: AwaError
    ) -> None:
        """The database was busy: use smaller steps, and serve others first."""
        self._chunks[operation_id].shrink()
        self._pages[operation_id].shrink()
        self._busy[operation_id] += 1
        if self._busy[operation_id] % BUSY_LOG_STEPS == 0:
            log.warning(
                "operation %s makes no progress; its step has been tried %d times: %s",
                operation_id,
                self._busy[operation_id],
                error,
            )
        pause_s = Backoff(BUSY_WAIT_S, BUSY_WAIT_MAX_S).after(self._busy[operation_id])
        async with conn.transaction():
            await self._guard.enter(conn)
            params = {"id": operation_id, "runner": context.guard.holder, "pause_s": pause_s}
            await run.count(conn, "run/pause", params)

    async def _idle_s(self) -> float:
        """Bring the metrics up to date, and return the time until the next operation is due."""
        async with self._borrow() as conn:
            await metrics.count_operations(conn)
            params = {"stepping": list(self._stepping), "now": None}
            due_s: float | None = await run.value(conn, "run/next_due", params)
        return math.inf if due_s is None else max(0.01, due_s)

    def _forget_ended(self) -> None:
        """Forget the chunk sizes of ended operations."""
        for memory in (self._chunks, self._pages, self._busy):
            if len(memory) > REMEMBERED_MAX:
                memory.clear()
