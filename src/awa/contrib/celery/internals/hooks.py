"""Keep Celery's order for an application's hooks: the outcome of a task is stored before them.

Without hooks, nobody can observe that order, and the outcome is stored when the job ends.
"""

import sys
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime
from functools import partial, wraps
from typing import Any, Final

from celery import signals, states
from celery.app.trace import task_has_custom
from celery.loaders.base import BaseLoader

from awa.contrib.celery import effects
from awa.contrib.celery.effects import Running
from awa.contrib.celery.internals import last_part
from awa.contrib.celery.internals.interrupts import uninterrupted
from awa.core.errors import AwaError
from awa.core.logs import Log

USUAL_REQUEST: Final = "celery.worker.request:Request"
RUN_SIGNALS: Final = (
    *(signals.task_prerun, signals.task_success, signals.task_retry, signals.task_failure),
    *(signals.task_postrun, signals.task_internal_error),
)
_TASK_HOOKS: Final = ("before_start", "on_success", "on_retry", "on_failure", "after_return")
_LOADER_HOOKS: Final = ("on_task_init", "on_process_cleanup")
_RETRY_PARAMETERS: Final = ("args", "kwargs", "exc", "throw", "eta", "countdown")
_MARKS: Final = {
    "mark_as_done": states.SUCCESS,
    "mark_as_retry": states.RETRY,
    "mark_as_failure": states.FAILURE,
    "mark_as_revoked": states.REVOKED,
}

log = Log("awa.celery")


def has_methods(task: Any) -> bool:
    """Return whether a task, its `Request` or its loader overrides a hook."""
    loader = type(task.app.loader)
    return (
        task.Request != USUAL_REQUEST
        or any(name in vars(task) or task_has_custom(task, name) for name in _TASK_HOOKS)
        or any(getattr(loader, name) is not getattr(BaseLoader, name) for name in _LOADER_HOOKS)
    )


def has_receivers(task: Any, sent: Iterable[Any]) -> bool:
    """Return whether a signal reaches the application. Celery connects its own for Django."""
    return any(
        getattr(receiver, "__module__", None) != "celery.fixups.django"
        for signal in sent
        if signal.receivers
        for receiver in signal._live_receivers(task)
    )


def store_before_hooks(attempt: Running, backend: Any) -> None:
    """Write the attempt's effects as soon as Celery has given its outcome to this backend."""
    attempt.has_hooks = True
    if "_call_task_errbacks" not in vars(backend):
        for name, state in _MARKS.items():
            setattr(backend, name, partial(_mark, backend, getattr(backend, name), state))
        backend._call_task_errbacks = partial(_call_errbacks, backend, backend._call_task_errbacks)


def call_hook(method: Callable[..., object], *args: object) -> bool:
    """Call code of the application that can't change a task's outcome. False if it has raised."""
    try:
        method(*args)
    except Exception:
        log.exception("a hook of a Celery task failed")
        return False
    return True


def report_outside(attempt: Running, report: Callable[[], object]) -> None:
    """Have Celery report an outcome that didn't come from the task's function.

    An error of the application must not give the task's job another attempt. A job that only
    reports the end of another one is retried if it fails before the hooks.
    """
    with effects.running(attempt):
        try:
            report()
        except Exception, SystemExit:
            if attempt.claim is None and attempt.is_recording:
                raise
            log.exception("reporting the end of the Celery task %s failed", attempt.task_id)


def noting_cause(task: Any) -> Callable[..., Any]:
    """Wrap a task's `retry`, because its message lacks the error, and `Retry` may never arrive."""
    retry = task.retry

    @wraps(retry)
    def noting(*args: Any, **options: Any) -> Any:
        if (attempt := effects.RUNNING.get()) is not None:
            error = options.get("exc") or sys.exc_info()[1]
            attempt.cause = error if isinstance(error, BaseException) else attempt.cause
            call = dict(zip(_RETRY_PARAMETERS, args, strict=False)) | options
            attempt.wait = _chosen_wait(task, call, call.get("exc") or error)
        return retry(*args, **options)

    return noting


def _chosen_wait(task: Any, call: Mapping[str, Any], cause: object) -> effects.Wait | None:
    """Return the time in a call of `retry`, unless Celery's `retry_backoff` has computed it."""
    retried = tuple(getattr(task, "autoretry_for", None) or ())
    if getattr(task, "retry_backoff", False) and isinstance(cause, retried):
        return None
    seconds = call.get("countdown")
    eta = call.get("eta")
    if not seconds and eta:
        eta = datetime.fromisoformat(eta) if isinstance(eta, str) else eta
        seconds = (eta.replace(tzinfo=eta.tzinfo or UTC) - datetime.now(UTC)).total_seconds()
    return effects.Wait(float(seconds), cause is None) if isinstance(seconds, int | float) else None


def recall(attempt: Running) -> None:
    """Load the outcome that a lost process stored before it ran the task's hooks."""
    for state, retry in attempt.database.rows("celery/reported", job_id=attempt.job_id):
        attempt.has_succeeded = state == states.SUCCESS
        attempt.retry = retry and effects.job_from_text(retry)


def _mark(
    backend: Any, mark: Callable[..., Any], state: str, task_id: str, *args: Any, **options: Any
) -> Any:
    if (attempt := _ending(task_id)) is None:
        return mark(task_id, *args, **options)
    attempt.is_recording = True
    # A task that has asked for a retry continues again after that.
    is_done = state == states.SUCCESS and attempt.retry is None
    if is_done:
        attempt.effects.continues = task_id
    returned = mark(task_id, *args, **options)
    attempt.has_succeeded |= is_done
    _write(attempt, backend, state)
    return returned


def _call_errbacks(
    backend: Any, call: Callable[..., object], request: Any, *args: Any, **options: Any
) -> None:
    if (attempt := _ending(request.id)) is not None:
        _write(attempt, backend, states.FAILURE)
    call(request, *args, **options)


def _ending(task_id: str) -> Running | None:
    """Return the attempt of this task, if it has hooks and its function isn't the caller."""
    attempt = effects.RUNNING.get()
    if attempt is None or attempt.is_in_function or attempt.task_id != task_id:
        return None
    return attempt if attempt.has_hooks else None


def _write(attempt: Running, backend: Any, state: str) -> None:
    if not attempt.is_recording:
        return
    with uninterrupted():
        try:
            is_written = last_part.write_with_bodies(attempt, backend, state)
        except AwaError as problem:
            log.warning("the outcome of a task is stored only after its hooks: %s", problem)
            attempt.effects = attempt.effects.postponed()
            return
        if is_written:  # otherwise the job was cancelled, and what its hooks publish is dropped
            attempt.note_written(state)
