"""Convert jobs to Django's TaskResult, and find the task of a kind."""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import partial
from traceback import format_exception
from typing import Any, Final

from django.conf import settings
from django.utils import timezone
from django.utils.module_loading import import_string

from awa.contrib.django.library import (
    Task,
    TaskError,
    TaskResult,
    TaskResultStatus,
    set_return_value,
    task_backends,
)
from awa.core.arguments.positions import take_later, take_leading
from awa.core.job import Job
from awa.core.outcome import TerminalError
from awa.core.states import JobState
from awa.core.support.annotations import signature_of

UNKNOWN_WORKER: Final = "unknown"

STATUS: Final = {
    JobState.SCHEDULED: TaskResultStatus.READY,
    JobState.AVAILABLE: TaskResultStatus.READY,
    JobState.RETRYABLE: TaskResultStatus.READY,
    JobState.RUNNING: TaskResultStatus.RUNNING,
    JobState.WAITING_EXTERNAL: TaskResultStatus.RUNNING,
    JobState.COMPLETED: TaskResultStatus.SUCCESSFUL,
    JobState.FAILED: TaskResultStatus.FAILED,
    JobState.CANCELLED: TaskResultStatus.FAILED,
}


def find_task(kind: str) -> Any:
    """Return the task with this path. Raises ImportError, or TerminalError if it isn't a task."""
    task = import_string(kind)
    if not isinstance(task, Task):
        raise TerminalError(f"{kind} is not a task of Django, so it is not run")
    return task


def is_call(job: Job[Any], alias: str) -> bool:
    """Return whether the backend with this alias created a job."""
    return isinstance(job.args, Mapping) and job.args.get("backend") == alias


def stored_arguments(task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Return a call with its positional arguments under their names, so that they can be masked.

    `positional` lists these names in order, and `args` contains the values that have no name.
    """
    parameters = list(signature_of(task.func).parameters.values())
    if task.takes_context:
        parameters = parameters[1:]
    named = {}
    for parameter, value in zip(parameters, args, strict=False):
        if parameter.kind > parameter.POSITIONAL_OR_KEYWORD or parameter.name in kwargs:
            break
        named[parameter.name] = value
    return {"args": args[len(named) :], "kwargs": {**named, **kwargs}, "positional": list(named)}


def _passed_arguments(stored: Mapping[str, Any], task: Any) -> tuple[list[Any], dict[str, Any]]:
    """Return the positional and keyword arguments of a stored call, which may have been edited."""
    kwargs = dict(stored.get("kwargs", {}))
    positional = stored.get("positional", ())
    rest = stored.get("args", ())
    args = take_leading(kwargs, positional)
    if len(args) < len(positional):
        rest = take_later(kwargs, rest, without_context(task), len(args))
    return [*args, *rest], kwargs


def without_context(task: Any) -> Callable[..., Any]:
    """Return a function that has the parameters of a task's `enqueue`."""
    return partial(task.func, None) if task.takes_context else task.func


def task_as_enqueued(job: Job[Any], task: Any) -> Any:
    """Return the task with the options that `using` had when the job was enqueued."""
    alias = job.args.get("backend", task.backend)
    run_after = job.args.get("run_after")
    queues = task_backends[alias].queues
    return task.using(
        backend=alias,
        # Django rejects an unknown queue, to which an operator may have moved the job.
        queue_name=job.queue if job.queue in queues or not queues else _fallback(task, queues),
        priority=job.args.get("priority"),
        run_after=run_after and _aware(datetime.fromisoformat(run_after)),
    )


def _fallback(task: Any, queues: set[str]) -> str | None:
    return None if task.queue_name in queues else min(queues)


def result_of(job: Job[Any], task: Any, alias: str) -> Any:
    """Return the job as a TaskResult, without the workers of earlier attempts."""
    workers = [UNKNOWN_WORKER] * job.attempt
    if workers and job.runtime_id is not None:
        workers[-1] = str(job.runtime_id)
    args, kwargs = _passed_arguments(job.args, task)
    result = TaskResult(
        task=task,
        id=str(job.id),
        status=STATUS[job.state],
        enqueued_at=_aware(job.created_at),
        started_at=_aware(job.attempted_at),
        finished_at=_aware(job.finalized_at),
        last_attempted_at=_aware(job.attempted_at),
        args=args,
        kwargs=kwargs,
        backend=alias,
        errors=[_error(error) for error in job.errors],
        worker_ids=workers,
    )
    set_return_value(result, job.result)
    return result


def _error(error: Mapping[str, Any]) -> Any:
    traceback = error.get("traceback") or error.get("error") or ""
    return TaskError(exception_class_path=_class_path(error), traceback=traceback)


def error_of(problem: BaseException) -> Any:
    """Return an exception as a TaskError."""
    kind = type(problem)
    return TaskError(
        exception_class_path=f"{kind.__module__}.{kind.__qualname__}",
        traceback="".join(format_exception(problem)),
    )


def _class_path(error: Mapping[str, Any]) -> str:
    """Return the path of the exception's class, from the last line of its traceback."""
    name = str(error.get("kind") or "Exception")
    lines = re.findall(
        rf"^((?:\w+\.)*(?:[\w<>]+\.)*{re.escape(name)})(?::|$)", error.get("traceback") or "", re.M
    )
    path = lines[-1] if lines else name
    return path if "." in path else f"builtins.{path}"


def _aware(moment: datetime | None) -> datetime | None:
    """Without USE_TZ, times have no time zone."""
    if moment is None or settings.USE_TZ:
        return moment
    naive: datetime = timezone.make_naive(moment)
    return naive
