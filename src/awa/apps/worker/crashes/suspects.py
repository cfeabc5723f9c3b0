"""Run the jobs that may have killed a worker, so that the next crash shows which one did.

After two crashes, suspects start one after the other, beside ordinary jobs. After three, a job runs
alone. Unless it gets a process of its own (see `containment`), the worker then claims nothing, and
first lets its other jobs end. See docs/internals/workers.md#crashing-jobs.
"""

import asyncio
import math
import random
from collections.abc import Callable, Container
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt, WorkerLedger
from awa.apps.worker.attempts.crash_decision import WAIT_MAX_S, Action, Crashes, Decision
from awa.apps.worker.attempts.crash_records import crashes_of
from awa.apps.worker.attempts.results import RETURNED, AttemptResult
from awa.apps.worker.crashes.containment import Containment, Host
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.support.waiting import Backoff
from awa.core.units.formatting import format_span

# A suspect that can't have its turn within this time frees its slot, for at most PUT_OFF_MAX_S.
TURN_WAIT_S: Final = 2.0
PUT_OFF_MAX_S: Final = 10.0
# After this time at the latest, the next suspect starts beside a running one.
TURN_S: Final = 5.0
# A job on trial waits this long for the other jobs to end, and runs alone for as long.
TRIAL_S: Final = 10.0
# A process that has claimed nothing for this long asks its supervisor for a replacement.
REPLACE_AFTER_S: Final = 5.0
# Without a replacement, it waits this long for its other jobs, and then claims again for a while.
DRAIN_MAX_S: Final = 300.0
DRAIN_AGAIN_S: Final = 900.0
_POLL_S: Final = (0.002, 0.1)

log = Log("awa.worker")


@dataclass(eq=False, slots=True)
class Admission:
    """The step between a queue's claims and its runners. Without crashes, all jobs pass at once."""

    suspects: Suspects
    queue: str
    start: Callable[[list[Attempt]], None]
    end: Callable[[Attempt, AttemptResult, float], None]
    stopping: asyncio.Event
    waiting: list[Attempt] = field(default_factory=list)
    """The suspects that haven't had their turn."""

    @property
    def is_closed(self) -> bool:
        """True while the queue must not claim."""
        suspects = self.suspects
        return bool(suspects.probation.alone) or suspects.containment.stands_back(self.queue)

    def add(self, attempts: list[Attempt]) -> None:
        """Start claimed attempts, now or in their turn, or return them to the queue."""
        suspects = self.suspects
        if suspects.containment.is_active or [
            claimed for claimed in attempts if claimed.row.errors
        ]:
            attempts = [attempt for attempt in attempts if self._admit(attempt)]
        if not suspects.probation.alone:
            self.start(attempts)
            return
        for attempt in attempts:
            self.end(attempt, RETURNED, 0.0)

    def hand_back(self, positions: Container[int] | None = None) -> int:
        """Hand back the waiting attempts, or only those at these positions. Returns how many."""
        returned = [a for a in self.waiting if positions is None or a.row.lane_seq in positions]
        for attempt in returned:
            self.end_waiting(attempt, RETURNED)
        return len(returned)

    def start_waiting(self, attempt: Attempt) -> None:
        """Start a suspect whose turn it is."""
        self.waiting.remove(attempt)
        self.start([attempt])

    def end_waiting(self, attempt: Attempt, ending: AttemptResult) -> None:
        """End a suspect, if it still waits for its turn."""
        if attempt in self.waiting:
            self.waiting.remove(attempt)
            self.end(attempt, ending, 0.0)

    def _admit(self, attempt: Attempt) -> bool:
        """Return whether a job starts now. Otherwise it waits for its turn, or is put off."""
        crashes = crashes_of(attempt.row)
        containment = self.suspects.containment
        if not (crashes.number or containment.is_active):
            return True
        decision = containment.admit(attempt, crashes)
        if decision.action is Action.WAIT:
            self.end(attempt, AttemptResult("snoozed", delay_s=decision.wait_s), 0.0)
            return False
        if decision.takes_turn:
            self.waiting.append(attempt)
            self.suspects.add(Suspect(attempt, crashes, self, decision))
        return not decision.takes_turn


