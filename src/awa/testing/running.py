"""Run a single handler, without a worker or a database."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from time import monotonic
from typing import Any, Final, Unpack, cast
from uuid import uuid4

import orjson

from awa.apps.client.client import AsyncClient
from awa.apps.worker.attempts.attempt import Attempt, StopReason, WorkerLedger
from awa.apps.worker.attempts.results import AttemptResult
from awa.apps.worker.running.execution import past_timeout, run_attempt
from awa.apps.worker.running.executors import InThread, OnLoop
from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.running.lifespans import Lifespans
from awa.apps.worker.support.threads import Threads, from_thread
from awa.core.callback import CallbackToken, check_timeout
from awa.core.engine.working.claim import ClaimedJob
from awa.core.errors import Conflict
from awa.core.job import JOB_COLUMNS, Job
from awa.core.options import DEFAULTS, JOB_OPTIONS, JobOptions, check_options
from awa.core.outcome import decision_in
from awa.core.tasks.prepare import NewJob, prepare_unchecked
from awa.core.tasks.task import Task, Tasks
from awa.testing.context import handler_context
from awa.testing.django import threads_for
from awa.testing.workflows import MemoryStore, Signals

# The event loop has only weak references to its tasks.
_late_handlers: Final[set[asyncio.Task[Any]]] = set()


@dataclass(frozen=True, slots=True)
class Following:
    """A follow-up of another job, or a child of a workflow.

    Attributes:
        kind: The name that selects the job's handler.
        queue: The job's queue.
        args: The job's arguments, as decoded JSON.
        priority: From 1 (runs first) to 4 (runs last).
        run_at: The earliest time to run the job, or None if it has no delay.
    """

    kind: str
    queue: str
    args: dict[str, Any]
    priority: int
    run_at: datetime | None


@dataclass(frozen=True, slots=True)
class Ran:
    """The result of an attempt that a test helper ran.

    Attributes:
        job: The job. After `drain`, it has its new state, which is "failed" if no attempt is left.
        outcome: "completed", "retried", "snoozed", "waiting", "cancelled" or "failed". A
            retryable error gives "retried" even on the last attempt.
        returned: The handler's return value, or the `RetryAfter`, `Snooze` or `Cancel` that it
            raised.
        exception: The handler's exception, or None.
        delay_s: The delay in seconds from `RetryAfter`, `Snooze` or a `backoff` option.
        error: The error as it is stored with the job, or None.
        follow_ups: The jobs from `job.follow_up`, `on_completed` or `on_failed`. For a waiting job,
            these are the jobs that follow if it completes.
        children: The child jobs that a workflow started in `run_job`.
        on_cancel: The jobs that a workflow registered with `awa.on_cancel` in `run_job`.
    """

    job: Job[Any]
    outcome: str
    returned: object = None
    exception: BaseException | None = None
    delay_s: float | None = None
    error: dict[str, Any] | None = None
    follow_ups: tuple[Following, ...] = ()
    children: tuple[Following, ...] = ()
    on_cancel: tuple[Following, ...] = ()  # excludes withdrawn jobs


class Recording(Tasks):
    """A client's tasks whose handlers record what they return and raise."""

    __slots__ = ("_tasks", "exception", "job", "late_handler", "returned")

    def __init__(self, tasks: Tasks) -> None:
        for name in Tasks.__slots__:
            setattr(self, name, getattr(tasks, name))
        self._tasks = tasks
        self.job: Job[Any] | None = None  # as the handler received it
        self.returned: object = None
        self.exception: BaseException | None = None
        self.late_handler: asyncio.Task[Any] | None = None  # still runs after its timeout

    def get(self, kind: str) -> Task[Any] | None:
        task = self._tasks.get(kind)
        if task is None:
            return None
        handler = self._awaited(task) if task.is_async else self._called(task)
        expected = task.on_completed and self._recording_errors(task.on_completed)
        return replace(
            task, handler=handler, decode=self._recording_errors(task.decode), on_completed=expected
        )

    def need(self, kind: str) -> Task[Any]:
        task: Task[Any] = self._recording_errors(self._tasks.need)(kind)
        return task

    def _called(self, task: Task[Any]) -> Callable[[Job[Any]], Any]:
        def handler(job: Job[Any]) -> Any:
            self.job = job
            self.exception = None
            self.returned = value = self._recording_errors(task.handler)(job)
            if task.is_wrapped and isinstance(value, Coroutine):
                return self._result_of(value)
            return value

        return handler

    def _awaited(self, task: Task[Any]) -> Callable[[Job[Any]], Any]:
        async def handler(job: Job[Any]) -> Any:
            self.job = job
            self.exception = None
            return await self._result_of(self._recording_errors(task.handler)(job))

        return handler

    async def _result_of(self, call: Awaitable[object]) -> object:
        try:
            self.returned = await call
        except BaseException as problem:
            self.returned = None
            self.exception = problem
            raise
        return self.returned

    def _recording_errors(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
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
    """Run an attempt in its own asyncio task and context, as a worker does."""
    recording = Recording(tasks)

    async def run() -> tuple[AttemptResult, float]:
        return await run_attempt(attempt, recording, threads, OnLoop(asyncio.current_task()))

    timed_out: asyncio.Future[tuple[AttemptResult, float]] = asyncio.Future()

    def on_timeout(attempt: Attempt, message: str, busy_s: float) -> None:
        ending = past_timeout(attempt, message)
        timed_out.set_result((ending, busy_s))

    attempt.ledger.on_timeout = on_timeout
    handler = asyncio.create_task(run(), name="awa test attempt", context=handler_context())
    try:
        await asyncio.wait([handler, timed_out], return_when=asyncio.FIRST_COMPLETED)
    except asyncio.CancelledError:
        handler.cancel()
        await handler
        raise
    if timed_out.done():
        ending, busy_s = timed_out.result()
        return ending, busy_s, await _after_timeout(attempt, handler, ending, recording, threads)
    ending, busy_s = handler.result()
    if (decision := decision_in(recording.exception)) is not None:
        recording.returned = decision
        recording.exception = None
    # Middleware may raise or catch errors. So do a timeout and the check of the result.
    has_middleware = tasks.middleware or tasks.sync_middleware
    if has_middleware or (recording.job is not None and ending.exception is not None):
        # The handler has dealt with an error if it raises RetryAfter(…) from it.
        is_handled = ending.error is not None and ending.error.get("wait") == "pacing"
        recording.exception = None if is_handled else ending.exception
    return ending, busy_s, recording


async def _after_timeout(
    attempt: Attempt,
    handler: asyncio.Task[Any],
    ending: AttemptResult,
    recording: Recording,
    threads: Threads,
) -> Recording:
    """Return the record of a handler that has outlived its timeout, without its late result."""
    if isinstance(attempt.executor, InThread) and type(threads) is not Threads:
        await handler  # it has the test's own thread
    late = Recording(recording)
    late.job = recording.job
    late.exception = ending.exception
    late.late_handler = handler
    _late_handlers.add(handler)
    handler.add_done_callback(_late_handlers.discard)
    return late


def build_result(
    attempt: Attempt, job: Job[Any], ending: AttemptResult, recording: Recording
) -> Ran:
    """Return the result for the test."""
    may_complete = ending.outcome in {"completed", "waiting"}
    return Ran(
        job,
        ending.outcome,
        recording.returned,
        recording.exception,
        ending.delay_s,
        None if ending.error is None else dict(ending.error),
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
    """Run one attempt of a job in memory, without a database.

    The arguments are converted to JSON and back, as in production. A workflow is replayed after
    every step, its timers expire immediately, and it can continue as new up to 1,000 times.

    Args:
        client: The client with which the task is registered.
        given: The job to run: a draft such as `send_email.draft(…)`, an argument object, or an
            `awa.Job`.
        attempt: The value of `job.attempt`. Defaults to 1, or to the next attempt of an `awa.Job`.
        cancelled: Whether the job is cancelled from the start.
        reraise: Whether to raise the handler's exception. With False, find it in `Ran.exception`.
        children: For a workflow, maps tasks and step functions to stand-ins: a result, an
            exception, or a function of the arguments. A child whose result is an `awa.Snooze` never
            ends.
        signals: For a workflow, the payloads of its signals, by name or as a list of
            `(name, payload)` pairs.
        **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
            `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
            `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

    Returns:
        The outcome of the attempt, with the handler's return value and follow-ups.

    Raises:
        ValidationError: If the arguments or options are invalid.
        UnknownJobKind: If the client has no task for the job.

    Example:
        >>> @client.task
        ... async def add(a: int, b: int) -> int:
        ...     return a + b
        >>> ran = await awa.testing.run_job(client, add.draft(2, 3))
        >>> ran.outcome, ran.returned
        ('completed', 5)
    """
    if isinstance(given, Job):
        stored = {name: getattr(given, name) for name in JOB_COLUMNS if name in JOB_OPTIONS}
        new = prepare_unchecked(given.args, check_options(cast("JobOptions", stored)), client.tasks)
        row = claimed_row(new, given.id, given.attempt + 1, list(given.errors) or None)
    else:
        row = claimed_row(prepare_unchecked(given, check_options(options), client.tasks))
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
            ending, busy_s, recording = await attempted(attempt_, client.tasks, threads)
            if attempt_.timeout_error is not None:  # tells the handler's threads to stop
                attempt_.end(ending, busy_s)
    finally:
        threads.stop()
    if reraise and recording.exception is not None:
        raise recording.exception
    job = recording.job or RunningJob(attempt_, orjson.loads(row.args))
    ran = build_result(attempt_, job, ending, recording)
    on_cancel = tuple(map(_following, store.on_cancel()))
    return replace(ran, children=tuple(map(_following, store.started)), on_cancel=on_cancel)


def memory_ledger() -> WorkerLedger:
    """Return a ledger without a database. Progress stays with the attempt."""

    async def keep(attempt: Attempt) -> None:
        attempt.note_saved(attempt.progress, attempt.changes)

    return WorkerLedger(uuid4(), datetime.now(UTC), keep, _Callbacks())


class _Callbacks:
    """Callbacks without responses, because nothing is stored."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()

    def from_thread[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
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
