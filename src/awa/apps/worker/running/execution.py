"""Run one attempt: find the task, read the arguments, call the handler, and decide how it ended.

`Attempt.stop` cancels the handler, and `_stopped` then interprets that cancellation.
"""

import asyncio
import inspect
from collections.abc import Callable
from contextvars import Token
from dataclasses import replace
from time import monotonic
from typing import Any, Final

import pydantic

from awa.apps.worker.attempts.attempt import Attempt, StopReason
from awa.apps.worker.attempts.crash_records import stop_culprit
from awa.apps.worker.attempts.expiry import Expired, refuse_expired
from awa.apps.worker.attempts.follow_ups import follow_ups_from, with_loss
from awa.apps.worker.attempts.interruptions import must_not_restart
from awa.apps.worker.attempts.results import COMPLETED, RETURNED, AttemptResult, Writes
from awa.apps.worker.attempts.return_values import completed
from awa.apps.worker.attempts.secrets import without_secrets
from awa.apps.worker.attempts.stacks import line_of_handler
from awa.apps.worker.attempts.unknown_kinds import return_job
from awa.apps.worker.running.executors import OnLoop, call_handler
from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.running.retries import requested_retry, with_backoff
from awa.apps.worker.running.unknown_args import read_known_args
from awa.apps.worker.support import workflow_parts
from awa.apps.worker.support.exceptions import (
    ERROR_MAX_CHARS,
    ProcessDied,
    error_in,
    is_from_outside,
    is_retried,
    only_exceptions,
    stored_error,
    without_worker,
)
from awa.apps.worker.support.threads import Threads
from awa.core.callback import check_callback_id
from awa.core.engine.working.finish import AttemptError, AttemptOutcome
from awa.core.errors import UnknownJobKind, ValidationError, invalid_fields, text_of
from awa.core.job import CURRENT_JOB, KEEP_KEY, Job
from awa.core.json import bounded
from awa.core.logs import Log
from awa.core.options import EXPIRES_KEY
from awa.core.outcome import (
    Cancel,
    RetryAfter,
    Snooze,
    TerminalError,
    WaitForCallback,
    decision_in,
    terminal_error_in,
)
from awa.core.pydantic_errors import field_problems
from awa.core.tasks.task import Task, Tasks

# How long the child of a cancelled workflow waits after it has stopped early.
UNWANTED_S: Final = 10.0
_UNAWAITED: Final = AttemptResult(
    "cancelled", error={"error": "its workflow no longer waits for it", "kind": "Cancelled"}
)
_NO_ATTEMPT_LEFT: Final[AttemptError] = {
    "error": "the handler returned RetryAfter in the last attempt",
    "kind": "RetryAfter",
}
_INTERRUPTED: Final = (
    "still running at the end of its worker's shutdown timeout; with max_attempts=1 it doesn't "
    "start again, so check what it has done before you retry it"
)

log = Log("awa.worker")


async def run_attempt(
    attempt: Attempt,
    tasks: Tasks,
    threads: Threads,
    on_loop: OnLoop,
    on_start: Callable[[Attempt, RunningJob[Any]], None] | None = None,
) -> tuple[AttemptResult, float]:
    """Run the handler of an attempt. Returns how it ended and for how many seconds it ran.

    `on_loop` has the current asyncio task, which may be cancelled while an async handler runs.
    """
    began_s = monotonic()
    task: Task[Any] | None = None
    job: RunningJob[Any] | None = None
    context_token: Token[Job[Any]] | None = None
    try:
        attempt.start(tasks)
        if attempt.row.metadata is not None and EXPIRES_KEY in attempt.row.metadata:
            refuse_expired(attempt)
        task = tasks.get(attempt.row.kind) or tasks.need(attempt.row.kind)
        job = RunningJob(attempt, read_known_args(attempt, task, tasks))
        if on_start is not None:
            on_start(attempt, job)
        context_token = CURRENT_JOB.set(job)
        result = await call_handler(attempt, task, job, on_loop, threads)
    except asyncio.CancelledError as cancelled:
        attempt.free_variables(cancelled)
        return _stopped(attempt, cancelled), monotonic() - began_s
    except BaseException as problem:
        if is_from_outside(problem):
            raise
        if attempt.why is not None or attempt.is_unwanted or error_in(problem) is not problem:
            attempt.free_variables(problem)  # it may not be reported
        result = problem if job is not None else _without_argument_values(problem)
    finally:
        attempt.run_in(None)
        # The garbage collector closes an abandoned attempt in another context.
        if context_token is not None and CURRENT_JOB.get(None) is job:
            CURRENT_JOB.reset(context_token)
    is_undisturbed = attempt.why is None and not attempt.is_unwanted
    if result is None and is_undisturbed and task is not None and task.ends_plainly:
        return COMPLETED, monotonic() - began_s
    try:
        return _outcome(attempt, task, job, result), monotonic() - began_s
    finally:
        del result  # an exception's traceback refers to this frame


