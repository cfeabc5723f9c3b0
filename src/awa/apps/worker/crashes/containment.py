"""Keep a kind that crashes away from the other kinds. See docs/internals/workers.md#crashing-kinds.

Its jobs run in a process of their own if they can. Otherwise its first job runs alone, on trial,
and the kind is held back if that crashes the worker too.
"""

import asyncio
import os
import sys
from collections import Counter
from collections.abc import Collection, Sequence
from time import monotonic
from typing import Any, Final, Protocol
from uuid import UUID

from awa.apps.worker.attempts.attempt import Attempt, WorkerLedger
from awa.apps.worker.attempts.crash_decision import (
    WAIT_MIN_S,
    Action,
    Claim,
    Crashes,
    Decision,
    Kind,
    decide,
)
from awa.apps.worker.attempts.unknown_kinds import DELAY_MAX_S, DUE_PER_S
from awa.apps.worker.processes.pool import Processes
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import connection
from awa.core.db.run import Row
from awa.core.engine.working.crash_limits import hold_s
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.core.support.waiting import wait
from awa.core.tasks.task import Tasks

CHECK_INTERVAL_S: Final = 10.0
CHECK_PAUSE_S: Final = 0.2
# A worker that has left this many jobs in a row to another release pauses its claims in that queue.
STAND_BACK_FROM_JOBS: Final = 20
STAND_BACK_S: Final = 5.0

log = Log("awa.worker")

# The runtimes that this process has registered, which distinguish it from an earlier process with
# the same pid.
_own_runtimes: Final[set[UUID]] = set()


class Host(Protocol):
    """The parts of the worker that crash handling uses."""

    pool: OwnPool
    tasks: Tasks
    settings: Settings
    processes: Processes
    ledger: WorkerLedger

    @property
    def queues(self) -> Collection[str]: ...


