"""Choose the delay of a retry: the handler's `RetryAfter`, or the `backoff` of its task."""

from typing import Any

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.results import AttemptResult
from awa.apps.worker.support.exceptions import (
    error_in,
    only_exceptions,
    stored_error,
    without_worker,
)
from awa.core.logs import Log
from awa.core.outcome import RetryAfter, delay_seconds
from awa.core.tasks.task import Task

log = Log("awa.worker")


def requested_retry(decision: RetryAfter) -> AttemptResult:
    """Return the end of an attempt that has chosen its delay, with the error that it names."""
    ending = AttemptResult("retried", delay_s=float(decision.seconds))
    if (cause := error_in(decision)) is None:
        return ending
    # So that no breaker wakes the job earlier, see awa.is_pacing.
    error = stored_error(without_worker(cause)) | {"wait": "pacing"}
    return ending._replace(error=error, exception=cause)


def with_backoff(attempt: Attempt, task: Task[Any] | None, ending: AttemptResult) -> AttemptResult:
    """Add the delay of the task or its client to a retry that has none."""
    if ending.outcome != "retried" or ending.delay_s is not None:
        return ending
    backoff = (task and task.backoff) or attempt.tasks.backoff
    row = attempt.row
    if backoff is None or row.attempt >= row.max_attempts:
        return ending
    try:
        with only_exceptions():
            delay = backoff(row.attempt, _exception_of(ending))
        return ending if delay is None else ending._replace(delay_s=delay_seconds(delay))
    except Exception as problem:
        # Its text may quote the job's error, and so its secrets.
        trace = attempt.secrets().hide(stored_error(without_worker(problem))["traceback"])
        message = "the backoff of %s failed, so job %d gets the default delay\n%s"
        log.error(message, row.kind, row.job_id, trace.rstrip())
        return ending


def _exception_of(ending: AttemptResult) -> BaseException:
    if ending.exception is not None:
        return ending.exception
    if (error := ending.error) is None:
        return TypeError(None)
    kind = TimeoutError if error["kind"] == "DeadlineExceeded" else TypeError
    return kind(error["error"])
