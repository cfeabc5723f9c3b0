"""Runners: asyncio tasks that run the handlers of a queue, one job after the other.

One asyncio task per job would cost more than the rest of a small job. So a runner continues with
the next job. It ends and is replaced if a handler has left anything behind (see `ReusedTask`), so
that no handler is affected by another.

There are up to `size` runners. Each one that starts a job wakes the next if there are more jobs.
Handlers that never wait are therefore all run by one runner.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Container
from itertools import islice
from time import monotonic
from typing import Final, TypeAlias

from awa.apps.worker.attempts.attempt import CLAIMED, Attempt
from awa.apps.worker.attempts.results import RETURNED, AttemptResult
from awa.apps.worker.attempts.starts import uptime_s
from awa.apps.worker.running.execution import decide, run_attempt
from awa.apps.worker.running.executors import OnLoop
from awa.apps.worker.running.hooks import Hooks
from awa.apps.worker.support.threads import Threads
from awa.apps.worker.support.workflow_parts import PARENT_KEY
from awa.core.interpreter.tasks import ReusedTask
from awa.core.logs import Log
from awa.core.query.redaction.job_secrets import JobSecrets
from awa.core.tasks.task import Tasks
from awa.core.telemetry.job_logs import watch_logs

# A runner yields to the event loop after this time without a pause.
YIELD_AFTER_S: Final = 0.01
# A socket holds only about twenty large jobs, and the server stops until they have been read.
LARGE_YIELD_AFTER_S: Final = 0.0007
THREAD_CHECK_S: Final = 0.1

OnEnd: TypeAlias = Callable[[Attempt, AttemptResult, float], None]

log = Log("awa.worker")


class Runners:
    """The runners of one queue. `on_end(attempt, result, busy_s)` is called after each attempt."""

    def __init__(
        self, size: int, tasks: Tasks, threads: Threads, on_end: OnEnd, hooks: Hooks | None = None
    ) -> None:
        self._size = size
        self._tasks = tasks
        self._threads = threads
        self._on_end = on_end
        self._on_start = hooks.started if hooks is not None and hooks.wants_start() else None
        self._buffer: deque[Attempt] = deque()
        self._alive: set[asyncio.Task[None]] = set()
        self._parked: list[asyncio.Future[None]] = []
        self._waking = False
        self._closed = False
        self._suspension: asyncio.TimerHandle | None = None
        self._yield_after_s = YIELD_AFTER_S
        self.running: dict[Attempt, asyncio.Task[None]] = {}
        watch_logs(self)

    def running_secrets(self) -> list[JobSecrets]:
        """Return the hidden values of the running jobs."""
        return [attempt.secrets() for attempt in self.running.copy()]

    def expect(self, *, large_jobs: bool) -> None:
        """Yield to the event loop as often as jobs of this size need."""
        self._yield_after_s = LARGE_YIELD_AFTER_S if large_jobs else YIELD_AFTER_S

    def add(self, attempts: list[Attempt]) -> None:
        """Run these attempts, in order."""
        self._buffer.extend(attempts)
        self._wake_one()

    @property
    def buffered(self) -> deque[Attempt]:
        """Claimed attempts that haven't started. The caller must end those that it removes."""
        return self._buffer

    def prefetched(self) -> list[Attempt]:
        """Return the buffered attempts for which no slot is free."""
        return list(islice(self._buffer, self._size - len(self.running), None))

    def remove(self, positions: Container[int]) -> list[Attempt]:
        """Remove and return the unstarted attempts at these positions. The caller must end them."""
        return remove_from(self._buffer, positions)

    def suspend(self, max_s: float) -> None:
        """Start no attempts until `resume`, or for `max_s`. Further calls don't extend the time."""
        if self._suspension is None:
            self._suspension = asyncio.get_running_loop().call_later(max_s, self.resume)

    def resume(self) -> None:
        """Start attempts again after `suspend`."""
        if self._suspension is not None:
            self._suspension.cancel()
            self._suspension = None
            self._wake_one()

    def attempts(self) -> list[Attempt]:
        """Return the attempts that run or wait for a runner."""
        return [*{*self.running, *self._buffer, *self.buffered}]

    def close(self) -> None:
        """Accept no more attempts. Runners end after their current job."""
        self._closed = True
        for parked in self._parked:
            if not parked.done():
                parked.set_result(None)
        self._parked.clear()

    async def join(self, timeout_s: float, lost: Collection[Attempt] = ()) -> None:
        """After `close`, wait up to `timeout_s` for all handlers except those in `lost` to end."""
        if waiting := self._alive - {
            self.running[attempt] for attempt in lost if attempt in self.running
        }:
            await asyncio.wait(waiting, timeout=timeout_s)

    def _wake_one(self) -> None:
        """Start or wake one more runner, unless one is already starting."""
        if self._waking or not self._buffer:
            return
        while self._parked:
            if not (parked := self._parked.pop()).cancelled():
                self._waking = True
                parked.set_result(None)
                return
        if len(self._alive) < self._size:
            self._waking = True
            task = asyncio.create_task(self._serve(), name="awa-runner")
            self._alive.add(task)
            task.add_done_callback(self._retired)

    def _retired(self, task: asyncio.Task[None]) -> None:
        self._alive.discard(task)
        if task.cancelled():
            self._waking = False  # it may not have started
        elif (problem := task.exception()) is not None:
            log.error("a runner failed and is replaced", exc_info=problem)
        if not self._closed:
            self._wake_one()

    async def _serve(self) -> None:
        """Run attempts until the runner has to be replaced."""
        reused = ReusedTask()
        me = reused.task
        on_loop = OnLoop(me)
        rested_s = uptime_s()
        self._waking = False
        while (not self._closed or self._buffer) and reused.is_untouched():
            if not self._buffer or self._suspension is not None:
                await self._park()
                rested_s = uptime_s()
                continue
            if (now_s := uptime_s()) - rested_s > self._yield_after_s:
                # If all runners went on, each turn of the event loop would last for all of them.
                await (self._park() if self._waking and not self._closed else asyncio.sleep(0))
                rested_s = uptime_s()
                continue
            attempt = self._buffer.popleft()
            if not self._waking:
                self._wake_one()
            # It was lost while it was buffered, or may have been.
            if attempt.state is not CLAIMED or now_s > attempt.ledger.start_until_s:
                self._on_end(attempt, RETURNED, 0.0)
                continue
            if attempt.ledger.page is not None:  # the call would slow short jobs down
                attempt.ledger.note_start(attempt)
            self.running[attempt] = me
            try:
                ending, busy_s = await run_attempt(
                    attempt, self._tasks, self._threads, on_loop, self._on_start
                )
                if attempt.ledger.thread_calls or attempt.timeout_error:
                    await _wait_for_threads(attempt, ending)
                    if attempt.has_left_thread:
                        _log_late_end(attempt)
            except (Exception, asyncio.CancelledError) as problem:
                if not attempt.ended:
                    log.exception("running job %d failed unexpectedly", attempt.row.job_id)
                ending = decide(problem)
                busy_s = 0.0
            finally:
                del self.running[attempt]
            self._on_end(attempt, ending, busy_s)
            del attempt, ending  # so that a sleeping runner doesn't keep the last job in memory

    async def _park(self) -> None:
        """Sleep until there are attempts, or until `close`."""
        parked = asyncio.get_running_loop().create_future()
        self._parked.append(parked)
        try:
            await parked
        finally:
            self._waking = False


