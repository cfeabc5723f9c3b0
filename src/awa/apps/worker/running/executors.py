"""The places where a handler runs: the event loop, a thread, or a process of the pool.

Each is an `Executor`. The process of a crashing kind is a fourth one, in `processes/kind.py`.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import nullcontext
from functools import partial
from threading import get_ident
from typing import Any, cast

from awa.apps.worker.attempts.attempt import Attempt, Executor, ProcessPool, Stack, StopReason
from awa.apps.worker.attempts.stacks import (
    line_of_task,
    line_of_thread,
    stack_of_task,
    stack_of_thread,
)
from awa.apps.worker.attempts.starts import uptime_s
from awa.apps.worker.running.flask_contexts import FLASK_MODULE, own_flask_context
from awa.apps.worker.running.sqlalchemy_cursors import ENGINE_MODULE, watch_engines
from awa.apps.worker.running.sqlalchemy_sessions import (
    ORM_MODULE,
    SessionScope,
    ThreadSessions,
    watch_sessions,
)
from awa.apps.worker.running.timeouts import TimeLimit, with_timeout
from awa.apps.worker.support.frameworks import prepare_frameworks
from awa.apps.worker.support.threads import Threads
from awa.core.job import Job
from awa.core.options import TIMEOUT_KEY
from awa.core.tasks.batching import RUNS_ALONE
from awa.core.tasks.scopes import (
    STEP_SCOPES,
    VariableScope,
    application_code,
    framework_scopes,
    prepare_thread,
)
from awa.core.tasks.task import Handler, Middleware, Task


def call_handler(
    attempt: Attempt, task: Task[Any], job: Job[Any], on_loop: OnLoop, threads: Threads
) -> Awaitable[object]:
    """Choose the executor, and call the handler through the async middleware."""
    executor: Executor
    if attempt.executor is not None:  # its kind's process, which also runs the middleware
        return attempt.executor.run(attempt, task, job)
    metadata = attempt.row.metadata
    if attempt.tasks.timeout_s is not None or (metadata is not None and TIMEOUT_KEY in metadata):
        task = with_timeout(attempt, task)
    if task.origin is not None and attempt.ledger.processes is not None:
        executor = InPool(on_loop.runner, attempt.ledger.processes)
    else:
        executor = on_loop if task.is_async else InThread(threads)
    attempt.run_in(executor)
    if task.is_workflow or not task.is_async:
        attempt.note_sync_code()
    if ENGINE_MODULE in sys.modules:
        watch_engines()
    if ORM_MODULE in sys.modules:
        watch_sessions()
    prepare_frameworks()
    if _has_frameworks() or (attempt.tasks.middleware and isinstance(executor, InThread)):
        return _call_in_scopes(attempt, task, executor, job)
    if attempt.tasks.middleware or attempt.why is not None:
        return _call_next(attempt, task, executor, attempt.tasks.middleware, job)
    return executor.run(attempt, task, job)


def _has_frameworks() -> bool:
    return bool(framework_scopes) or ORM_MODULE in sys.modules or FLASK_MODULE in sys.modules


async def _call_in_scopes(
    attempt: Attempt, task: Task[Any], executor: Executor, job: Job[Any]
) -> object:
    middleware = attempt.tasks.middleware
    # A context is best pushed and popped where its connections are used.
    begins_here = middleware or type(executor) is OnLoop
    is_test = RUNS_ALONE.get()  # in awa.testing, the session may be the test's
    steps = _StepScopes(bool(middleware)) if task.is_workflow and not is_test else None
    async with SessionScope() if ORM_MODULE in sys.modules and not is_test else nullcontext():
        try:
            with (
                application_code(),
                own_flask_context() if begins_here else nullcontext(),
                VariableScope(STEP_SCOPES, steps) if task.is_workflow else nullcontext(),
            ):
                return await _call_next(attempt, task, executor, middleware, job)
        finally:
            if isinstance(executor, InThread):
                executor.free_error(attempt)


class _StepScopes:
    """Ends the sessions of each step, and gives concurrent steps their own contexts of Flask."""

    def __init__(self, has_middleware: bool) -> None:
        self._has_middleware = has_middleware

    def call(self, function: Callable[[], object], *, is_alone: bool) -> object:
        with self._sessions(), nullcontext() if is_alone else own_flask_context(inherits_g=True):
            return function()

    async def run(self, work: Awaitable[object], *, is_alone: bool) -> object:
        async with self._sessions():
            with nullcontext() if is_alone else own_flask_context(inherits_g=True):
                return await work

    def _sessions(self) -> SessionScope:
        return SessionScope(is_part=True, may_continue=self._has_middleware)


def _call_next(
    attempt: Attempt,
    task: Task[Any],
    executor: Executor,
    middleware: Sequence[Middleware],
    job: Job[Any],
) -> Awaitable[object]:
    if attempt.why is StopReason.UNAWAITED:
        attempt.refuse_start()
    if middleware:
        return middleware[0](job, partial(_call_next, attempt, task, executor, middleware[1:]))
    return executor.run(attempt, task, job)


class OnLoop(Executor):
    """Runs async handlers in the asyncio task `runner`, and stops them by cancelling that task."""

    runner: asyncio.Task[Any]

    def __init__(self, runner: asyncio.Task[Any] | None) -> None:
        assert runner is not None
        self.runner = runner

    def run(self, attempt: Attempt, task: Task[Any], job: Job[Any]) -> Awaitable[object]:
        if task.timeout_s is not None:
            return _call_with_timeout(attempt, task, job, task.timeout_s)
        return task.handler(job)  # type: ignore[return-value]

    def stop(self, attempt: Attempt, grace_s: float) -> None:
        if grace_s > 0:
            asyncio.get_running_loop().call_later(grace_s, self.stop, attempt, 0.0)
        elif attempt.runner is self.runner:  # otherwise the runner has moved on to another job
            self.runner.cancel()

    async def stack(self, attempt: Attempt) -> Stack | None:
        return stack_of_task(self.runner)

    def line(self) -> str | None:
        return line_of_task(self.runner)


class InThread(Executor):
    """Runs a synchronous handler, with the synchronous middleware, in a thread."""

    __slots__ = ("_error", "_thread_id", "_threads")

    def __init__(self, threads: Threads) -> None:
        self._threads = threads
        self._thread_id: int | None = None
        self._error: BaseException | None = None

    async def run(self, attempt: Attempt, task: Task[Any], job: Job[Any]) -> object:
        self.free_error(attempt)  # a middleware may call the handler again
        limit = None if task.timeout_s is None else TimeLimit(attempt, task.timeout_s)
        call = self._threads.submit(self._call, attempt, task.handler, job)
        try:
            result, problem = await (call if limit is None else limit.wait_for_thread(call))
        finally:
            del call  # the traceback of its error refers to this frame
        if problem is not None:
            if attempt.tasks.middleware:  # which would free it on the loop by catching it
                self._error = problem
            try:
                raise problem
            finally:
                del problem  # its traceback refers to this frame
        if result is not None and task.is_wrapped and isinstance(result, Coroutine):
            return await _continue_on_loop(attempt, result, limit)
        return result

    def free_error(self, attempt: Attempt) -> None:
        """Drop the exception that was kept while the async middleware ran."""
        if self._error is not None:
            attempt.free_variables(self._error)
            self._error = None

    def stop(self, attempt: Attempt, grace_s: float) -> None:
        """Do nothing, because a thread can't be interrupted. The handler has to ask its job."""

    async def stack(self, attempt: Attempt) -> Stack | None:
        return [] if self._thread_id is None else stack_of_thread(self._thread_id)

    def line(self) -> str | None:
        return None if self._thread_id is None else line_of_thread(self._thread_id)

    def _call(self, attempt: Attempt, handler: Handler[Any], job: Job[Any]) -> object:
        if uptime_s() > attempt.ledger.start_until_s:  # suspended while it waited for its thread
            attempt.refuse_start()
        self._thread_id = get_ident()
        tasks = attempt.tasks
        if tasks.middleware:  # nothing else runs on the event loop before the handler
            prepare_thread()
        if not (tasks.sync_middleware or _has_frameworks()):
            return handler(job)
        with (
            ThreadSessions(may_continue=bool(tasks.middleware)),
            nullcontext() if tasks.middleware else own_flask_context(),
        ):
            return tasks.call_sync(handler, job)


