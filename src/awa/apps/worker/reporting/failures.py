"""Log failed attempts after the database has recorded them, when the job's new state is known.

The first failures with the same cause are logged one by one, with their traceback. After that, one
line per interval counts them, so that a broken dependency doesn't flood the log.
"""

import asyncio
import logging
from collections.abc import Iterable
from datetime import datetime
from time import monotonic
from typing import Any, Final, NamedTuple

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.crash_records import WORKER_KILLED
from awa.apps.worker.attempts.results import AttemptResult
from awa.apps.worker.support.exceptions import NO_TRACEBACK, RemoteTraceback
from awa.apps.worker.support.workflow_parts import WaitFailed
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.engine.observing.metrics import about_later_jobs
from awa.core.engine.working.finish import AttemptError
from awa.core.errors import AwaError
from awa.core.logs import Log, as_typed
from awa.core.outcome import terminal_error_in
from awa.core.query.redaction.masking import MASKED
from awa.core.units.formatting import attempt_limit, attempts, format_span, plural

DETAILED_MAX_FAILURES: Final = 10
SUMMARY_INTERVAL_S: Final = 60.0
CAUSES_MAX: Final = 1_000
MESSAGE_MAX_CHARS: Final = 500
_UNRECORDED: Final = "unknown"
# If an attempt waits for a callback, the database decides how it ends.
_CALLBACK: Final[AttemptError] = {
    "kind": "WaitForCallback",
    "error": "the callback doesn't belong to this attempt, or its response was an error",
}

log = Log("awa.worker")


class Failure(NamedTuple):
    """A failed attempt, and the new state of its job."""

    attempt: Attempt
    ending: AttemptResult
    state: str

    @property
    def level(self) -> int:
        """ERROR if the job has failed permanently."""
        return logging.ERROR if self.state == "failed" else logging.WARNING

    @property
    def error(self) -> AttemptError:
        """The attempt's error. Only an attempt that waits for a callback fails without one."""
        return self.ending.error or _CALLBACK

    def later_jobs(self) -> str:
        """Return what the failure means for the later jobs of a sequential key, or nothing."""
        row = self.attempt.row
        is_recorded = self.state != _UNRECORDED
        return about_later_jobs(row.job_id, is_recorded and row.sequential, self.state)

    def fields(self) -> dict[str, Any]:
        """The fields of a JSON log. `error` is the type and the first line of the message."""
        row = self.attempt.row
        error = self.error
        lines = str(error["error"]).strip().splitlines() or [""]
        return {
            "job_id": row.job_id,
            "kind": row.kind,
            "queue": row.queue,
            "attempt": row.attempt,
            "max_attempts": row.max_attempts,
            "state": self.state,
            "error": f"{error['kind']}: {lines[0]}"[:MESSAGE_MAX_CHARS],
        }


class _Cause(NamedTuple):
    """Failures with the same values here are counted together."""

    kind: str
    error: str
    place: str | None
    level: int


class _Repeated:
    """The numbers of logged and of omitted failures of one cause, and the latest omitted one."""

    __slots__ = ("last", "later_jobs", "left_out", "logged")

    def __init__(self) -> None:
        self.logged = 0
        self.left_out = 0
        self.later_jobs = ""
        self.last: dict[str, Any] | None = None


class _NextStep(NamedTuple):
    """When a failed job runs again, and whether it is a dead letter."""

    run_at: datetime
    now: datetime
    is_dead_letter: bool


class FailureLog:
    """Logs the failed attempts of one worker."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._causes: dict[_Cause, _Repeated] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._since_s = 0.0  # start of the interval (monotonic clock)

    async def add(self, failures: Iterable[Failure]) -> None:
        """Log these failures, or count them if there were many with the same cause."""
        detailed = [failure for failure in failures if self._is_new(failure)]
        if not detailed:
            return
        steps = await self._next_steps([failure.attempt.row.job_id for failure in detailed])
        for failure in detailed:
            _log(failure, steps.get(failure.attempt.row.job_id))

    def add_unrecorded(self, failures: Iterable[Failure]) -> None:
        """Log the exceptions of attempts whose results the database hasn't accepted."""
        for failure in failures:
            if failure.ending.exception is not None and self._is_new(failure):
                _log(failure._replace(state=_UNRECORDED), None)

    def close(self) -> None:
        """Log what was counted since the last summary."""
        self._summarise()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _is_new(self, failure: Failure) -> bool:
        cause = _cause_of(failure)
        if cause not in self._causes and len(self._causes) >= CAUSES_MAX:
            self._summarise()
            self._causes.clear()
        repeated = self._causes.setdefault(cause, _Repeated())
        if self._timer is None:
            self._since_s = monotonic()
            self._timer = asyncio.get_running_loop().call_later(SUMMARY_INTERVAL_S, self._on_timer)
        if repeated.logged < DETAILED_MAX_FAILURES:
            repeated.logged += 1
            return True
        repeated.left_out += 1
        repeated.last = failure.fields()
        repeated.later_jobs = failure.later_jobs()
        return False

    def _on_timer(self) -> None:
        self._timer = None
        self._summarise()
        if self._causes:
            self._timer = asyncio.get_running_loop().call_later(SUMMARY_INTERVAL_S, self._on_timer)

    def _summarise(self) -> None:
        """Log a line for each cause with failures that weren't logged. Causes that have become rare
        are forgotten, so that their next failures are logged one by one again.
        """
        now_s = monotonic()
        for cause, repeated in list(self._causes.items()):
            if repeated.last is not None:
                _log_summary(cause, repeated, repeated.last, now_s - self._since_s)
            if repeated.left_out < DETAILED_MAX_FAILURES:
                del self._causes[cause]
            repeated.left_out = 0
            repeated.last = None
        self._since_s = now_s

    async def _next_steps(self, job_ids: list[int]) -> dict[int, _NextStep]:
        """Return what happens next to each job."""
        try:
            async with connection(self._pool) as conn:
                rows = await run.tuples(conn, "worker/next_steps", {"ids": job_ids})
        except AwaError as problem:  # the failure must be logged all the same
            log.debug("the next steps of failed jobs could not be read: %s", problem)
            return {}
        return {job_id: _NextStep(*step) for job_id, *step in rows}


