"""Report that this runtime is alive, store the progress of long attempts, and learn which were
lost.

Attempts older than a few seconds get a row in awa.attempts, so that `open_since` can advance. If
the database declared this runtime dead, its attempts belong to others. Older attempts that a
heartbeat leaves out are stranded, and the leader rescues them.

Heartbeats also release the keys and retries that wait for a handler which has stopped.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from functools import partial
from time import monotonic
from typing import Any, Final, NamedTuple
from uuid import UUID

from psycopg.errors import LockNotAvailable
from psycopg.types.json import Jsonb

from awa.apps.worker.attempts.attempt import Attempt, StopReason, WorkerLedger
from awa.apps.worker.attempts.cancellation import drop
from awa.apps.worker.attempts.stacks import stack_of_handler
from awa.apps.worker.attempts.starts import uptime_s
from awa.apps.worker.context import WorkerContext
from awa.apps.worker.running.thread_calls import attempts_with_calls
from awa.apps.worker.running.workflows import note_unwanted
from awa.apps.worker.support.pacing import Retry, patiently
from awa.core.db import run
from awa.core.db.errors import is_unstorable
from awa.core.db.pool import first_in_line
from awa.core.db.run import Connection
from awa.core.engine.observing import metrics
from awa.core.engine.working.finish import Ending, finish
from awa.core.engine.working.runtimes import (
    HeartbeatResult,
    WorkerProblems,
    heartbeat,
    report_trouble,
)
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.core.support.waiting import wait
from awa.core.units.formatting import quantity

log = Log("awa.worker")

RECORD_AFTER_S: Final = 5.0
LOGGED_MAX_IDS: Final = 20
# How long after a lost response a claim may still be committed.
UNANSWERED_WATCH_S: Final = 30.0
# Jobs may start during this part of the time until the worker would be declared dead.
START_SHARE: Final = 0.9
# The lease and notifications share the heartbeat's connection, so it doesn't wait long for the
# claim of an attempt. An application that cancels the job locks that until it commits.
LOCK_MAX_MS: Final = 250
LOCKED_PAUSE_S: Final = 0.5
# How often the handlers that keys wait for are checked.
KEPT_CHECK_S: Final = 0.1


def allow_starts(ledger: WorkerLedger, sent_s: float, settings: Settings) -> None:
    """Let jobs start, after a confirmed heartbeat that was sent at this `uptime_s`."""
    ledger.start_until_s = sent_s + START_SHARE * settings.runtime_stale_s


class Heartbeat:
    """The heartbeat of one worker."""

    def __init__(self, worker: WorkerContext) -> None:
        self._worker = worker
        self._soon = asyncio.Event()
        self._stacks_wanted = False
        self._may_block_keys = False
        self._to_verify: set[int] = set()
        self._retry = Retry("heartbeat")
        self._reported: tuple[UUID, WorkerProblems] | None = None
        self._reported_stopping: UUID | None = None
        self._record_after_s = min(RECORD_AFTER_S, worker.settings.heartbeat_interval_s)

    def soon(self) -> None:
        """Send the next heartbeat now."""
        self._soon.set()

    def verify(self, positions: Iterable[int]) -> None:
        """Ask the database now whether these attempts have ended, and stop those that have."""
        if ours := self._worker.ledger.open.keys() & positions:
            self._to_verify |= ours
            self.soon()

    def stacks_soon(self) -> None:
        """Respond to requests for stacks now."""
        self._stacks_wanted = True
        self.soon()

    async def run(self) -> None:
        """Send heartbeats until cancelled."""
        while True:
            await self._pause()
            self._soon.clear()
            try:
                await self.beat()
            except AwaError as problem:
                if isinstance(problem.__cause__, LockNotAvailable):
                    await self._beat_without_attempts()
                else:
                    metrics.HEARTBEATS.add(1, "failed")
                    await self._retry.after(problem)
                self._soon.set()
            else:
                self._retry.succeeded()

    async def _pause(self) -> None:
        """Wait until a heartbeat is due or wanted, or a handler that a key waits for has ended."""
        until_s = monotonic() + self._worker.settings.heartbeat_interval_s
        while not self._soon.is_set() and (left_s := until_s - monotonic()) > 0:
            ledger = self._worker.ledger
            await wait(self._soon, min(left_s, KEPT_CHECK_S) if ledger.kept_since_s else left_s)
            if ledger.kept_since_s and ledger.kept_since_s.keys() - self._positions_in_use(ledger):
                return

    async def _beat_without_attempts(self) -> None:
        """Only report that this runtime is alive, and pause before the next full heartbeat."""
        ledger = self._worker.ledger
        sent_s = uptime_s()
        try:
            async with self._worker.reserved.connection() as conn:
                if (await heartbeat(conn, ledger.runtime_id, None, lock_ms=LOCK_MAX_MS)).alive:
                    allow_starts(ledger, sent_s, self._worker.settings)
                    ledger.confirmed_s = monotonic()
        except AwaError as problem:  # if heartbeats become late, the watchdog waits for the lock
            log.debug("the heartbeat is postponed: %s", problem)
        await asyncio.sleep(min(LOCKED_PAUSE_S, self._worker.settings.heartbeat_interval_s))

    async def close(self, timeout_s: float) -> None:
        """Hand back the jobs of claims without a response, and release keys. If that fails, the
        leader does it.
        """
        with suppress(AwaError, TimeoutError):
            async with asyncio.timeout(timeout_s):
                if self._worker.ledger.unanswered_since is not None:
                    await self.settle_unanswered(self._worker.ledger)
                await self._release_keys(self._worker.ledger)

    async def beat(self) -> None:
        """Send one heartbeat. Raises AwaError if the database can't be reached."""
        self._worker.report_slots()
        ledger = self._worker.ledger
        self._forget_strays(ledger)
        latest_s = monotonic() - self._record_after_s
        to_verify, self._to_verify = self._to_verify, set()
        older = [
            a
            for a in ledger
            if a.recorded
            or a.unsaved
            or a.unsaved_changes
            or a.claimed_s <= latest_s
            or a.row.lane_seq in to_verify
        ]
        open_since = ledger.beat_begins(older)
        reports = _Reports.by(older)
        sent_s = uptime_s()
        lock_ms = LOCK_MAX_MS if older else None
        if older:
            self._worker.pool.expect_work()
        async with self._worker.reserved.connection() as conn:
            try:
                response = await reports.send(conn, ledger.runtime_id, open_since, lock_ms)
            except AwaError as problem:
                if reports.without_data() == reports or not is_unstorable(problem):
                    self._to_verify |= to_verify
                    raise
                # Invalid data of one attempt must not prevent the heartbeat of the others. The
                # data is stored when the attempts end.
                log.warning(
                    "the progress of some attempts can't be stored and is skipped: %s", problem
                )
                reports = reports.without_data()
                response = await reports.send(conn, ledger.runtime_id, open_since, lock_ms)
            if response.alive:
                allow_starts(ledger, sent_s, self._worker.settings)
            if ledger.stopping and self._reported_stopping != ledger.runtime_id:
                await run.count(conn, "working/note_stopping", {"id": ledger.runtime_id})
                self._reported_stopping = ledger.runtime_id
            await self._report_trouble(conn, ledger.runtime_id)
            await note_unwanted(conn, older, self._worker.settings.cancel_grace_s)
        if ledger.dead:
            return
        await self._apply_response(ledger, older, reports, response)
        await self._release_keys(ledger)
        if response.alive and (since := ledger.unanswered_since) is not None:
            await self.settle_unanswered(ledger)
            if (response.db_now - since).total_seconds() > UNANSWERED_WATCH_S:
                ledger.unanswered_settled(since)
        # Without notifications, requests are found as soon as an attempt has run for a while.
        if older or self._stacks_wanted:
            await self._report_stacks(ledger.runtime_id)

    async def _release_keys(self, ledger: WorkerLedger) -> None:
        """Release the keys and retries that wait for a handler which doesn't run here.

        Once a key may have waited, each heartbeat checks, so a failed call stops no key for long.
        """
        has_unknown_jobs = ledger.unanswered_since is not None or bool(ledger.forgotten)
        self._may_block_keys |= self._worker.finisher.has_stopped_awaited or has_unknown_jobs
        if not self._may_block_keys:
            return
        params = {"runtime": ledger.runtime_id}
        async with self._worker.reserved.connection() as conn:
            awaited = {seq for (seq,) in await run.tuples(conn, "worker/stopping_handlers", params)}
        ledger.kept_since_s = {seq: ledger.kept_since_s.get(seq, monotonic()) for seq in awaited}
        if not awaited - self._positions_in_use(ledger):
            return
        # The response to a claim may be on its way, with a job that was cancelled meanwhile.
        async with self._worker.barrier.emptied() as quiet:
            stopped = awaited - self._positions_in_use(ledger) if quiet else set()
        # Not on the reserved connection: its session marks this worker as idle, so it would wake
        # nobody.
        async with first_in_line(self._worker.pool) as conn:
            await run.value(conn, "awa.release_turns", {**params, "seqs": sorted(stopped)})
        ledger.kept_since_s = {seq: ledger.kept_since_s[seq] for seq in awaited - stopped}

    def _positions_in_use(self, ledger: WorkerLedger) -> set[int]:
        in_use = (*ledger, *self._worker.running(), *attempts_with_calls())
        return {attempt.row.lane_seq for attempt in in_use if attempt.ledger is ledger}

    def _forget_strays(self, ledger: WorkerLedger) -> None:
        """Stop reporting attempts that only the ledger still knows, so that they are rescued."""
        if strays := ledger.keep_only(self._worker.tracked()):
            drop(strays, StopReason.LOST, self._worker.settings.cancel_grace_s)
            log.error(
                "this worker has lost track of %s, which the maintenance leader will rescue: %s",
                quantity(len(strays), "job"),
                ", ".join(str(attempt.row.job_id) for attempt in strays[:LOGGED_MAX_IDS]),
            )

    async def _report_stacks(self, runtime_id: UUID) -> None:
        """Store the requested stacks. A job whose handler isn't running gets an empty one."""
        self._stacks_wanted = False
        params = {"runtime": runtime_id}
        async with self._worker.reserved.connection() as conn:
            requests = await run.tuples(conn, "worker/stack_requests", params)
        if requests:
            running = {a.row.job_id: a for a in self._worker.running() if not a.ended}
            ids = [job_id for (job_id,) in requests]
            captured = await asyncio.gather(*(stack_of_handler(running.get(i)) for i in ids))
            stacks = {str(i): s for i, s in zip(ids, captured, strict=True) if s is not None}
            async with self._worker.reserved.connection() as conn:
                await run.rows(conn, "worker/store_stacks", {**params, "stacks": Jsonb(stacks)})

    async def _report_trouble(self, conn: Connection, runtime_id: UUID) -> None:
        """Store what keeps this worker from running jobs, if that has changed."""
        current = runtime_id, self._worker.trouble()
        if current != (self._reported or (runtime_id, WorkerProblems())):
            await report_trouble(conn, *current)
            self._reported = current

    async def flush(self, attempt: Attempt) -> None:
        """Store the progress and metadata of one attempt now. Raises AwaError if the database can't
        be reached.
        """
        reports = _Reports.by([attempt])
        send = partial(reports.send, runtime_id=attempt.ledger.runtime_id, open_since=None)
        response = await patiently(self._worker.pool, send)
        await self._apply_response(attempt.ledger, [attempt], reports, response)

    async def _apply_response(
        self,
        ledger: WorkerLedger,
        sent: list[Attempt],
        reports: _Reports,
        response: HeartbeatResult,
    ) -> None:
        if not response.alive:
            metrics.HEARTBEATS.add(1, "dead")
            await self._worker.declared_dead(ledger)
            return
        metrics.HEARTBEATS.add(1, "ok")
        ledger.db_now = response.db_now
        ledger.confirmed_s = monotonic()
        for attempt, progress, changes in zip(
            sent, reports.progress, reports.metadata, strict=True
        ):
            attempt.note_saved(progress, changes)
        lost = set(response.lost)
        self._may_block_keys |= bool(lost)
        # The end of an attempt may have reached the database before this heartbeat.
        gone = [attempt for attempt in sent if attempt.row.lane_seq in lost and not attempt.ended]
        drop(gone, StopReason.CANCELLED, self._worker.settings.cancel_grace_s)

    async def settle_unanswered(self, ledger: WorkerLedger) -> None:
        """Hand back jobs of claims whose response was lost. No claim may run meanwhile."""
        async with self._worker.barrier.emptied() as quiet:
            since = ledger.unanswered_since
            if not quiet or since is None:
                return
            async with self._worker.reserved.connection() as conn:
                open_attempts = await run.tuples(
                    conn, "worker/open_attempts", {"runtime": ledger.runtime_id, "since": since}
                )
                unknown = [
                    Ending(lane_id, claim_no, lane_seq, "returned")
                    for lane_id, claim_no, lane_seq in open_attempts
                    if ledger.is_unknown(lane_id, claim_no, lane_seq)
                ]
                if returned := await finish(conn, ledger.runtime_id, unknown):
                    jobs = quantity(len(returned), "job")
                    log.warning("handed back %s, because the response to a claim was lost", jobs)


class _Reports(NamedTuple):
    """The attempts of one heartbeat: their positions, and what each reported."""

    positions: list[tuple[int, int, int]]
    progress: list[dict[str, Any] | None]
    metadata: list[dict[str, Any] | None]

    def without_data(self) -> _Reports:
        """Return the positions without the reports."""
        return self._replace(
            progress=[None] * len(self.positions), metadata=[None] * len(self.positions)
        )

    @classmethod
    def by(cls, attempts: list[Attempt]) -> _Reports:
        return cls(
            [(a.row.lane_id, a.row.claim_no, a.row.lane_seq) for a in attempts],
            [a.progress if a.unsaved else None for a in attempts],
            [a.changes if a.unsaved_changes else None for a in attempts],
        )

    async def send(
        self,
        conn: Connection,
        runtime_id: UUID,
        open_since: datetime | None,
        lock_ms: int | None = None,
    ) -> HeartbeatResult:
        return await heartbeat(
            conn,
            runtime_id,
            open_since,
            self.positions,
            progress=self.progress,
            metadata=self.metadata,
            holds_no_others=True,
            lock_ms=lock_ms,
        )
