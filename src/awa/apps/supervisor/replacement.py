"""Decide when a living worker process is replaced.

A replaced process finishes its jobs beside its successor, so long jobs could leave ever more
processes running. A replacement therefore waits for room. Meanwhile, a process with hung handlers
goes on with its other slots, and a process at its job limit takes further jobs. A process above its
memory limit takes none, and neither does one with a job limit of 1.

If a successor can't start, the process may be in its way, for example with a port that the
application opens. It then waits in the same way, and ends before the next successor starts.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from time import monotonic
from typing import Final, NamedTuple

from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.process import LAST_REPLY_S, REPLY_TIMEOUT_S, WorkerProcess
from awa.apps.worker.support.status import WorkerStatus
from awa.core.logs import Log
from awa.core.support.waiting import Backoff
from awa.core.units.formatting import quantity

NO_CONNECTIONS: Final = "AWA_MAX_CONNECTIONS leaves no room for another process"
NO_SUCCESSOR: Final = "its successor has failed to start, and the log has the error"
NO_JOBS: Final = "it takes no new jobs"

log = Log("awa.supervisor")


class Cause(NamedTuple):
    """The reason to replace a process."""

    code: str
    """The label of the metric."""
    words: str
    """A predicate, such as "has taken 100 jobs"."""
    is_hung: bool = False
    """Its handlers or threads hang. Otherwise it has reached a limit, and claims no jobs."""
    is_urgent: bool = False
    """It must stop claiming even if no successor can start yet."""
    obstacle: str | None = None
    """Why it must end before its successor starts."""


class Replacement:
    """Follows one process until it can be replaced. `predecessors` are those of its number."""

    def __init__(
        self, process: WorkerProcess, predecessors: Sequence[WorkerProcess], policy: Policy
    ) -> None:
        self._process = process
        self._predecessors = predecessors
        self._policy = policy
        self._waits_since_s: float | None = None
        self._waived_s: float | None = None
        self._logged: set[tuple[str, bool]] = set()
        self._failed: WorkerProcess | None = None  # the latest successor
        self._retry_pause = Backoff(policy.check_interval_s, policy.backoff_max_s)
        self._retry_s = 0.0

    @property
    def is_wanted(self) -> bool:
        """True if the process only waits for room."""
        return "limit" in self._process.received or self._waits_since_s is not None

    @property
    def _waited_s(self) -> float:
        return 0.0 if self._waits_since_s is None else monotonic() - self._waits_since_s

    async def check(self, status: WorkerStatus, *, is_spare_taken: bool) -> Cause | None:
        """Return the cause if the process must be replaced now.

        `is_spare_taken` means that another old process uses the connections that
        AWA_MAX_CONNECTIONS keeps for replacements.
        """
        if (cause := _hung_cause(status, self._policy) or self._limit()) is None:
            self._waits_since_s = self._failed = None
            await self._process.note_wait(None)
            return None
        older = await self._older()
        obstacle = NO_CONNECTIONS if is_spare_taken else self._obstacle(cause, status, older)
        can_go_first = self._can_go_first(cause, status)
        if can_go_first and self._must_make_way(cause, status):
            cause = cause._replace(obstacle=NO_SUCCESSOR)
        elif monotonic() < self._retry_s or (obstacle and not can_go_first):
            has_free_slots = _has_free_slots(status, older)
            await self._wait(cause, obstacle or NO_SUCCESSOR, has_free_slots=has_free_slots)
            return None
        elif status.running:
            cause = cause._replace(obstacle=obstacle)
        if self._waived_s is not None and not cause.is_hung:
            # Otherwise it could claim a long job while its successor starts.
            await self._waive_job_limit(is_waived=False)
            return None
        return cause

    async def wait_for_start(self, successor: WorkerProcess, cause: Cause) -> bool:
        """Return whether the successor has started. If not, `check` decides when to try again."""
        if not await successor.start(self._policy.replacement_wait_s) and successor.is_starting:
            await self._note_stall(cause, "its successor is still starting")
        if await successor.start():
            await self._process.note_wait(None)
            return True
        log.error("%s %s", successor, successor.exit_reason)
        await self._note_stall(cause, NO_SUCCESSOR)
        self._failed = successor
        self._retry_s = monotonic() + self._retry_pause.advance()
        return False

    async def _note_stall(self, cause: Cause, obstacle: str) -> None:
        if self._limit() is not None and self._waived_s is None:
            await self._process.note_wait(_wait_words(cause, obstacle, NO_JOBS), claims=False)

    def _limit(self) -> Cause | None:
        limit = self._process.received.get("limit")
        return None if limit is None else Cause(*limit)

    async def _older(self) -> list[WorkerStatus | None]:
        """Return the states of the predecessors that may run jobs. None: it doesn't respond."""
        alive = [process for process in self._predecessors if not process.exited.done()]
        statuses = await asyncio.gather(*(process.status(LAST_REPLY_S) for process in alive))
        return [status for status in statuses if status is None or status.running]

    def _obstacle(
        self, cause: Cause, status: WorkerStatus, older: Sequence[WorkerStatus | None]
    ) -> str | None:
        """Return why no successor may start beside the jobs that are still running, or None."""
        policy = self._policy
        most = policy.draining_max_processes
        if cause.is_hung and not policy.is_recycled:
            most = policy.predecessors_max_processes
        if len(older) >= most:
            return f"the limit of {quantity(most, 'old process')} with running jobs is reached"
        running = status.running + sum(old.running for old in older if old)
        if not cause.is_hung and running >= status.slots:
            return f"its jobs and those of old processes are as many as its slots ({status.slots})"
        return None

    def _must_make_way(self, cause: Cause, status: WorkerStatus) -> bool:
        """Return whether the process must end, because a successor couldn't start beside it.

        After a broken deploy no successor can start, so a process that can go on working is kept.
        During an outage, it may hold results that aren't stored yet.
        """
        if self._failed is None or self._failed.failed_on_database:
            return False
        is_spent = self._limit() is not None or cause.is_urgent or status.lost >= status.slots
        return is_spent or "port_taken" in self._failed.received

    def _can_go_first(self, cause: Cause, status: WorkerStatus) -> bool:
        """Return whether a process without room for a successor should end first.

        A process that still claims may never be idle, so it is enough that its jobs are short.
        """
        wait_s = self._policy.replacement_wait_s
        has_only_short_jobs = status.longest_s < wait_s <= self._waited_s
        return not status.running or cause.is_urgent or (cause.is_hung and has_only_short_jobs)

    async def _wait(self, cause: Cause, obstacle: str, *, has_free_slots: bool) -> None:
        """Report a wait that lasts and matters, and let the job limit yield."""
        process = self._process
        if self._waived_s is not None and monotonic() - self._waived_s >= self._policy.waiver_s:
            await self._waive_job_limit(is_waived=False)
        self._waits_since_s = self._waits_since_s or monotonic()
        if self._waited_s < self._policy.replacement_wait_s:
            return
        if not (cause.is_hung or has_free_slots or self._waived_s is not None):
            return  # a successor would have nothing to do
        limit = self._limit()
        yields = limit is not None and limit.code == "max_jobs" and not self._policy.isolates_jobs
        if yields and self._waived_s is None:
            await self._waive_job_limit(is_waived=True)
        if limit is None:
            meanwhile = "it goes on with its other slots"
        elif yields:
            meanwhile = "--max-jobs-per-process yields, so it takes more jobs"
        else:
            meanwhile = NO_JOBS
        words = _wait_words(cause, obstacle, meanwhile)
        claims = limit is None or yields
        if (cause.code, claims) not in self._logged:
            self._logged.add((cause.code, claims))
            log.warning("%s %s.", process, words)
        await process.note_wait(words, claims=claims)

    async def _waive_job_limit(self, *, is_waived: bool) -> None:
        """Lift or restore the job limit. Without a reply, the next check tries again."""
        if await self._process.request("waive_job_limit", REPLY_TIMEOUT_S, is_waived):
            self._waived_s = monotonic() if is_waived else None
            if not is_waived:
                self._waits_since_s = None