@dataclass(eq=False, slots=True)
class Suspect:
    """A claimed job that was running in several crashes, or the first of a kind that was."""

    attempt: Attempt
    crashes: Crashes
    admission: Admission
    decision: Decision
    started_s: float = math.inf

    @property
    def watch_s(self) -> float:
        """The time within which the job would crash again, if it is the culprit."""
        return 2 * self.crashes.longest_s + 1

    @property
    def turn_s(self) -> float:
        """The time until the next suspect may start."""
        if self.decision.action is Action.ISOLATE:
            return 0.0
        if self.is_accused:
            return max(self.watch_s, DRAIN_MAX_S)
        return TRIAL_S if self.decision.is_trial else min(self.watch_s, TURN_S)

    @property
    def must_run_alone(self) -> bool:
        """True if a crash of the worker has to show that this job, or its kind, is the cause."""
        return self.decision.is_trial or self.is_accused

    @property
    def is_accused(self) -> bool:
        """True if the job fails when the worker crashes during its turn."""
        return self.decision.action is Action.RUN and self.decision.is_alone

    @property
    def is_waiting(self) -> bool:
        """True until the job starts, is handed back or cancelled."""
        return not self.attempt.ended and self.attempt in self.admission.waiting

    def put_off(self, seconds: float) -> None:
        """Free the slot, unless the job has started. This doesn't count as an attempt."""
        delay_s = seconds * random.uniform(1.0, 1.5)
        self.admission.end_waiting(self.attempt, AttemptResult("snoozed", delay_s=delay_s))


class Probation:
    """The turns of the suspects of one process, which all workers of a fleet share."""

    def __init__(self) -> None:
        self.turn: asyncio.Lock = asyncio.Lock()
        self.current: Suspect | None = None
        self.alone: set[Suspect] = set()
        """The suspects that run alone or wait for that. While there are any, nothing is claimed."""
        self.drain_from_s: float = 0.0
        self.idle_checks: set[Callable[[], bool]] = set()
        self.ask_for_replacement: Callable[[str], None] | None = None


