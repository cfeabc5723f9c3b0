"""Process returned jobs and pending `on_failed` hooks of the kinds that this worker knows.

Workers that don't know the kind of a job return it (see unknown_kinds). A worker that does puts
these jobs back into their lanes when it starts.

If a job fails because its last worker died or its deadline passed, the maintenance leader ends it.
The leader doesn't know the tasks, so it only records that the job's `on_failed` has to be called
(awa.rescue). A worker that knows the kind calls it, inserts the follow-ups and deletes the record
in one transaction. The hook of a Django task that has timed out in the ORM takes the same way, once
that thread has returned.
"""

import asyncio
from collections.abc import Container
from types import SimpleNamespace
from typing import Any, Final

from awa.apps.worker.attempts.follow_ups import follow_ups_from, insert_follow_ups, loss_note
from awa.apps.worker.context import WorkerContext
from awa.apps.worker.support.exceptions import only_exceptions
from awa.apps.worker.support.pacing import Retry
from awa.core.arguments.signature import restore_details
from awa.core.db.errors import is_unstorable
from awa.core.db.pool import connection
from awa.core.db.reading import run_query
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError
from awa.core.job import job_from_row
from awa.core.logs import Log
from awa.core.query.redaction.job_secrets import JobSecrets
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.task import Tasks

POLL_INTERVAL_S: Final = 5.0
TAKE_MAX: Final = 50

log = Log("awa.worker")


def known_kinds(tasks: Tasks) -> list[str]:
    """Return the kinds that a worker with these tasks can run."""
    return sorted(task.kind for task in tasks)


def kinds_with_on_failed(tasks: Tasks) -> list[str]:
    """Return the kinds whose tasks have an `on_failed` hook."""
    return sorted(task.kind for task in tasks if task.on_failed is not None)


class PendingFollowUps:
    """Processes returned jobs and pending `on_failed` hooks, for one worker."""

    def __init__(self, worker: WorkerContext, queues: Container[str] = ()) -> None:
        self._worker = worker
        self._queues = queues
        self._promoted: list[str] | None = None
        self._imported: set[str] | None = None
        self._retry = Retry("inserting pending follow-ups")

    async def run(self) -> None:
        """Check for pending hooks until cancelled."""
        while True:
            try:
                await self._poll()
            except AwaError as problem:
                await self._retry.after(problem)
            else:
                self._retry.succeeded()
                await asyncio.sleep(POLL_INTERVAL_S)

    async def _poll(self) -> None:
        """Register this worker's kinds, and process their returned jobs and pending hooks."""
        await self._promote()
        ledger = self._worker.ledger
        kinds = kinds_with_on_failed(self._worker.tasks)
        if kinds != ledger.on_failed:  # tasks may be registered while the worker runs
            async with connection(self._worker.pool) as conn:
                await maintenance_tasks.record_on_failed_kinds(conn, ledger.runtime_id, kinds)
            ledger.on_failed = kinds
        while kinds and await self.settle(kinds) == TAKE_MAX:
            pass

    async def _promote(self) -> None:
        """Put returned jobs into their lanes, once for the kinds that this worker knows now."""
        if self._imported is None:
            self._imported = await self._import_returned_kinds()
        ledger = self._worker.ledger
        kinds = sorted({*ledger.kinds, *known_kinds(self._worker.tasks), *self._imported})
        if kinds == self._promoted:
            return
        async with connection(self._worker.pool) as conn:
            if kinds != ledger.kinds:
                await maintenance_tasks.record_kinds(conn, ledger.runtime_id, kinds)
                ledger.kinds = kinds
            while (
                await maintenance_tasks.promote_known(conn)
                == maintenance_tasks.PROMOTE_KNOWN_MAX_JOBS
            ):
                pass
        self._promoted = kinds

    async def _import_returned_kinds(self) -> set[str]:
        """Return the kinds of returned jobs whose tasks this worker finds by path (Django)."""
        tasks = self._worker.tasks
        imported = set[str]()
        if tasks.knows_all:
            return imported
        async with connection(self._worker.pool) as conn:
            returned = await run_query(conn, maintenance_tasks.unknown_kinds_query())
        for kind in {row["kind"] for row in returned if row["queue"] in self._queues}:
            try:
                if tasks.get(kind) is not None:
                    imported.add(kind)
            except Exception as problem:  # the next attempt of such a job reports it
                log.debug("the task %s can't be imported: %s", kind, problem)
        return imported

    async def settle(self, kinds: list[str]) -> int:
        """Process up to `TAKE_MAX` jobs in one transaction. Returns how many."""
        async with connection(self._worker.pool) as conn, conn.transaction():
            rows = await maintenance_tasks.take_pending_hooks(conn, kinds, max_rows=TAKE_MAX)
            for row in rows:
                await self._call_hook(conn, row)
        metrics.FOLLOW_UPS_LATE.add(len(rows))
        return len(rows)

    async def _call_hook(self, conn: Connection, row: Row) -> None:
        """Insert the follow-ups of one job. If that fails, the job's error says why, and the
        follow-ups of other jobs are still inserted.
        """
        try:
            follow_ups = self._follow_ups_of(row)
        except Exception as problem:
            log.exception(
                "on_failed of %s failed for job %d, so it has no follow-ups", row["kind"], row["id"]
            )
            await self._note_loss(conn, row, problem)
            return
        if not follow_ups:
            return
        try:
            async with conn.transaction():
                await insert_follow_ups(conn, follow_ups)
        except AwaError as problem:
            if not is_unstorable(problem):
                raise
            log.error("the follow-ups of job %d could not be stored: %s", row["id"], problem)
            await self._note_loss(conn, row, problem)

    def _follow_ups_of(self, row: Row) -> list[NewJob]:
        """Return the jobs that `on_failed` returns. Raises the errors of the application."""
        tasks: Tasks = self._worker.tasks
        task = tasks.need(row["kind"])
        assert task.on_failed is not None
        with only_exceptions():
            args = task.read(row["args"], row["metadata"])
            job = _failed_job(row, restore_details(args, row["metadata"] or {}))
        return follow_ups_from(task.on_failed, job, tasks)

    async def _note_loss(self, conn: Connection, row: Row, problem: Exception) -> None:
        secrets = JobSecrets(self._worker.ledger.mask, SimpleNamespace(**row))
        # Escaped, because the cause may be a character that the database can't store.
        note = secrets.hide(loss_note(problem)).encode("ascii", "backslashreplace").decode()
        await maintenance_tasks.note_lost_follow_ups(conn, row["id"], row["finalized_at"], note)


def _failed_job(row: Row, args: object) -> Any:
    return job_from_row({**row, "args": args})
