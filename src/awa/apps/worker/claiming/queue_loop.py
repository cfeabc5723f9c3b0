"""The loop of one queue: wait for a free slot, claim jobs, pass them to the runners, sleep."""

import asyncio
import math
from collections.abc import Container
from dataclasses import dataclass
from itertools import repeat
from operator import attrgetter
from time import monotonic
from typing import Final

from awa.apps.worker.attempts.attempt import Attempt, StopReason, WorkerLedger
from awa.apps.worker.attempts.cancellation import Deadlines, drop
from awa.apps.worker.attempts.results import RETURNED, AttemptResult
from awa.apps.worker.attempts.secrets import without_secrets
from awa.apps.worker.attempts.starts import uptime_s
from awa.apps.worker.attempts.unknown_kinds import UnknownKinds
from awa.apps.worker.claiming.contention import Contention
from awa.apps.worker.claiming.handover import Handover
from awa.apps.worker.claiming.prefetch_timer import PrefetchTimer
from awa.apps.worker.claiming.round_robin import RoundRobinSleeper
from awa.apps.worker.claiming.shared_slots import SharedSlots
from awa.apps.worker.claiming.slots import Slots
from awa.apps.worker.context import WorkerContext
from awa.apps.worker.crashes.suspects import Admission
from awa.apps.worker.running.runners import Runners
from awa.apps.worker.support.options import QueueOptions
from awa.apps.worker.support.pacing import LimitWait, Rate, Retry
from awa.apps.worker.support.status import QueueStatus
from awa.core.checks import QUEUE_DEFAULT
from awa.core.db.errors import RuntimeGone, may_have_committed
from awa.core.db.pool import connection
from awa.core.engine.observing import metrics
from awa.core.engine.working.claim import Claimed, OwnKinds, UnconfirmedClaim, claim
from awa.core.engine.working.idle import PollPolicy
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.support.objects import create_all
from awa.core.units.formatting import quantity

# Jobs that were claimed in advance are handed back if they haven't started after this time.
CLAIMED_AHEAD_MAX_S: Final = 2.0
# How long to wait while another queue's claim has reserved the rest of this process's job limit.
RESERVED_WAIT_S: Final = 0.02
# How often a worker that mustn't start jobs checks whether it may again.
BARRED_WAIT_S: Final = 0.05
STUCK_CLAIM_S: Final = 15.0
# The same as CLAIMED_AHEAD_MAX_S, for a job that has a free slot but that no runner takes.
BUFFERED_MAX_S: Final = 60.0
POLL_POLICY: Final = PollPolicy(busy_after_finds=8, idle_after_sleeps=3, short_sleep_s=0.002)
_ARGS: Final = attrgetter("args")

log = Log("awa.worker")


@dataclass(slots=True)
class SentClaim:
    """A loop's latest claim. It is in flight since `since_s`, which is infinite afterwards."""

    queue: str
    since_s: float = math.inf
    is_overtaken_by_pause: bool = False
    has_warned: bool = False

    @property
    def is_in_flight(self) -> bool:
        """True until the claim has returned or failed."""
        return self.since_s < math.inf

    @property
    def is_stuck(self) -> bool:
        """True if the claim has been in flight for too long."""
        return monotonic() - self.since_s > STUCK_CLAIM_S

    def warn_if_stuck(self) -> None:
        """Log once that the claim takes too long."""
        if (took_s := monotonic() - self.since_s) > STUCK_CLAIM_S and not self.has_warned:
            self.has_warned = True
            metrics.claim_stuck(self.queue, took_s)