class Suspects:
    """The suspects of one worker. `is_idle` returns whether all its other jobs have ended."""

    def __init__(self, worker: Host, probation: Probation, is_idle: Callable[[], bool]) -> None:
        self.probation = probation
        self.containment: Containment = Containment(worker)
        self._worker = worker
        self._is_idle = is_idle
        self._line: asyncio.Queue[Suspect] = asyncio.Queue()
        self._started: list[Suspect] = []

    def add(self, suspect: Suspect) -> None:
        """Put a suspect in line for its turn."""
        if suspect.must_run_alone:
            wait_s = self.probation.drain_from_s - monotonic()
            if wait_s > 0 and suspect.is_accused:
                suspect.put_off(min(wait_s, WAIT_MAX_S))
                return
            self.probation.alone.add(suspect)
        self._line.put_nowait(suspect)
        asyncio.get_running_loop().call_later(TURN_WAIT_S, self._end_wait, suspect)

    async def run(self) -> None:
        """Give the suspects their turns until cancelled."""
        probation = self.probation
        probation.idle_checks.add(self._is_idle)
        try:
            while True:
                suspect = await self._line.get()
                async with probation.turn:
                    probation.current = suspect
                    try:
                        await self._run_suspect(suspect)
                    finally:
                        probation.current = None
                        probation.alone.discard(suspect)
                        suspect.put_off(PUT_OFF_MAX_S if suspect.must_run_alone else TURN_WAIT_S)
        finally:
            probation.idle_checks.discard(self._is_idle)

    def _end_wait(self, suspect: Suspect) -> None:
        if suspect is not self.probation.current:
            self.probation.alone.discard(suspect)
            # Spread their return times, so that a suspect is ready for each turn.
            suspect.put_off(random.uniform(0.5, min(self._line.qsize() + 0.5, PUT_OFF_MAX_S)))

    async def _run_suspect(self, suspect: Suspect) -> None:
        """Start a suspect, and return when it has ended or has run for long enough."""
        if not suspect.is_waiting:
            return
        ledger = suspect.attempt.ledger
        if not suspect.is_accused:
            await (self._try_kind if suspect.decision.is_trial else self._watch)(suspect)
        elif await self._take_host(suspect):
            await self._try_alone(suspect)
        if suspect.decision.is_trial and suspect.started_s < math.inf:
            self.containment.end_trial(suspect.attempt.row.kind)
        if suspect.must_run_alone or suspect.attempt.is_open():
            await self._record(ledger, None)

    async def _take_host(self, suspect: Suspect) -> bool:
        """Return whether no other process of this host runs a suspect alone.

        A culprit can take its whole container down, and the other suspect would then fail with it.
        Each process commits its turn before it checks, so two can't miss each other.
        """
        ledger = suspect.attempt.ledger
        if not await self._record(ledger, suspect):
            return False
        return await self._value(ledger, "working/host_is_taken", {}) is False

    async def _try_kind(self, suspect: Suspect) -> None:
        row = suspect.attempt.row
        log.warning("the kind %s may cause crashes, so job %d runs alone", row.kind, row.job_id)
        # Jobs that outlast this wait have had as much time to crash as a trial gives.
        await self._drain(suspect, TRIAL_S)
        await self._watch(suspect)

    async def _try_alone(self, suspect: Suspect) -> None:
        row = suspect.attempt.row
        probation = self.probation
        job = f"job {row.job_id} ({row.kind}, queue {row.queue})"
        log.warning(
            "%s was running in %d crashes, so it runs alone. It fails if this process crashes too.",
            job,
            suspect.crashes.number,
        )
        ask = probation.ask_for_replacement or (lambda _: None)
        asking = asyncio.get_running_loop().call_later(REPLACE_AFTER_S, ask, f"runs {job} alone")
        try:
            if await self._drain(suspect, DRAIN_MAX_S):
                await self._watch(suspect)
            elif suspect.is_waiting:
                log.warning(
                    "%s can't run alone, because other jobs are still running. This worker tries "
                    "again in %s.",
                    job,
                    format_span(DRAIN_AGAIN_S),
                )
                probation.drain_from_s = monotonic() + DRAIN_AGAIN_S
        finally:
            asking.cancel()

    async def _drain(self, suspect: Suspect, max_s: float) -> bool:
        """Wait until no other job runs in this process. Returns False if that takes too long."""
        row = suspect.attempt.row
        began_s = monotonic()
        # The deadline counts from the claim, and the wait must not use it up.
        deadline_s = (row.deadline_at_s or math.inf) - row.claimed_at_s
        pause = Backoff(*_POLL_S)
        while suspect.is_waiting:
            if all(is_idle() for is_idle in self.probation.idle_checks):
                return True
            drain_s = math.inf if suspect.admission.stopping.is_set() else max_s
            if monotonic() - began_s > min(drain_s, deadline_s / 2):
                break
            await asyncio.sleep(pause.advance())
        return False

    async def _watch(self, suspect: Suspect) -> None:
        attempt = suspect.attempt
        self._started.append(suspect)
        if not (await self._record(attempt.ledger, suspect) and suspect.is_waiting):
            return
        if self.probation.alone and not suspect.must_run_alone:
            return  # the other suspect would have to wait until this one has ended
        suspect.admission.start_waiting(attempt)
        suspect.started_s = monotonic()
        until_s = suspect.started_s + suspect.turn_s
        pause = Backoff(*_POLL_S)
        # An event for the end of an attempt would cost every job time.
        while attempt.is_open() and monotonic() < until_s:  # noqa: ASYNC110
            await asyncio.sleep(pause.advance())

    async def _record(self, ledger: WorkerLedger, watched: Suspect | None) -> bool:
        """Store whose turn it is, for a rescue. Returns False if this worker was declared dead."""
        started = self._started = [
            suspect for suspect in self._started if suspect.attempt.is_open()
        ]
        cleared = [
            suspect for suspect in started if monotonic() - suspect.started_s >= suspect.watch_s
        ]
        params = {
            "suspects": [suspect.attempt.row.lane_seq for suspect in started],
            "watched": watched and watched.attempt.row.lane_seq,
            "runs_alone": watched is not None and watched.is_accused,
            "cleared": [suspect.attempt.row.lane_seq for suspect in cleared],
            "on_trial": watched is not None and watched.decision.is_trial,
        }
        return bool(await self._value(ledger, "working/note_suspects", params))

    async def _value(self, ledger: WorkerLedger, name: str, params: dict[str, Any]) -> object:
        """Run a statement until the database responds. None if this worker was declared dead."""
        retry = Retry("recording the turn of a suspect")
        while not ledger.dead:
            try:
                async with connection(self._worker.pool) as conn:
                    row = await run.row(conn, name, {**params, "id": ledger.runtime_id})
                    return row and row["answer"]
            except AwaError as problem:
                await retry.after(problem)
        return None