class InPool(OnLoop):
    """Runs a handler in a process of the pool. Cancelling the runner kills that process."""

    def __init__(
        self,
        runner: asyncio.Task[Any] | None,
        pool: ProcessPool,
        on_begin: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        super().__init__(runner)
        self._pool = pool
        self._on_begin = on_begin

    def run(self, attempt: Attempt, task: Task[Any], job: Job[Any]) -> Awaitable[object]:
        return self._pool.run(attempt, task, job, self._on_begin)

    async def stack(self, attempt: Attempt) -> Stack | None:
        return await (self._pool.stack(attempt) or super().stack(attempt))


async def _call_with_timeout(
    attempt: Attempt, task: Task[Any], job: Job[Any], timeout_s: float
) -> object:
    limit = TimeLimit(attempt, timeout_s)
    call = cast("Awaitable[object]", task.handler(job))
    return await limit.wait_on_loop(call, is_workflow=task.is_workflow)


async def _continue_on_loop(
    attempt: Attempt, result: Coroutine[Any, Any, object], limit: TimeLimit | None
) -> object:
    """Await the coroutine that a synchronous wrapper of an async function has returned."""
    if attempt.why is not None:  # while it was in the thread, which can't be cancelled
        result.close()
        raise asyncio.CancelledError
    attempt.run_in(OnLoop(asyncio.current_task()))
    return await (result if limit is None else limit.wait_on_loop(result))