class Containment:
    """The kinds that may crash one worker."""

    def __init__(self, worker: Host) -> None:
        self._worker = worker
        self._kinds: dict[str, Row] = {}
        self._evidence: dict[str, Kind] = {}
        self._held_until_s: dict[str, float] = {}
        self._untried: set[str] = set()
        self._trials: dict[str, Attempt] = {}
        self._due_s: dict[str, float] = {}
        self._left_in_a_row: Counter[str] = Counter()
        self._stands_back_until_s: dict[str, float] = {}
        self._unrecorded: list[dict[str, Any]] = []
        self._changed = asyncio.Event()

    @property
    def is_active(self) -> bool:
        """True if some jobs without crashes of their own can't simply start."""
        return bool(self._kinds or self._worker.processes.deaths.in_a_row)

    async def start(self) -> None:
        """Learn of earlier crashes. Call it before the first claim."""
        _own_runtimes.add(self._worker.ledger.runtime_id)
        if not self._worker.queues:
            return
        self._worker.processes.deaths.observers.append(self._process_died)
        try:
            await self._check()
        except AwaError as problem:
            log.warning("checking for kinds that crash failed and will be retried: %s", problem)
            self.check_soon()
        # Only a worker that has just started has no other jobs to wait for.
        self._untried = set(self._kinds)
        for kind, row in self._kinds.items():
            self._worker.processes.deaths.note_culprits(kind, row["crashed_alone"])

    def check_soon(self) -> None:
        """Read the kinds again, because a crash was recorded."""
        self._changed.set()

    async def run(self) -> None:
        """Record the crashes of this worker's processes and watch for other workers' crashes."""
        retry = Retry("checking for kinds that crash")
        while True:
            await wait(self._changed, CHECK_INTERVAL_S if self._kinds else None)
            self._changed.clear()
            try:
                await self._check()
            except AwaError as problem:
                await retry.after(problem)
                self.check_soon()
            else:
                retry.succeeded()
                await asyncio.sleep(CHECK_PAUSE_S)

    def admit(self, attempt: Attempt, crashes: Crashes) -> Decision:
        """Decide about a claimed job, and reserve the process or the trial that it gets."""
        kind = attempt.row.kind
        queue = attempt.row.queue
        processes = self._worker.processes
        decision = decide(self._evidence_about(attempt, crashes))
        if decision.starts_process:
            processes.kinds.process_of(kind)
        if decision.action is Action.WAIT:
            return decision._replace(wait_s=self._delay_s(kind, queue, decision.wait_s))
        del self._left_in_a_row[queue]
        processes.deaths.note_start(kind)
        if decision.action is Action.ISOLATE:
            processes.kinds.assign(attempt, is_alone=decision.is_alone)
        if decision.is_trial:
            self._trials[kind] = attempt
        return decision

    def _evidence_about(self, attempt: Attempt, crashes: Crashes) -> Claim:
        kind = attempt.row.kind
        processes = self._worker.processes
        return Claim(
            crashes,
            runs_once=attempt.row.max_attempts == 1,
            kind=self._evidence.get(kind, Kind()),
            suspected_kinds=tuple(self._evidence.values()),
            trial_in_s=self._trial_in_s(kind),
            deaths_in_a_row=processes.deaths.in_a_row.get(kind, 0),
            quiet_s=processes.deaths.quiet_s(kind),
            can_isolate=self._can_isolate(kind),
            is_process_ready=processes.kinds.is_ready(kind),
            has_spare_process=processes.kinds.has_spare(),
        )

    def _trial_in_s(self, kind: str) -> float | None:
        if kind not in self._untried or kind not in self._kinds:
            return None
        is_on_trial = kind in self._trials and self._trials[kind].is_open()
        held_s = self._held_until_s.get(kind, 0.0) - monotonic()
        return max(held_s, WAIT_MIN_S if is_on_trial else 0.0)

    def _delay_s(self, kind: str, queue: str, wait_s: float) -> float:
        if queue not in self._kinds.get(kind, {}).get("served_by_others", ()):
            return self._spread(kind, wait_s)
        # A long delay would hide the backlog from the workers that can run it.
        self._left_in_a_row[queue] += 1
        if self._left_in_a_row[queue] >= STAND_BACK_FROM_JOBS:
            self._stands_back_until_s[queue] = monotonic() + STAND_BACK_S
        return WAIT_MIN_S

    def stands_back(self, queue: str) -> bool:
        """Return whether this worker leaves a queue to the workers of another release for now."""
        return queue in self._stands_back_until_s and monotonic() < self._stands_back_until_s[queue]

    def end_trial(self, kind: str) -> None:
        """Record that a kind's trial hasn't crashed this worker."""
        self._untried.discard(kind)

    def _can_isolate(self, kind: str) -> bool:
        try:
            task = self._worker.tasks.get(kind)
        except Exception:  # Django's task can't be imported; the attempt reports why
            return False
        return task is not None and self._worker.processes.kinds.can_run(task)

    def _spread(self, kind: str, seconds: float) -> float:
        """Return a delay that brings a large backlog back slowly."""
        now_s = monotonic()
        earliest_s = now_s + max(seconds, WAIT_MIN_S)
        due_s = max(earliest_s, self._due_s.get(kind, 0.0) + 1 / DUE_PER_S)
        self._due_s[kind] = min(due_s, now_s + DELAY_MAX_S)
        return self._due_s[kind] - now_s

    def _process_died(self, attempts: Sequence[Attempt], exit_reason: str) -> None:
        if attempts[0].ledger is self._worker.ledger:  # a fleet shares its processes
            row = attempts[0].row
            job_id = row.job_id if len(attempts) == 1 else None
            self._unrecorded.append(
                {"kind": row.kind, "job_id": job_id, "exit_reason": exit_reason}
            )
            self.check_soon()

    async def _check(self) -> None:
        runtime = {"id": self._worker.ledger.runtime_id}
        async with connection(self._worker.pool) as conn:
            while self._unrecorded:
                await run.rows(
                    conn, "worker/note_process_crash", {**runtime, **self._unrecorded[0]}
                )
                del self._unrecorded[0]
            # Without a supervisor, a restart is sooner than the leader's rescue.
            earlier = await run.tuples(conn, "worker/earlier_runtimes", runtime)
            gone = [runtime_id for runtime_id, pid in earlier if _is_gone(runtime_id, pid)]
            params = {"release": self._worker.settings.release, "gone": gone}
            rows = await run.rows(conn, "worker/crashing_kinds", params)
        before, self._kinds = self._kinds, {row["kind"]: row for row in rows}
        self._evidence = {
            row["kind"]: Kind(
                row["is_proven"],
                has_several_causes=bool(row["seen_crashes"] and row["has_several_causes"]),
                unseen_crashes=row["crashes"] - row["seen_crashes"],
                failed_trials=row["failed_trials"],
            )
            for row in rows
        }
        self._held_until_s = {
            row["kind"]: monotonic() + hold_s(row["failed_trials"]) - row["trial_age_s"]
            for row in rows
            if row["failed_trials"]
        }
        self._untried |= {kind for kind, end_s in self._held_until_s.items() if end_s > monotonic()}
        self._log_changes(before)

    def _log_changes(self, before: dict[str, Row]) -> None:
        for kind, row in self._kinds.items():
            if row["is_proven"] and not before.get(kind, {}).get("is_proven"):
                log.warning(
                    "the kind %s is kept apart, because of an earlier crash of its jobs", kind
                )
        for kind in before.keys() - self._kinds.keys():
            if before[kind]["is_proven"]:
                log.info("jobs of the kind %s no longer crash, so they run as usual again", kind)


def _is_gone(runtime_id: UUID, pid: int) -> bool:
    """Return whether the process of a runtime of this host has ended."""
    if pid == os.getpid():  # a restarted container gives its process the same id
        return runtime_id not in _own_runtimes
    if sys.platform == "win32" or pid <= 0:  # there, os.kill would end the process
        return False
    try:
        os.kill(pid, 0)
    except OSError as problem:
        return isinstance(problem, ProcessLookupError)
    return False