def _outcome(
    attempt: Attempt, task: Task[Any] | None, job: RunningJob[Any] | None, result: object
) -> AttemptResult:
    """Return how an attempt ended. A request to stop may outweigh the handler's result."""
    if attempt.why is StopReason.DEADLINE:
        return _deadline_exceeded(attempt)  # already ended, with follow-ups that must stay
    if ending := _unwanted(attempt):
        return ending
    if task is None or job is None:
        if isinstance(result, UnknownJobKind):
            return return_job(attempt.row, result)
    elif attempt.saw_stop and attempt.why is StopReason.SHUTDOWN and not task.is_async:
        # The handler may have returned early, because `job.is_cancelled()` was true.
        snoozes = isinstance(decision_in(result) or result, Snooze)
        if not (snoozes and must_not_restart(attempt)):
            return RETURNED
    return _ended(attempt, task, job, result)


def _unwanted(attempt: Attempt) -> AttemptResult | None:
    """Return how a child ends whose result its workflow must not get."""
    if attempt.why is StopReason.UNAWAITED:
        return _UNAWAITED
    if attempt.is_unwanted and attempt.saw_stop and attempt.why is None:
        # It may have returned early, so an undo must not find a result. The leader cancels it.
        return AttemptResult("snoozed", delay_s=UNWANTED_S)
    return None


def _ended(
    attempt: Attempt, task: Task[Any] | None, job: RunningJob[Any] | None, result: object
) -> AttemptResult:
    """Return how an attempt ended, with the follow-ups of its task."""
    try:
        ending = decide(result)
        if ending is COMPLETED and result is not None and result is not ending:
            ending = _completed(attempt, task, result)
        if isinstance(result, ProcessDied) and result.exit_reason:
            culprit = stop_culprit(attempt.row, result.exit_reason)
            ending = culprit._replace(exception=result) if culprit else ending
        if ending.error is None and is_final(attempt, ending):
            ending = ending._replace(error=_NO_ATTEMPT_LEFT)
        if task is None or job is None:
            if task and task.on_failed and is_final(attempt, ending):
                unread = ValueError("the job's arguments can't be read")
                ending = ending._replace(error=with_loss(ending.error, unread))
            return with_backoff(attempt, task, ending)
        raised = ending.exception if ending.delay_s is None else None  # RetryAfter always retries
        if raised is not None and not is_retried(raised, task.autoretry_for):
            ending = ending._replace(outcome="failed")
        ending = with_backoff(attempt, task, _with_follow_ups(attempt, task, job, ending))
        if task.keep_s is not None and ending.outcome in {"completed", "waiting"}:
            # With metadata, the job gets a row of its own, which outlives the ring.
            attempt.add_metadata({KEEP_KEY: task.keep_s})
        return ending
    except Exception as problem:  # for example, a proxy object whose class can't be read
        return _failed(problem)


def _continuation(snooze: Snooze) -> Writes | None:
    """Return the new arguments of a workflow that continues as new."""
    if type(snooze) is Snooze:  # so that a plain job loads no workflows
        return None
    return snooze.writes if isinstance(snooze, workflow_parts.Continued) else None