def _log(failure: Failure, step: _NextStep | None) -> None:
    fields = failure.fields()
    problem = failure.ending.exception
    # A tuple, because logging ignores an exception whose truth value is false.
    raised = None if problem is None else (type(problem), problem, problem.__traceback__)
    command = None
    if failure.state == "failed":
        is_dead_letter = step is not None and step.is_dead_letter
        result = "and is now a dead letter" if is_dead_letter else "(permanently)"
        result += _why_no_retry(failure)
        if not (isinstance(problem, WaitFailed) and problem.is_final):
            command = Command.of("job", "retry", fields["job_id"])
    elif failure.state == _UNRECORDED:
        result = "with an error that wasn't stored"
    elif step is None:
        result = "and runs again later"
    else:
        wait_s = max((step.run_at - step.now).total_seconds(), 0.0)
        result = f"and runs again in {format_span(wait_s)}"
        fields["run_at"] = step.run_at.isoformat()
    advice = failure.later_jobs()
    stop = "" if (advice or fields["error"]).endswith((".", "!", "?")) else "."
    advice += f"{stop} To run it again: {command}" if command else ""
    advice = as_typed(advice)  # the log leaves named values as they are
    # The exception itself still has the secrets that were replaced in its stored form.
    stored = failure.error.get("traceback") or ""
    if MASKED in stored:
        raised = None
        advice = f"{advice}\n{stored.rstrip()}"
    log.log(
        failure.level,
        "job %(job_id)d (%(kind)s, queue %(queue)s) failed in attempt %(attempts)s "
        "%(result)s: %(error)s%(advice)s",
        {**fields, "attempts": attempts(failure.attempt.row), "result": result, "advice": advice},
        exc_info=raised if _has_traceback(failure) else None,
        extra=fields,
    )


def _why_no_retry(failure: Failure) -> str:
    """Explain why a job has failed permanently before its last attempt."""
    row = failure.attempt.row
    if row.attempt == attempt_limit(row) or failure.ending.outcome != "failed":
        return ""
    if terminal_error_in(failure.ending.exception) is not None:
        return ", because a TerminalError is never retried"
    is_killer = failure.error["kind"] == WORKER_KILLED  # which says why
    if "celery" in (row.metadata or ()) and not is_killer:
        return ", because the task didn't ask for a retry"
    return "" if is_killer else ", because a retry wouldn't help"


def _has_traceback(failure: Failure) -> bool:
    """Return whether there is a traceback that the logging module can format."""
    text = failure.error.get("traceback")
    return text is not None and not text.startswith(NO_TRACEBACK)


def _log_summary(cause: _Cause, repeated: _Repeated, last: dict[str, Any], span_s: float) -> None:
    count = repeated.left_out
    values = {
        "count": count,
        "attempts": plural("attempt", count),
        "permanently": " permanently" if cause.level == logging.ERROR else "",
        "span": format_span(span_s),
        "place": f" (at {cause.place})" if cause.place else "",
        "later_jobs": as_typed(repeated.later_jobs),
    }
    log.log(
        cause.level,
        "%(count)d more %(attempts)s of %(kind)s failed%(permanently)s in the last %(span)s, the "
        "latest of job %(job_id)d (queue %(queue)s): %(error)s%(place)s%(later_jobs)s",
        {**last, **values},
        extra={**last, "count": count},
    )


def _cause_of(failure: Failure) -> _Cause:
    return _Cause(
        failure.attempt.row.kind,
        failure.error["kind"],
        _place_of(failure.ending.exception),
        failure.level,
    )


def _place_of(problem: BaseException | None) -> str | None:
    """Return the file and line where an exception was raised."""
    if problem is None or isinstance(problem.__cause__, RemoteTraceback):
        return None
    last = problem.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    return None if last is None else f"{last.tb_frame.f_code.co_filename}:{last.tb_lineno}"