def _wait_words(cause: Cause, obstacle: str, meanwhile: str) -> str:
    return f"{cause.words}, but can't be replaced yet: {obstacle}. Meanwhile, {meanwhile}"


def _hung_cause(status: WorkerStatus, policy: Policy) -> Cause | None:
    """Return the cause if handlers or calls in threads hang. Each counts by its own age."""
    old_s = policy.lost_slots_max_s
    too_many = _too_many(status, policy)
    is_urgent = status.abandoned >= too_many * policy.abandoned_urgent_factor
    if status.lost and status.lost_s >= old_s:
        words = f"has lost {status.lost} of {status.slots} slots to handlers that don't return"
        return Cause("lost_slots", words, is_hung=True, is_urgent=is_urgent)
    hung_calls = sum(age_s >= old_s for age_s in status.abandoned_ages_s)
    is_pool_hung = status.abandoned_block_a_pool and status.pool_blocked_s >= old_s
    if is_urgent or is_pool_hung or hung_calls >= too_many:
        words = abandoned_words(status)
        return Cause("abandoned_threads", words, is_hung=True, is_urgent=is_urgent)
    if status.key_kept_s and status.key_kept_s >= old_s:
        words = "has a thread that an ended attempt has left running with its concurrency key"
        return Cause("abandoned_threads", words, is_hung=True, is_urgent=False)
    return None


def abandoned_words(status: WorkerStatus) -> str:
    """Describe the abandoned threads of a process, as a predicate."""
    words = f"has {quantity(status.abandoned, 'thread')} that ended attempts have left running"
    return f"{words} in a pool that other jobs need" if status.abandoned_block_a_pool else words


def _too_many(status: WorkerStatus, policy: Policy) -> int:
    return min(max(status.slots, 1), policy.abandoned_max_threads)


def _has_free_slots(status: WorkerStatus, older: Sequence[WorkerStatus | None]) -> bool:
    """Return whether a queue runs fewer jobs than it may, counting those of the old processes."""
    statuses = [status, *filter(None, older)]
    running: Counter[str] = Counter()
    for queue in (queue for one in statuses for queue in one.queues):
        running[queue.queue] += queue.busy - queue.lost
    return status.busy < status.slots and (
        running.total() < status.slots
        or any(running[queue.queue] < queue.slots for queue in status.queues)
    )