def _without_argument_values(problem: BaseException) -> BaseException:
    """Return the error of an attempt whose handler wasn't called. It doesn't contain the values of
    arguments, which may be secret.
    """
    if not isinstance(problem, pydantic.ValidationError):
        return problem
    errors = problem.errors(include_url=False)
    return invalid_fields("arguments", field_problems(errors, show_values=False))


def decide(result: object) -> AttemptResult:
    """Return how an attempt ended, from the result or error of its handler."""
    result = decision_in(result) or result
    match result:
        case None:
            return COMPLETED
        case AttemptResult():  # of a Celery task
            return result
        case RetryAfter():
            return requested_retry(result)
        case Snooze(seconds):
            return AttemptResult("snoozed", delay_s=float(seconds), writes=_continuation(result))
        case Expired(reason):
            return AttemptResult("cancelled", error={"error": reason, "kind": "Expired"})
        case Cancel(reason):
            text = bounded(text_of(reason), ERROR_MAX_CHARS)
            error = AttemptError(error=text, kind="Cancel") if text else None
            return AttemptResult("cancelled", error=error)
        case BaseException():
            return _failed(result, "retried" if terminal_error_in(result) is None else "failed")
        case WaitForCallback(token):
            return _waiting(token)
        case _ if inspect.isawaitable(result):
            if inspect.iscoroutine(result):
                result.close()
            return _usage_error(
                "the handler or a middleware returned an awaitable; add the missing `await`, and "
                "define the handler and the wrappers of its decorators with `async def`"
            )
        case _:
            return COMPLETED


def _completed(attempt: Attempt, task: Task[Any] | None, value: object) -> AttemptResult:
    try:
        return completed(attempt, None if task is None else task.signature, value)
    except TerminalError as problem:
        return _failed(problem.with_traceback(None), "failed")


def _with_follow_ups(
    attempt: Attempt, task: Task[Any], job: Job[Any], ending: AttemptResult
) -> AttemptResult:
    """Add the follow-ups of the task. If they can't be built, the attempt fails.

    A job that starts to wait for a callback gets the follow-ups for both results, because responses
    are processed without the task.
    """
    if attempt.ended:  # at its deadline, with follow-ups that must stay
        return ending
    waits = ending.outcome == "waiting"
    if ending.outcome != "completed" and not waits:
        attempt.set_followers(None)
    elif task.on_completed is not None:
        try:
            follow_ups = follow_ups_from(task.on_completed, job, attempt.tasks)
            attempt.set_followers([*(attempt.followers or ()), *follow_ups])
        except Exception as problem:
            attempt.set_followers(None)
            summary = (
                "on_completed failed when the job started to wait for its callback"
                if waits
                else "on_completed failed"
            )
            ending = _failed(problem, outcome_after(problem), f"{summary}: {text_of(problem)}")
    if task.on_failed is not None and (ending.outcome == "waiting" or is_final(attempt, ending)):
        try:
            if_failed = follow_ups_from(task.on_failed, job, attempt.tasks)
            attempt.set_followers(attempt.followers, if_failed)
        except Exception as problem:
            ending = ending._replace(error=with_loss(ending.error, problem))
            row = attempt.row
            log.exception(
                "on_failed of %s failed for job %d, so it has no follow-ups", row.kind, row.job_id
            )
    return ending


def outcome_after(problem: Exception) -> AttemptOutcome:
    """Return the outcome after a failed follow-up. A refusal would only repeat the done work."""
    return "failed" if isinstance(problem, ValidationError) else "retried"


def is_final(attempt: Attempt, ending: AttemptResult) -> bool:
    """Return whether the job has failed permanently."""
    if ending.outcome != "retried":
        return ending.outcome == "failed"
    counts = ending.error is None or ending.error.get("counts") is not False
    return counts and attempt.row.attempt >= attempt.row.max_attempts


