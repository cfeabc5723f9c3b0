"""An attempt of a task as the tracer gets it, and the report of how it has ended.

`self.retry` publishes a message. Awa keeps it in `attempt.retry`, and retries the same job with its
values. If only `attempt.has_retried` is set, the message went to another broker, and the job ends.
"""

from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from celery import states
from celery.exceptions import MaxRetriesExceededError, Retry

from awa.apps.worker.support.exceptions import stored_error
from awa.contrib.celery.effects import Claim, Effects, RetryChange, Running
from awa.contrib.celery.messages import KEY
from awa.core.engine.working.finish import AttemptError, AttemptOutcome
from awa.core.engine.working.results import encode_result
from awa.core.outcome import TerminalError
from awa.core.tasks.prepare import NewJob

_TRACER_MODULES: Final = ("awa.contrib.celery.", "celery.app.trace")


class Call(NamedTuple):
    """An attempt of a task's job. `meta` is Celery's part of its metadata."""

    job_id: int
    kind: str
    queue: str
    priority: int
    attempt: int
    args_json: str
    meta: dict[str, Any]
    claim: Claim | None = None  # None if the job has already ended
    is_probe: bool = False  # of a circuit breaker


class Report(NamedTuple):
    """The outcome of an attempt. `meta` replaces Celery's part of the job's metadata."""

    outcome: AttemptOutcome
    effects: Effects
    error: AttemptError | None = None
    delay_s: float | None = None
    meta: dict[str, Any] | None = None
    value: bytes | None = None


def report_of(call: Call, attempt: Running, info: Any, value: object) -> Report:
    """Return the end of an attempt from what Celery's tracer has returned."""
    report = _report_without_wait(call, attempt, info, value)
    # `wait` is the time that the task has passed to `retry`.
    if attempt.wait is None or report.error is None:
        return report
    # `awa.is_pacing` and `awa.note_failures` read this key.
    error = report.error | {"wait": "pacing" if attempt.wait.is_pacing else "requested"}
    # A probe is repeated even if it has no retries left, so there may be no message with the time.
    delay_s = max(attempt.wait.seconds, 0.0) if report.delay_s is None else report.delay_s
    return report._replace(error=error, delay_s=delay_s)


def _report_without_wait(call: Call, attempt: Running, info: Any, value: object) -> Report:
    if attempt.retry is not None:
        if info is not None and info.state == states.RETRY:
            return retried(call, attempt, error_of(info.retval.exc or info.retval))
        # retry(throw=False), a Retry that the task has caught, or the retry of a hook
        return retried(call, attempt, error_of(attempt.cause or Retry()), is_quiet=True)
    if info is None:  # the tracer returns no `TraceInfo` for a success
        return Report("completed", attempt.effects, value=_shown(value))
    if info.state == states.RETRY and attempt.has_retried:
        return retried_elsewhere(attempt)
    if info.state == states.RETRY and call.is_probe:
        return Report("retried", attempt.effects, error_of(info.retval.exc or info.retval))
    if info.state == states.IGNORED:
        return Report("completed", attempt.effects)
    return failed(call, attempt, error_of(attempt.cause or info.retval))


def failed(call: Call, attempt: Running, error: AttemptError, *, again: bool = False) -> Report:
    """Return the end of an attempt with an error. `again` means that Celery would redeliver it."""
    if attempt.retry is not None:
        return retried(call, attempt, error, is_quiet=True)
    if attempt.has_retried:
        return retried_elsewhere(attempt)
    if attempt.has_succeeded and not again:  # a hook raised the error
        return Report("completed", attempt.effects)
    attempt.end_hooks()
    if again:
        return Report("retried", attempt.effects, error, delay_s=0.0)
    return Report("failed", attempt.effects, error)


def retried(call: Call, attempt: Running, error: AttemptError, *, is_quiet: bool = False) -> Report:
    """Return the end of an attempt whose job continues as the message of `self.retry`.

    `is_quiet` means that Celery's tracer hasn't seen it, and has stored another state than RETRY.
    """
    assert attempt.retry is not None
    args_json, options = attempt.retry
    meta = options["metadata"][KEY]
    change = RetryChange(
        None if args_json.decode() == call.args_json else args_json.decode(),
        None if options["queue"] == call.queue else options["queue"],
        None if _celery_priority(meta) == _celery_priority(call.meta) else options["priority"],
    )
    attempt.effects.retry = change if any(change) else None
    attempt.end_hooks(has_retried_quietly=is_quiet)
    return Report("retried", attempt.effects, error, delay_of(attempt.retry), meta)


def _celery_priority(meta: dict[str, Any]) -> object:
    return meta.get("_call", {}).get("properties", {}).get("priority")


def delay_of(job: NewJob) -> float:
    """Return the seconds until a published task is due."""
    now = datetime.now(UTC)
    return float(max((job.options.get("run_at", now) - now).total_seconds(), 0.0))


def retried_elsewhere(attempt: Running) -> Report:
    """Return the end of an attempt whose retry is a message of another broker."""
    return Report("completed", attempt.effects, value=encode_result("retried on another broker"))


def error_of(problem: BaseException) -> AttemptError:
    """Return the stored form of a task's error, without the frames above the task."""
    frame = problem.__traceback__
    while frame is not None and frame.tb_frame.f_globals.get("__name__", "").startswith(
        _TRACER_MODULES
    ):
        frame = frame.tb_next
    if isinstance(problem, MaxRetriesExceededError):  # its message lists the arguments
        return {"error": "the task has no retries left", "kind": type(problem).__name__}
    return stored_error(problem.with_traceback(frame or problem.__traceback__))


def _shown(value: object) -> bytes | None:
    """Return a result for the job's page. Celery's backend also keeps those that aren't JSON."""
    try:
        return None if value is None else encode_result(value)
    except TerminalError:
        return None
