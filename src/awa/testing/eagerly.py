"""Run jobs at the moment they are enqueued, without a worker or a database."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from contextvars import copy_context
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from itertools import count
from queue import SimpleQueue
from threading import Lock
from time import monotonic
from typing import Any, Final, Unpack

from awa.apps.client.blocking import Client
from awa.apps.client.client import AsyncClient
from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.return_values import ResultNotes
from awa.apps.worker.running.execution import is_final
from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.running.lifespans import Lifespans
from awa.apps.worker.support.threads import Threads
from awa.core import json
from awa.core.engine.working.results import checked_notes
from awa.core.errors import Conflict, NotFound
from awa.core.job import JOB_COLUMNS, Job, JobFailed, id_of
from awa.core.options import JobOptions, check_options
from awa.core.states import JobState
from awa.core.support.objects import replaced
from awa.core.support.waiting import running_loop
from awa.core.tasks.prepare import NewJob, prepare, prepare_many
from awa.core.tasks.task import Tasks
from awa.testing import django
from awa.testing.draining import JOBS_MAX, DrainedTooMany
from awa.testing.running import Ran, attempted, build_result, claimed_row, memory_ledger

# Far above the IDs in a test's database, so that no filter or other client finds a stored job by an
# eager job's ID. It still fits an application's 32-bit column.
FIRST_ID: Final = 2_000_000_001
_ids: Final = count(FIRST_ID)  # shared by all blocks, so that none mistakes the jobs of another

_READS: Final = ("get_job", "wait_job", "result")
_STATES: Final = {"retried": "retryable", "snoozed": "scheduled", "waiting": "waiting_external"}


@contextmanager
def eager(client: AsyncClient | Client, *, reraise: bool = True) -> Iterator[list[Ran]]:
    """Run jobs in memory as soon as they are enqueued, during a `with` block.

    Follow-ups and retries run without a delay.

    Args:
        client: The client whose inserts and tasks to intercept.
        reraise: Whether the call that enqueues a job raises the handler's exception. With False,
            the job is retried instead.

    Yields:
        A list to which a `Ran` is appended for each attempt.

    Example:
        >>> @client.task(queue="email")
        ... async def send_email(to: str) -> None:
        ...     print(f"Sending to {to}")
        >>> with awa.testing.eager(client):
        ...     job = await send_email.enqueue("ada@example.org")
        Sending to ada@example.org
    """
    aio = client.aio if isinstance(client, Client) else client
    runner = _Eager(aio.tasks, reraise)
    changes: list[tuple[object, str, object]] = [(aio, "_eager", runner)]
    changes += [(aio, name, getattr(runner, name)) for name in _READS]
    for name in ("insert", "insert_many"):
        changes.append((aio, name, partial(runner.run, name)))
        if client is not aio:
            changes.append((client, name, partial(runner.run_sync, name)))
    with ExitStack() as stack:
        stack.callback(runner.close)
        for change in changes:
            stack.enter_context(replaced(*change))
        yield runner.ran


class _InCaller(Threads):
    """Runs synchronous handlers in the caller's thread, which has the test's transaction."""

    def __init__(self) -> None:
        self.calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()

    def submit(self, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        context = copy_context()
        ended: Future[tuple[Any, BaseException | None]] = Future()

        def call() -> None:
            try:
                ended.set_result((context.run(function, *arguments), None))
            except BaseException as problem:
                ended.set_result((None, problem))

        self.calls.put(call)
        return asyncio.wrap_future(ended)


class _NotStored(Conflict, NotFound):
    """A call needs a stored job. Applications catch either class for a job that is over."""


class _Eager:
    """The jobs of one block."""

    def __init__(self, tasks: Tasks, reraise: bool) -> None:
        self.ran: list[Ran] = []
        self._tasks = tasks
        self._reraise = reraise
        self._started_ids: set[int] = set()
        self._jobs: dict[int, Job[Any]] = {}
        self._notes: dict[int, dict[str, Any]] = {}  # of their results
        # Blocking calls share an event loop, so that lifespans stay open for the whole block.
        self._loop = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop_is_taken = Lock()
        self._lifespans = Lifespans(tasks)

    def close(self) -> None:
        """Close what blocking calls have opened. The caller's thread may have an event loop."""

        def close_loop() -> None:
            with self._loop_is_taken, self._loop:
                self._loop.run(self._lifespans.__aexit__())

        with ThreadPoolExecutor(1, "awa-eager") as pool:
            pool.submit(close_loop).result()

    async def run(self, method: str, jobs: Any, /, **options: Any) -> Any:
        """Take the place of `insert` or `insert_many`."""
        threads = django.threads_for(self._tasks)
        try:
            ended = await self._run_all(self._prepared(method, jobs, **options), threads)
        finally:
            threads.stop()
        return ended[0] if method == "insert" else ended

    def run_sync(self, method: str, jobs: Any, /, **options: Any) -> Any:
        """As `run`, for blocking code."""
        if django.is_django(self._tasks) and running_loop() is None:
            return django.run_blocking(self.run(method, jobs, **options))
        prepared = self._prepared(method, jobs, **options)
        threads = _InCaller()
        with ThreadPoolExecutor(1, "awa-eager") as pool:
            running = pool.submit(copy_context().run, self._run_on_loop, prepared, threads)
            running.add_done_callback(lambda _: threads.calls.put(None))
            while (call := threads.calls.get()) is not None:
                call()
        return running.result()[0] if method == "insert" else running.result()

    def has_started(self, job: object) -> bool:
        """Return whether the job is one of this block."""
        return isinstance(job, Job | int) and id_of(job) in self._started_ids

    async def call_about(self, job: Job[Any] | int, method: str) -> Any:
        """Take the place of a client's method for one job."""
        if method in (*_READS, "_result_notes"):
            return await getattr(self, method)(job)
        raise _NotStored(
            f"job {id_of(job)} has run in eager mode, and isn't stored",
            hint="to test this call, enqueue the job outside of eager, and use awa.testing.drain",
        )

    async def get_job(self, job_id: Job[Any] | int, *, large_args: bool = False) -> Job[Any]:
        job_id = id_of(job_id)
        if job_id not in self._jobs:
            raise NotFound(f"no job {job_id} has run in this eager block")
        return self._jobs[job_id]

    async def wait_job(self, job: Job[Any] | int, timeout: object = None) -> Job[Any]:  # noqa: ASYNC109
        current = await self.get_job(job)
        if current.finalized_at is None:
            raise Conflict(f"job {current.id} is {current.state}, and won't continue in eager mode")
        return current

    async def result(self, job: Job[Any] | int, timeout: object = None) -> Any:  # noqa: ASYNC109
        ended = await self.wait_job(job)
        if ended.state is not JobState.COMPLETED:
            raise JobFailed.of(ended)
        await self._result_notes(ended)
        return ended.result

    async def _result_notes(self, job: Job[Any] | int) -> dict[str, Any]:
        return checked_notes(id_of(job), self._notes.get(id_of(job), {}))

    def _prepared(
        self,
        method: str,
        jobs: Any,
        *,
        key: object = None,  # the place in a fleet doesn't matter here
        database: object = None,
        **options: Unpack[JobOptions],
    ) -> list[NewJob]:
        if method == "insert":
            return [prepare(jobs, check_options(options), self._tasks)]
        return prepare_many(jobs, check_options(options), self._tasks)

    def _run_on_loop(self, jobs: list[NewJob], threads: Threads) -> list[Job[Any]]:
        if not self._loop_is_taken.acquire(blocking=False):  # a handler or another thread enqueues
            return asyncio.run(self._run_all(jobs, threads))
        try:
            if not self._lifespans.are_open:  # otherwise on an event loop that `close` may block
                self._loop.run(self._lifespans.open())
            return self._loop.run(self._run_all(jobs, threads), context=copy_context())
        finally:
            self._loop_is_taken.release()

    async def _run_all(self, jobs: list[NewJob], threads: Threads) -> list[Job[Any]]:
        """Run the jobs, then their follow-ups. Returns the jobs without the follow-ups."""
        waiting = deque(jobs)
        ended = list[Job[Any]]()
        async with Lifespans(self._tasks):
            while waiting:
                if len(ended) >= len(jobs) + JOBS_MAX:
                    raise DrainedTooMany(self.ran)
                job, follow_ups = await self._run_one(waiting.popleft(), threads)
                ended.append(job)
                waiting += follow_ups
        return ended[: len(jobs)]

    async def _run_one(self, new: NewJob, threads: Threads) -> tuple[Job[Any], list[NewJob]]:
        row = claimed_row(new, next(_ids))
        self._started_ids.add(row.job_id)
        if self._tasks.need(row.kind).is_workflow:
            raise Conflict(
                f"the workflow {row.kind} can't run in eager mode",
                hint="use awa.testing.drain or run_job",
            )
        ledger = memory_ledger()
        while True:
            attempt = Attempt(row, ledger, monotonic())
            ending, _, recording = await attempted(attempt, self._tasks, threads)
            state = "failed" if is_final(attempt, ending) else ending.outcome
            if ending.error is not None:
                row = replace(row, errors=[*(row.errors or ()), dict(ending.error)])
            running = RunningJob(attempt, json.loads(new.args_json))
            self._jobs[row.job_id] = job = replace(
                Job(**{name: getattr(running, name) for name in JOB_COLUMNS}),
                state=JobState(_STATES.get(state, state)),
                errors=tuple(row.errors or ()),
                finalized_at=None if state in _STATES else datetime.now(UTC),
                insertion="inserted",
                parent_id=running.parent_id,
                result=None if ending.value is None else json.loads(ending.value),
            )
            if isinstance(ending.writes, ResultNotes):
                self._notes[row.job_id] = ending.writes.notes
            self.ran.append(build_result(attempt, job, ending, recording))
            if self._reraise and recording.exception is not None:
                raise recording.exception
            if state != "retried":
                following = {"completed": attempt.followers, "failed": attempt.if_failed}
                return job, following.get(state) or []
            metadata = (row.metadata or {}) | (attempt.carried(state) or {})
            row = replace(row, attempt=row.attempt + 1, metadata=metadata)
