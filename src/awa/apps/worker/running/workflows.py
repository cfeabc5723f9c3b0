"""The worker's part in workflows: their journals, and waking them after their children."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from datetime import datetime
from functools import partial
from typing import Any

from awa.apps.worker.attempts.attempt import Attempt, StopReason
from awa.apps.worker.support import workflow_parts
from awa.apps.worker.support.pacing import repeat_while_busy
from awa.apps.worker.support.workflow_parts import (
    AWAITS_KEY,
    PARENT_KEY,
    advance,
    cancel_unwanted,
    cancelled,
    losers,
    note_handlers_ended,
)
from awa.core.checks import JOB_ID_MAX
from awa.core.db.pool import Pool, connection
from awa.core.db.run import Connection
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.tasks.prepare import WORKFLOW_KEY
from awa.core.tasks.task import Tasks
from awa.jobs.client.transaction import Transaction

log = Log("awa.worker")


class Journals:
    """Stands in for a worker's store of journals, which it creates at the first use."""

    def __init__(self, own_pool: Pool, client_pool: Pool, tasks: Tasks) -> None:
        self._own_pool = own_pool
        self._client_pool = client_pool
        self._tasks = tasks
        self._store: workflow_parts.Store | None = None

    def prepare(self) -> None:
        """Import the replay if there are workflows, because later it would hold up other jobs."""
        if any(task.is_workflow for task in self._tasks):
            _ = workflow_parts.run_workflow, workflow_parts.WorkerStore

    def __getattr__(self, name: str) -> Any:
        if self._store is None:
            journals = journals_in(self._client_pool, self._tasks)
            self._store = workflow_parts.WorkerStore(self._own_pool, journals, repeat_while_busy)
        return getattr(self._store, name)


def journals_in(
    pool: Pool, tasks: Tasks, *, now: datetime | None = None, verifies: bool = False
) -> workflow_parts.DatabaseStore:
    """Return the journals of the database behind the application's pool."""
    transaction = partial(_transaction, tasks)
    return workflow_parts.DatabaseStore(pool, transaction, now=now, verifies=verifies)


@asynccontextmanager
async def _transaction(tasks: Tasks, conn: Connection) -> AsyncIterator[Transaction]:
    async with conn.transaction():
        transaction = Transaction(conn, tasks)
        try:
            yield transaction
        finally:
            transaction._connection = None


async def advance_after(pool: Pool, ended: Iterable[Attempt]) -> None:
    """Wake the workflows that can continue, now that the ends of these attempts are committed."""
    ids = set()
    for attempt in ended:
        if attempt.row.metadata is not None and (parent := _parent_of(attempt)):
            ids.add(parent)
        if attempt.changes is not None and attempt.changes.get(AWAITS_KEY):
            ids.add(attempt.row.job_id)
    if ids:
        try:
            async with connection(pool) as conn:
                await advance(conn, ids)
        except AwaError as problem:
            log.warning("waking workflows failed and is left to the leader: %s", problem)


async def cancel_unwanted_children(pool: Pool) -> None:
    """Keep a starting worker from running children whose workflow was cancelled meanwhile."""
    try:
        async with connection(pool) as conn:
            await cancel_unwanted(conn)
    except AwaError as problem:
        log.warning("cancelling the children of workflows is left to the leader: %s", problem)


def is_in_workflow(attempt: Attempt) -> bool:
    """Return whether the job is a workflow or the child of one."""
    metadata = (attempt.row.metadata or {}) | (attempt.changes or {})
    return PARENT_KEY in metadata or WORKFLOW_KEY in metadata


async def release_workflows(pool: Pool, stopped: list[Attempt]) -> None:
    """Report that the handlers of stopped attempts have ended. Their workflows wait for that."""
    if alive := [attempt for attempt in stopped if not attempt.ledger.dead]:
        ids = [attempt.row.job_id for attempt in alive]
        try:
            async with connection(pool) as conn:
                await note_handlers_ended(conn, alive[0].ledger.runtime_id, ids)
        except AwaError as problem:
            log.warning("the workflows of the jobs %s wait ten minutes longer: %s", ids, problem)


async def note_unwanted(conn: Connection, attempts: Iterable[Attempt], grace_s: float) -> None:
    """Tell the children of cancelled workflows that they should stop, and stop losers of races."""
    if parents := {attempt: parent for attempt in attempts if (parent := _parent_of(attempt))}:
        ended = await cancelled(conn, set(parents.values()))
        lost = await losers(conn, {child.row.job_id: parent for child, parent in parents.items()})
        for attempt, parent in parents.items():
            if attempt.row.job_id in lost and attempt.why is None and not attempt.ended:
                attempt.stop(StopReason.UNAWAITED, grace_s)
            attempt.note_workflow(is_cancelled=parent in ended)


def _parent_of(attempt: Attempt) -> int | None:
    parent = (attempt.row.metadata or {}).get(PARENT_KEY)  # any program can write metadata
    return parent if type(parent) is int and 0 < parent <= JOB_ID_MAX else None
