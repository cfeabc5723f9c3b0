"""Call Django's tasks, with their signals and results."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from inspect import iscoroutinefunction
from typing import Any

from django.core.exceptions import SynchronousOnlyOperation
from django.db import connections
from django.utils import timezone

from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.support.exceptions import error_in, is_from_outside
from awa.contrib.django.backend import AwaBackend, AwaTask, backoff_of, task_paths
from awa.contrib.django.library import (
    TaskContext,
    TaskResultStatus,
    normalize_json,
    set_return_value,
    signals,
    task_backends,
)
from awa.contrib.django.results import (
    error_of,
    find_task,
    result_of,
    task_as_enqueued,
    without_context,
)
from awa.core.arguments.payload import decoder
from awa.core.django_calls import is_runnable
from awa.core.engine.working.results import encode_result
from awa.core.errors import text_of
from awa.core.job import Job
from awa.core.json import refuse_not_finite
from awa.core.options import check_task_timeout
from awa.core.outcome import Cancel, RetryAfter, Snooze, TerminalError, terminal_error_in
from awa.core.tasks.task import Handler, Task


def published(backends: Sequence[AwaBackend], known_kinds: set[str]) -> Iterator[Task[Any]]:
    """Yield the imported tasks of these backends, except the known kinds."""
    by_alias = {backend.alias: backend for backend in backends}
    for path in task_paths - known_kinds:
        try:
            task = find_task(path)
        except ImportError, TerminalError:  # its jobs report that
            continue
        if backend := by_alias.get(task.backend):
            yield replace(task_at(path), defaults=backend.job_options(task))


def _imported(kind: str) -> Any:
    """Return Django's task. A module that exits must not end the caller."""
    try:
        try:
            return find_task(kind)
        except SynchronousOnlyOperation:  # the module queries the database
            with ThreadPoolExecutor(1) as thread:
                return thread.submit(_find_without_event_loop, kind).result()
    except BaseException as problem:
        if isinstance(problem, Exception) or is_from_outside(problem):
            raise
        raised = f"{type(problem).__name__}: {text_of(problem)}"
        raise ImportError(f"importing {kind} raised {raised}") from problem


def _find_without_event_loop(kind: str) -> Any:
    try:
        return find_task(kind)
    finally:
        connections.close_all()


def task_at(kind: str) -> Task[Any]:
    """Return the task with this path. Raises ImportError, or TerminalError if it isn't a task."""
    task = _imported(kind)
    is_async = iscoroutinefunction(task.func)
    handler: Handler[Any] = _async_handler(task) if is_async else _handler(task)
    return Task(
        kind=kind,
        args_type=dict,
        handler=handler,
        queue=None,
        is_async=is_async,
        decode=decoder(dict),
        backoff=backoff_of(task),
        timeout_s=_timeout_of(task),
        calls=without_context(task),
        is_django=True,
    )


def _handler(task: Any) -> Callable[[Job[Any]], Any]:
    def handler(job: Job[Any]) -> Any:
        call = _Call(task, job)
        signals.task_started.send(call.sender, task_result=call.result)
        try:
            value = task.func(*call.args, **call.kwargs)
            outcome = call.returned(value)
        except BaseException as problem:
            if call.raised(problem):
                signals.task_finished.send_robust(call.sender, task_result=call.result)
            raise
        if call.result.is_finished:
            signals.task_finished.send_robust(call.sender, task_result=call.result)
        return outcome

    return handler


def _async_handler(task: Any) -> Callable[[Job[Any]], Any]:
    async def handler(job: Job[Any]) -> Any:
        call = _Call(task, job)
        await signals.task_started.asend(call.sender, task_result=call.result)
        try:
            value = await task.func(*call.args, **call.kwargs)
            outcome = call.returned(value)
        except BaseException as problem:
            if call.raised(problem):
                await signals.task_finished.asend_robust(call.sender, task_result=call.result)
            raise
        if call.result.is_finished:
            await signals.task_finished.asend_robust(call.sender, task_result=call.result)
        return outcome

    return handler


def _timeout_of(task: Any) -> float | None:
    """Return the time limit of a task or its backend, in seconds."""
    if isinstance(task, AwaTask) and task.timeout is not None:
        return check_task_timeout(task.timeout)
    backend = task.get_backend()
    return backend.task_timeout if isinstance(backend, AwaBackend) else None


def _final(kind: type[Exception], message: str) -> Exception:
    """Return a TerminalError that is recorded as an error of this class, which Django expects."""
    names = {"__module__": kind.__module__, "__qualname__": kind.__qualname__}
    final: type[Exception] = type(kind.__name__, (TerminalError,), names)
    return final(message)


class _Call:
    """An attempt of a task, with the TaskResult for signals and the task's context."""

    def __init__(self, task: Any, job: Job[Any]) -> None:
        if not is_runnable(job.args):
            raise TerminalError(
                f"this job wasn't created by Django; call {job.kind}.enqueue(…), "
                'or give its arguments as {"kwargs": {…}}'
            )
        alias = job.args.get("backend", task.backend)
        self._job = job
        self.sender = type(task_backends[alias])
        self.result = result_of(job, task_as_enqueued(job, task), alias)
        self.kwargs = self.result.kwargs
        self.args = list(self.result.args)
        if task.takes_context:
            self.args.insert(0, TaskContext(task_result=self.result))

    def returned(self, value: Any) -> Any:
        """Return the outcome or the result for the worker."""
        if isinstance(self._job, RunningJob) and (error := self._job._missed_timeout()):
            raise error  # the attempt has failed, so no signal may report a success
        if isinstance(value, RetryAfter | Snooze | Cancel):
            return value
        try:
            normalized = normalize_json(value)
            refuse_not_finite({"result": normalized})
        except (TypeError, ValueError, RecursionError) as problem:
            # A retry would repeat the finished work.
            raise _final(type(problem), f"the task's result isn't JSON: {problem}") from problem
        encode_result(normalized)  # raises here, so that the signal reports the failure
        self._ended(TaskResultStatus.SUCCESSFUL)
        set_return_value(self.result, normalized)
        return normalized

    def raised(self, problem: BaseException) -> bool:
        """Return whether this was the last attempt."""
        if isinstance(self._job, RunningJob):
            problem = self._job._missed_timeout(problem) or problem
        last = terminal_error_in(problem) is not None or self._job.attempt >= self._job.max_attempts
        if not (last and isinstance(error := error_in(problem), Exception)):
            return False
        self.result.errors.append(error_of(error))
        self._ended(TaskResultStatus.FAILED)
        return True

    def _ended(self, status: Any) -> None:
        object.__setattr__(self.result, "status", status)
        object.__setattr__(self.result, "finished_at", timezone.now())