def _stopped(attempt: Attempt, cancelled: asyncio.CancelledError) -> AttemptResult:
    """Return how an attempt ended if its handler was cancelled, by the worker or by itself."""
    match attempt.why:
        case StopReason.SHUTDOWN:
            return RETURNED
        case StopReason.DEADLINE:
            return _deadline_exceeded(attempt)  # already ended by past_deadline or past_timeout
        case StopReason.CANCELLED | StopReason.LOST:
            return AttemptResult("cancelled")  # already ended by the database, which ignores this
        case StopReason.UNAWAITED:
            return _UNAWAITED
        case None:
            return _failed(cancelled, message="the handler raised CancelledError")


def past_deadline(attempt: Attempt, tasks: Tasks) -> AttemptResult:
    """Return how an attempt ends at its deadline, while its handler may still run."""
    attempt.start(tasks)
    return _given_up(attempt, _deadline_exceeded(attempt))


def past_shutdown(attempt: Attempt) -> AttemptResult:
    """Return how an interrupted job ends that must not start twice. Its handler may still run."""
    error = AttemptError(error=_INTERRUPTED, kind="Interrupted")
    if attempt.executor is not None or attempt.calling_thread() is not None:
        error["still_running"] = True
    return _given_up(attempt, AttemptResult("failed", error=error))


def _given_up(attempt: Attempt, ending: AttemptResult) -> AttemptResult:
    """Add the backoff or the follow-ups to an end that the handler hasn't chosen."""
    tasks = attempt.tasks
    attempt.set_followers(None)
    try:
        with only_exceptions():
            task = tasks.get(attempt.row.kind) or tasks.need(attempt.row.kind)
            if not is_final(attempt, ending):
                return with_backoff(attempt, task, ending)
            job: Job[Any] = RunningJob(attempt, attempt.read_args(task))
    except Exception:  # the handler can't have started either
        return ending
    return _with_follow_ups(attempt, task, job, ending)


def past_timeout(attempt: Attempt, message: str) -> AttemptResult:
    """Return how an attempt ends at its timeout, while its handler still runs."""
    task: Task[Any] | None = None
    try:
        with only_exceptions():
            task = attempt.tasks.get(attempt.row.kind) or attempt.tasks.need(attempt.row.kind)
            job = RunningJob(attempt, attempt.read_args(task))
    except Exception:  # the arguments have been read before, but a validator can change its mind
        ending = _ended(attempt, None, None, TimeoutError(message))
    else:
        if task.is_async and task.kind in attempt.ledger.on_failed:
            task = replace(task, on_failed=None)  # pending_follow_ups.py calls it after the thread
        ending = _ended(attempt, task, job, TimeoutError(message))
    if task is not None and task.is_async:  # only its own thread makes it outlive the timeout
        attempt.await_own_thread()
        message += "; its retry and its concurrency key wait until Django's ORM has returned"
    # The database makes a concurrency key or a workflow wait for such a handler.
    error = AttemptError(error=message, kind="TimeoutError", still_running=True)
    if ending.error and "lost_follow_ups" in ending.error:
        error.update({"traceback": ending.error["traceback"], "lost_follow_ups": True})
    return without_secrets(attempt, ending._replace(error=error))


def _deadline_exceeded(attempt: Attempt) -> AttemptResult:
    text = f"still running at its deadline, {attempt.row.deadline_at}"
    line = line_of_handler(attempt)
    error = AttemptError(error=f"{text}: {line}" if line else text, kind="DeadlineExceeded")
    return AttemptResult("retried", error=error)


def _waiting(token: object) -> AttemptResult:
    """Return the end of an attempt that waits for a callback. The database checks that it is
    registered.
    """
    try:
        return AttemptResult("waiting", callback_id=check_callback_id(token, field="token"))
    except ValidationError as problem:
        return _usage_error(
            f"WaitForCallback needs what job.register_callback() returned: {problem}"
        )


def _usage_error(message: str) -> AttemptResult:
    return AttemptResult("retried", error={"error": message, "kind": "TypeError"})


def _failed(
    problem: BaseException, outcome: AttemptOutcome = "retried", message: str | None = None
) -> AttemptResult:
    problem = without_worker(problem)
    return AttemptResult(outcome, error=stored_error(problem, message), exception=problem)
