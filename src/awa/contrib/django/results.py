"""Convert jobs to Django's TaskResult, and find the task of a kind."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import lru_cache, partial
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
    normalize_json,
    set_return_value,
    task_backends,
)
from awa.core import json
from awa.core.arguments.positions import take_later, take_leading
from awa.core.arguments.wrappers import POSITIONAL, wrapping
from awa.core.django_calls import filled_names
from awa.core.filled_defaults import checksum
from awa.core.job import Job
from awa.core.outcome import TerminalError
from awa.core.query.redaction.masking import Mask
from awa.core.states import JobState
from awa.core.support.annotations import signature_of

UNKNOWN_WORKER: Final = "unknown"
CACHED_MAX_TASKS: Final = 4_096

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
    Defaults are stored too, so that rules and searches see them. `filled` has their checksums.
    """
    parameters = list(signature_of(task.func).parameters.values())
    if task.takes_context:
        parameters = parameters[1:]
    named = {}
    for parameter, value in zip(parameters, args, strict=False):
        if parameter.kind > parameter.POSITIONAL_OR_KEYWORD or parameter.name in kwargs:
            break
        named[parameter.name] = value
    positional = list(named)
    rest = args[len(named) :]
    named |= kwargs
    defaults = _defaults(task.func)
    filled = {}
    for place, parameter in enumerate(parameters):
        name = parameter.name
        is_passed = name in named or (place < len(args) and parameter.kind in POSITIONAL)
        if is_passed or name not in defaults:
            continue
        if parameter.kind is parameter.POSITIONAL_ONLY:
            if place > len(positional):  # an earlier default can't be stored
                continue
            positional.append(name)
        named[name], filled[name] = defaults[name]
    call = {"args": rest, "kwargs": named, "positional": positional}
    return call | {"filled": filled} if filled else call


@lru_cache(maxsize=CACHED_MAX_TASKS)
def _defaults(function: Callable[..., Any]) -> dict[str, tuple[Any, int]]:
    """Return the JSON value and the checksum of each default that a job stores."""
    supplied = wrapping(function).supplied
    defaults = {}
    for name, parameter in signature_of(function).parameters.items():
        if parameter.default is not parameter.empty and name not in supplied:
            with suppress(TypeError, ValueError):  # Python fills in the others, such as sentinels
                stored = json.loads(json.dumps(normalize_json(parameter.default)))
                is_exact = repr(stored) == repr(parameter.default)  # unlike a tuple or an enum
                if is_exact and not _is_secret(name, stored):
                    defaults[name] = stored, checksum(stored)
    return defaults


def _is_secret(name: str, default: object) -> bool:
    """Return whether a default would be hidden. A number, as in `tokens=600`, may be a cost."""
    return not isinstance(default, int | float) and Mask.of().value({name: default})[1]


def _needless_defaults(stored: Mapping[str, Any], task: Any) -> Iterator[str]:
    """Yield the filled-in arguments whose parameter is gone, or still has the stored default."""
    for name in filled_names(stored):
        if name in (defaults := _defaults(task.func)):
            if defaults[name][1] == stored["filled"].get(name):
                yield name
        elif name not in signature_of(task.func).parameters:
            yield name


def _passed_arguments(stored: Mapping[str, Any], task: Any) -> tuple[list[Any], dict[str, Any]]:
    """Return the positional and keyword arguments of a stored call, which may have been edited."""
    kwargs = dict(stored.get("kwargs", {}))
    for name in _needless_defaults(stored, task):
        del kwargs[name]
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
