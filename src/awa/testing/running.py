"""Run a single handler, without a worker or a database."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from time import monotonic
from typing import Any, TypeVar, Unpack, cast
from uuid import uuid4

import orjson

from awa.apps.client.client import AsyncClient
from awa.apps.worker.attempts.attempt import Attempt, AttemptResult, HeldAttempts, StopReason
from awa.apps.worker.running.execution import run_attempt
from awa.apps.worker.running.executors import OnLoop
from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.running.lifespans import Lifespans
from awa.apps.worker.support.threads import Threads, from_thread
from awa.core.callback import CallbackToken, check_timeout
from awa.core.engine.working.claim import ClaimedJob
from awa.core.errors import Conflict
from awa.core.job import JOB_COLUMNS, Job
from awa.core.options import DEFAULTS, JOB_OPTIONS, JobOptions, check_options
from awa.core.outcome import decision_in
from awa.core.tasks.batching import RUNS_ALONE
from awa.core.tasks.prepare import NewJob, prepare
from awa.core.tasks.task import Task, Tasks
from awa.testing.django import threads_for
from awa.testing.workflows import MemoryStore, Signals

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Following:
    """A follow-up of another job, or a child of a workflow."""

    kind: str
    queue: str
    args: dict[str, Any]
    priority: int
    run_at: datetime | None


@dataclass(frozen=True, slots=True)
class Ran:
    """The result of an attempt.

    `outcome` is completed, retried, snoozed, cancelled or failed. `job.state` is the job's new
    state: failed if no attempt is left.
    """

    job: Job[Any]
    outcome: str
    returned: object = None
    exception: BaseException | None = None
    delay_s: float | None = None  # of RetryAfter, Snooze or a backoff
    error: dict[str, Any] | None = None  # as it is stored with the job
    # From job.follow_up, on_completed or on_failed. For a waiting job, assumes it completes.
    follow_ups: tuple[Following, ...] = ()
    children: tuple[Following, ...] = ()  # that a workflow has started in `run_job`
    on_cancel: tuple[Following, ...] = ()  # that it has recorded there, and hasn't withdrawn


class Recording(Tasks):
    """A client's tasks whose handlers record what they return and raise."""

    __slots__ = ("_tasks", "exception", "job", "returned")

    def __init__(self, tasks: Tasks) -> None:
        for name in Tasks.__slots__:
            setattr(self, name, getattr(tasks, name))
        self._tasks = tasks
        self.job: Job[Any] | None = None  # as the handler received it
        self.returned: object = None
        self.exception: BaseException | None = None

    def get(self, kind: str) -> Task[Any] | None:
        task = self._tasks.get(kind)
        if task is None:
            return None
        handler = self._awaited(task) if task.is_async else self._called(task)
        expected = task.on_completed and self._kept(task.on_completed)
        return replace(task, handler=handler, decode=self._kept(task.decode), on_completed=expected)

    def need(self, kind: str) -> Task[Any]:
        found: Task[Any] = self._kept(self._tasks.need)(kind)
        return found

    def _called(self, task: Task[Any]) -> Callable[[Job[Any]], Any]:
        def handler(job: Job[Any]) -> Any:
            self.job, self.exception = job, None
            self.returned = value = self._kept(task.handler)(job)
            if task.is_wrapped and isinstance(value, Coroutine):
                return self._result_of(value)
            return value

        return handler

    def _awaited(self, task: Task[Any]) -> Callable[[Job[Any]], Any]:
        async def handler(job: Job[Any]) -> Any:
            self.job, self.exception = job, None
            return await self._result_of(self._kept(task.handler)(job))

        return handler

    async def _result_of(self, call: Awaitable[object]) -> object:
        try:
            self.returned = await call
        except BaseException as problem:
            self.returned, self.exception = None, problem
            raise
        return self.returned

    def _kept(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        def keep(argument: Any) -> Any:
            try:
                return function(argument)
            except BaseException as problem:
                self.exception = problem
                raise

        return keep


async def attempted(
    attempt: Attempt, tasks: Tasks, threads: Threads
) -> tuple[AttemptResult, float, Recording]:
    """Run an attempt in its own asyncio task, as a worker does, so that handlers don't share
    context variables.
    """
    recording = Recording(tasks)

    async def run() -> tuple[AttemptResult, float]:
        RUNS_ALONE.set(True)
        return await run_attempt(attempt, recording, threads, OnLoop(asyncio.current_task()))

    ending, busy_s = await asyncio.create_task(run(), name="awa test attempt")
    if (decision := decision_in(recording.exception)) is not None:
        recording.returned, recording.exception = decision, None
    # Middleware may raise or catch errors. So do a timeout and the check of the result.
    has_middleware = tasks.middleware or tasks.plain_middleware
    if has_middleware or (recording.job is not None and ending.exception is not None):
        is_handled = (ending.error or {}).get("wait") == "pacing"  # by RetryAfter(…) from error
        recording.exception = None if is_handled else ending.exception
    return ending, busy_s, recording


def build_result(attempt: Attempt, job: Job[Any], ending: AttemptResult, kept: Recording) -> Ran:
    """Return the result for the test."""
    may_complete = ending.outcome in {"completed", "waiting"}
    return Ran(
        job,
        ending.outcome,
        kept.returned,
        kept.exception,
        ending.delay_s,
        ending.error,
        tuple(map(_following, (attempt.followers if may_complete else attempt.if_failed) or ())),
    )


def _following(job: NewJob) -> Following:
    options = DEFAULTS | job.options
    args = orjson.loads(job.args_json)
    return Following(
        options["kind"], options["queue"], args, options["priority"], options["run_at"]
    )


async def run_job(
    client: AsyncClient,
    given: Any,
    *,
    attempt: int | None = None,
    cancelled: bool = False,
    reraise: bool = True,
    children: Mapping[Any, object] | None = None,
    signals: Signals | None = None,
    **options: Unpack[JobOptions],
) -> Ran:
    """Run the handler of a job, and return the result.

    `given` is the arguments of a job, with the options of an insert, or an `awa.Job`. Arguments are
    converted to JSON and back, as in production. `attempt` is the number of the attempt. With
    `cancelled`, the job is cancelled from the start. Errors of the handler are raised, unless
    `reraise=False`. Raises ValidationError, UnknownJobKind.

    A workflow replays after every step, and its timers expire at once. `children` maps the tasks
    that it runs to a result, an exception, or a function of the arguments; it can also replace the
    functions of inline steps. A child whose outcome is an `awa.Snooze` never ends. `signals` has
    the payloads that were sent to it, by name or as a list of pairs. It continues as new up to
    1,000 times.
    """
    if isinstance(given, Job):
        stored = {name: getattr(given, name) for name in JOB_COLUMNS if name in JOB_OPTIONS}
        new = prepare(given.args, check_options(cast("JobOptions", stored)), client.tasks)
        row = claimed_row(new, given.id, given.attempt + 1, list(given.errors) or None)
    else:
        row = claimed_row(prepare(given, check_options(options), client.tasks))
    client.tasks.need(row.kind)
    if attempt is not None:
        row.attempt = attempt
    attempt_ = Attempt(row, memory_ledger(), monotonic())
    store = attempt_.ledger.journals = MemoryStore(client.tasks, children or {}, signals or {})
    if cancelled:
        attempt_.stop(StopReason.CANCELLED, 0.0)
    threads = threads_for(client.tasks)
    try:
        async with Lifespans(client.tasks):
            ending, _, kept = await attempted(attempt_, client.tasks, threads)
    finally:
        threads.stop()
    if reraise and kept.exception is not None:
        raise kept.exception
    job = kept.job or RunningJob(attempt_, orjson.loads(row.args))
    ran = build_result(attempt_, job, ending, kept)
    on_cancel = tuple(map(_following, store.on_cancel()))
    return replace(ran, children=tuple(map(_following, store.started)), on_cancel=on_cancel)


def memory_ledger() -> HeldAttempts:
    """Return a ledger without a database. Progress stays with the attempt."""

    async def keep(attempt: Attempt) -> None:
        attempt.note_saved(attempt.progress, attempt.changes)

    return HeldAttempts(uuid4(), datetime.now(UTC), keep, _Callbacks())


class _Callbacks:
    """Callbacks without responses, because nothing is stored."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()

    def from_thread(self, coroutine: Coroutine[Any, Any, T]) -> T:
        return from_thread(self._loop, coroutine)

    async def register(self, attempt: Attempt, timeout_seconds: float) -> CallbackToken:
        expires_at = datetime.now(UTC) + timedelta(seconds=check_timeout(timeout_seconds))
        return CallbackToken.make(uuid4(), expires_at)

    async def wait(self, attempt: Attempt, callback: object) -> Any:
        raise Conflict(
            "a handler that is run on its own can't wait for a callback",
            hint="use awa.testing.drain with a database, or pass the metadata that a resumed job "
            "would have",
        )


def claimed_row(
    job: NewJob, job_id: int = 1, attempt: int = 1, errors: list[dict[str, Any]] | None = None
) -> ClaimedJob:
    """Return the row that a claim would give a worker. Its position isn't in any lane."""
    options = DEFAULTS | job.options
    now_s = datetime.now(UTC).timestamp()
    return ClaimedJob(
        job_id=job_id,
        lane_id=0,
        claim_no=0,
        lane_seq=0,
        queue=options["queue"],
        priority=options["priority"],
        kind=options["kind"],
        args=job.args_json.decode(),
        attempt=attempt,
        max_attempts=options["max_attempts"],
        tags=options["tags"],
        metadata=options["metadata"],
        errors=errors,
        run_at_s=options["run_at"].timestamp() if options["run_at"] else now_s,
        created_at_s=now_s,
        ready_at_s=now_s,
        claimed_at_s=now_s,
        deadline_at_s=None,
    )