class QueueLoop:
    """The loop of one queue of a worker."""

    def __init__(
        self, worker: WorkerContext, options: QueueOptions, shared: SharedSlots | None = None
    ) -> None:
        self.queue: str = options.queue
        self.options = options
        self._worker = worker

        # Waiting between claims
        poll_s = worker.settings.poll_min_ms / 1e3, worker.settings.poll_max_ms / 1e3
        self.wake: RoundRobinSleeper = RoundRobinSleeper(options.queue, *poll_s, POLL_POLICY)
        self._stopping = asyncio.Event()
        self._limit_wait = LimitWait(*poll_s, self._stopping)
        self._waits_for_rule = False
        self._retry = Retry(f"claim from {options.queue}")

        # Claiming
        self.slots: Slots = Slots(
            options.max_workers, shared, weight=options.weight, least=options.min_workers
        )
        self._rate = None if options.rate_limit is None else Rate(options.rate_limit)
        self._contention = Contention()
        self.latest_claim: SentClaim = SentClaim(options.queue)
        self.claimed_jobs: int = 0

        # Starting the claimed jobs
        self._unknown_kinds = UnknownKinds(worker.tasks)
        self._handover = Handover(worker.pool)
        self.admission: Admission = Admission(
            worker.suspects, self.queue, self._start, self._ended, self._stopping
        )
        self.runners: Runners = Runners(
            options.max_workers, worker.tasks, worker.threads, self._ended, worker.hooks
        )
        self._deadlines = Deadlines(worker.stop_at_deadline) if options.deadline_seconds else None
        # The deadline counts from the claim, so the wait for a slot must not use it up.
        self._half_deadline_s = (options.deadline_seconds or math.inf) / 2

        # Claiming in advance
        self._prefetch_timer = PrefetchTimer(
            min(CLAIMED_AHEAD_MAX_S, self._half_deadline_s), self._prefetched, self.hand_back_these
        )
        self._has_rate_limit = False  # in the database, for all workers
        single_attempt_queues = {
            task.queue or QUEUE_DEFAULT
            for task in worker.tasks
            if task.defaults.get("max_attempts") == 1
        }
        self._may_claim_ahead = (
            self._rate is None and shared is None and self.queue not in single_attempt_queues
        )
        self.slots.goes_ahead = self._may_claim_ahead

    async def run(self) -> None:
        """Claim jobs until `stop`. A running claim is finished first, because its jobs must be
        known.
        """
        backlog = False
        while not self._stopping.is_set():
            self.wake.step_away()
            await self.slots.wait_for_room(backlog=backlog)
            await self._worker.finisher.wait_for_capacity()
            if (limit := self.slots.room) <= 0:
                continue
            if self._stopping.is_set():
                break
            if self._is_barred():
                self.slots.wants = False
                await self._limit_wait.rest(BARRED_WAIT_S)
                continue
            if self._rate is not None and (limit := min(limit, self._rate.room())) <= 0:
                self.slots.wants = False
                await self._limit_wait.rest(self._rate.wait_s())
                continue
            lifetime = self._worker.lifetime
            if lifetime is not None and not (limit := lifetime.reserve(limit)):
                self.slots.wants = False
                await self._limit_wait.rest(RESERVED_WAIT_S)
                continue
            claimed = None
            try:
                claimed = await self._claim_next(limit)
            finally:
                if lifetime is not None:
                    lifetime.settle(limit, len(claimed.jobs) if isinstance(claimed, Claimed) else 0)
            if isinstance(claimed, AwaError):
                self.wake.step_away()
                await self._retry.after(claimed, self._stopping)
                continue
            backlog = len(claimed.jobs) >= limit
            self.slots.wants = backlog
            await self.wake.claimed(claimed, self._worker.ledger.runtime_id, backlog=backlog)
            await self._pause(claimed, backlog=backlog)
        self.wake.close()

    def _is_barred(self) -> bool:
        """Return whether this worker may have been declared dead, or admits no jobs for now."""
        if uptime_s() > self._worker.ledger.start_until_s:
            self._worker.beat_soon()
            return True
        return self.admission.is_closed

    async def _pause(self, claimed: Claimed, *, backlog: bool) -> None:
        """Wait between two claims."""
        if claimed.jobs:
            self.wake.found()
        self._waits_for_rule = claimed.throttle is not None and claimed.throttle.why == "rule"
        if claimed.throttle is not None and self._waits_for_rule:
            # Other jobs may arrive meanwhile, so this is an ordinary sleep with a time limit.
            if claimed.throttle.again_s:
                await self.wake.sleep(claimed.throttle.again_s)
        elif claimed.throttle is not None:
            metrics.CLAIMS_LIMITED.add(1, self.queue, claimed.throttle.why)
            self.wake.step_away()
            await self._limit_wait.wait(claimed.throttle, served=bool(claimed.jobs))
        elif backlog:
            await self.wake.stay_busy()
        elif not claimed.more:
            await asyncio.sleep(0)  # start the handlers before preparing to sleep
            await self.wake.sleep(poll=claimed.locked)

    def stop(self) -> None:
        """Claim no more jobs."""
        self._stopping.set()
        self._limit_wait.release()
        self.slots.interrupt()
        self.wake.notify()

    @property
    def has_unstarted(self) -> bool:
        """True if claimed jobs wait for a runner or for their turn."""
        return bool(self.runners.buffered or self.admission.waiting)

    def attempts_ended(self) -> None:
        """Claim again if the queue waits for room under a limit."""
        self._handover.attempts_ended()
        self._limit_wait.release()
        if self._waits_for_rule:
            self.wake.notify()

    def note_rate_limit(self, *, exists: bool) -> None:
        """Record whether the queue has a rate limit in the database, which rules out prefetching.

        The limit counts claims, so a prefetched job could start on top of the next period's jobs.
        """
        self._has_rate_limit = exists
        if exists and self.slots.goes_ahead:
            self.slots.goes_ahead = False
            self.slots.reset_prefetch()

    def hand_back_these(self, positions: Container[int]) -> None:
        """Hand back the claimed jobs at these positions that haven't started."""
        self._return_unstarted(self.runners.remove(positions))
        self.admission.hand_back(positions)

    def hand_back_at_pause(self, queue: str, positions: Container[int]) -> None:
        """Hand back a queue's unstarted jobs at these positions, and those of a claim in flight."""
        if self.options.max_workers == 1:
            # The job that has the only slot starts, because it would lose its place in the order.
            self.admission.hand_back(positions)
        else:
            self.hand_back_these(positions)
            self.latest_claim.is_overtaken_by_pause |= queue == self.latest_claim.queue

    def hand_back(self, older_than_s: float = 0.0) -> int:
        """Hand back claimed jobs that haven't started for this long. Returns how many."""
        latest_s = monotonic() - older_than_s
        waiting = self.runners.buffered
        returned = 0
        if not older_than_s:  # the admission has time limits of its own
            returned = self.admission.hand_back()
        while waiting and waiting[0].claimed_s <= latest_s:
            self._ended(waiting.popleft(), RETURNED, 0.0)
            returned += 1
        return returned

    def recount(self) -> list[Attempt]:
        """Return the attempts that run or wait for a runner, and free the slots of all others."""
        self.hand_back(BUFFERED_MAX_S)
        attempts = [*self.runners.attempts(), *self.admission.waiting]
        if (leaked := self.slots.taken - len(attempts)) > 0:
            self.slots.free(leaked)
        return attempts

    def status(self, cancel_grace_s: float) -> QueueStatus:
        """Return how many slots are busy and lost. May be called from any thread."""
        running = tuple(self.runners.running)
        lost = sum(attempt.is_lost(cancel_grace_s) for attempt in running)
        is_failing = self._retry.keeps_failing or self.latest_claim.is_stuck
        busy = len(running) + len(self.admission.waiting)
        return QueueStatus(self.queue, self.options.max_workers, busy, lost, is_failing)

    async def _claim_next(self, limit: int) -> Claimed | AwaError:
        """Claim from this loop's queue. `other_queues.py` chooses a queue here."""
        return await self._claim(self.queue, limit)

    async def _claim(
        self, queue: str, limit: int, only: OwnKinds | None = None
    ) -> Claimed | AwaError:
        """Claim jobs of a queue and start them. Returns the error if the claim fails."""
        self.slots.ask(limit)
        try:
            async with self._worker.barrier:
                return await self._claim_and_start(queue, limit, only)
        finally:
            self.slots.ask(0)
            self.latest_claim.since_s = math.inf

    async def _claim_and_start(
        self, queue: str, limit: int, only: OwnKinds | None
    ) -> Claimed | AwaError:
        ledger = self._worker.ledger
        claim_number = ledger.claim_begins()
        self.wake.begin()
        self._limit_wait.begin_claim()
        began_s = monotonic()
        self.latest_claim = SentClaim(queue, began_s)
        sent = False
        try:
            async with connection(self._worker.pool) as conn:
                sent = True
                claimed = await claim(
                    conn,
                    queue,
                    limit,
                    ledger.runtime_id,
                    self.options.deadline_seconds,
                    used_numbers=ledger.claim_numbers,
                    is_contended=self._contention.is_contended,
                    only=only,
                )
        except AwaError as problem:
            self._record_failed_claim(problem, ledger, claim_number, sent=sent)
            return problem
        except BaseException:
            ledger.claim_unanswered(claim_number)
            raise
        self._retry.succeeded()
        now_s = monotonic()
        self._contention.note(claimed, limit, ledger.claim_numbers, now_s)
        self.slots.claim_took(now_s - began_s)
        # Don't claim in advance while jobs are on their last attempt: a crash would fail them
        # before they have started.
        self.slots.goes_ahead = (
            self._may_claim_ahead
            and not self._has_rate_limit
            and claimed.throttle is None
            and not [job for job in claimed.jobs if job.attempt >= job.max_attempts]
        )
        if not claimed.jobs:
            ledger.claim_ends(claim_number, ())
            return claimed
        self.claimed_jobs += len(claimed.jobs)
        self.slots.claim_had(len(claimed.jobs), sum(map(len, map(_ARGS, claimed.jobs))))
        self.runners.expect(large_jobs=self.slots.has_large_jobs)
        attempts = create_all(map(Attempt, claimed.jobs, repeat(ledger), repeat(now_s)))
        self._take(attempts, ledger, claim_number, now_s - began_s)
        # Recorded after the first handler has started.
        asyncio.get_running_loop().call_soon(
            metrics.claimed, queue, len(claimed.jobs), now_s - began_s
        )
        return claimed

    def _take(
        self, attempts: list[Attempt], ledger: WorkerLedger, claim_number: int, took_s: float
    ) -> None:
        """Record the attempts and start them, unless the runtime was declared dead meanwhile."""
        self._drop_forgotten(ledger.at_positions_of(attempts))
        in_time = ledger.claim_ends(claim_number, attempts)
        if ledger.dead:
            return
        self.slots.take(len(attempts))
        # In the database, the deadline has been running while the claim waited for its commit.
        is_late = took_s > max(self._half_deadline_s, CLAIMED_AHEAD_MAX_S)
        may_be_rescued = is_late or not in_time
        if may_be_rescued or self.latest_claim.is_overtaken_by_pause:
            self._return_unstarted(attempts)
            return
        if self._rate is not None:
            self._rate.took(len(attempts))
        known = self._keep_runnable(attempts)
        if self._deadlines is not None:
            self._deadlines.add(known, self.options.deadline_seconds or 0.0)
        self.admission.add(known)

    def _drop_forgotten(self, forgotten: list[Attempt]) -> None:
        """Stop attempts whose positions the database has handed out a second time."""
        if forgotten:
            drop(forgotten, StopReason.LOST, self._worker.settings.cancel_grace_s)
            log.warning(
                "the database has lost the claims of %s, as after a failover to an asynchronous "
                "standby; their results are discarded",
                quantity(len(forgotten), "job"),
            )

    def _start(self, attempts: list[Attempt]) -> None:
        self.runners.add(attempts)
        self._prefetch_timer.start()
        self._worker.watch_closely()

    def _prefetched(self) -> list[Attempt]:
        return self.runners.prefetched()  # a fleet replaces the runners after __init__

    def _keep_runnable(self, attempts: list[Attempt]) -> list[Attempt]:
        """Return the attempts whose kind has a task here, and end the others."""
        kinds = {attempt.row.kind for attempt in attempts}
        unknown = {kind for kind in kinds if not self._unknown_kinds.may_know(kind)}
        if not unknown:
            return attempts
        known = []
        for attempt in attempts:
            if attempt.row.kind not in unknown:
                known.append(attempt)
            else:
                self._ended(attempt, self._unknown_kinds.end(attempt.row), 0.0)
                if self.wake.has_company:
                    self._handover.add(attempt)
        return known

    def _record_failed_claim(
        self, problem: AwaError, ledger: WorkerLedger, claim_number: int, *, sent: bool
    ) -> None:
        if isinstance(problem, UnconfirmedClaim) or (sent and may_have_committed(problem)):
            ledger.claim_unanswered(claim_number)
            self._worker.beat_soon()
        else:
            ledger.claim_ends(claim_number, ())
        if isinstance(problem, RuntimeGone):
            self._worker.beat_soon()

    def _return_unstarted(self, attempts: list[Attempt]) -> None:
        for attempt in attempts:
            self._ended(attempt, RETURNED, 0.0)
        if attempts:
            self.slots.reset_prefetch()

    def _ended(self, attempt: Attempt, ending: AttemptResult, busy_s: float) -> None:
        """Record that an attempt has ended in this process.

        An error after the shutdown timeout is a consequence of the interruption, so the attempt
        doesn't count.
        """
        if (
            ending.error is not None
            and ending.outcome == "retried"
            and attempt.why is StopReason.SHUTDOWN
        ):
            ending = RETURNED
        elif ending.error is not None:
            ending = without_secrets(attempt, ending)
        if self._deadlines is not None:
            self._deadlines.forget(attempt)
        self.slots.free()
        self._worker.finisher.end(attempt, ending, busy_s)