def remove_from(buffer: deque[Attempt], positions: Container[int]) -> list[Attempt]:
    """Remove the attempts at these positions from a buffer, and return them."""
    removed = [attempt for attempt in buffer if attempt.row.lane_seq in positions]
    kept = [attempt for attempt in buffer if attempt.row.lane_seq not in positions]
    buffer.clear()
    buffer.extend(kept)
    return removed


async def _wait_for_threads(attempt: Attempt, ending: AttemptResult) -> None:
    """Keep the slot taken while a thread still works for a stopped attempt. The failure of a child
    also waits for the thread, because its workflow may go on to undo the thread's work.
    """
    is_child = PARENT_KEY in (attempt.row.metadata or ())
    is_stopped = attempt.ended or (is_child and ending.error is not None)
    while is_stopped and attempt.calling_thread() is not None:  # noqa: ASYNC110
        await asyncio.sleep(THREAD_CHECK_S)


def _log_late_end(attempt: Attempt) -> None:
    runner = asyncio.current_task()
    if attempt.ledger.stopping and runner is not None and runner.cancelling():
        return  # the shutdown has given up on the thread
    log.warning(
        "the thread of job %d of kind %s has ended, %.1f s after its attempt had timed out; its "
        "result is ignored",
        attempt.row.job_id,
        attempt.row.kind,
        monotonic() - attempt.stopped_s,
    )
