"""The crashes that a job's errors record. The rescue writes them: see awa.judge_lost."""

import random
from collections.abc import Sequence
from datetime import datetime
from typing import Any, Final

from awa.apps.worker.attempts.crash_decision import (
    SUSPECT_FROM_CRASHES,
    Action,
    Crashes,
    Death,
    decide,
)
from awa.apps.worker.attempts.results import AttemptResult
from awa.core.engine.working.claim import ClaimedJob
from awa.core.engine.working.finish import AttemptError
from awa.core.units.formatting import quantity

# A little longer than in awa.crashes_of, which relies on workers to record each of its suspects.
REMEMBERED_S: Final = 86_400 + 60
RETURN_AFTER_S: Final = (1.0, 5.0)
WORKER_KILLED: Final = "WorkerKilled"
# The errors of attempts whose process of the pool died. Celery has a name of its own.
_PROCESS_DEATHS: Final = ("ProcessDied", "WorkerLostError", WORKER_KILLED)


def crashes_of(row: ClaimedJob) -> Crashes:
    """Return the recent crashes of a job's workers."""
    errors = [error for error in _errors(row) if _number(error.get("crashes")) > 0]
    try:
        if datetime.fromisoformat(errors[-1]["at"]).timestamp() < row.run_at_s - REMEMBERED_S:
            return Crashes()
    except LookupError, TypeError, ValueError:  # none, or written by another program
        return Crashes()
    number = round(errors[-1]["crashes"])
    longest_s = max(_number(error.get("duration_s")) for error in errors[-number:])
    was_seen = errors[-1].get("exit") not in (None, "was lost")
    as_bystander = sum(
        error.get("kind") == "ProcessDied" and "shared_with" in error
        for error in errors[-number:]
        if error["crashes"] <= SUSPECT_FROM_CRASHES
    )
    return Crashes(number, longest_s, was_seen, as_bystander)


def stop_culprit(row: ClaimedJob, exit_reason: str) -> AttemptResult | None:
    """Return the failure of a job whose own process has died once too often, or None."""
    unshared_errors = [error for error in _errors(row) if "shared_with" not in error]
    deaths = 1 + sum(error.get("kind") in _PROCESS_DEATHS for error in unshared_errors)
    is_last = deaths > 1 and row.attempt >= row.max_attempts
    if decide(Death(deaths, was_alone=True, is_last_chance=is_last)).action is not Action.FAIL:
        return None
    text = f"this job killed its process {deaths} times: the last one {exit_reason}"
    error = AttemptError(kind=WORKER_KILLED, error=text, exit=exit_reason, process_crashes=deaths)
    return AttemptResult("failed", error=error)


def crash_in_process(
    row: ClaimedJob, exit_reason: str, jobs: int, *, is_kind_broken: bool = False
) -> AttemptResult:
    """Return the end of an attempt whose kind's process has died while it ran this many jobs.

    It follows the rules that awa.judge_lost applies to a worker. But such a process crashes often
    and harms no other kind, so the crashes that a job shared in it before it was a suspect don't
    fail it.
    """
    earlier = crashes_of(row)
    crashes = earlier.number + 1
    death = Death(crashes - earlier.as_bystander, jobs == 1, row.max_attempts == 1, is_kind_broken)
    if decide(death).action is Action.FAIL:
        text = f"this job killed its worker: it ran alone when the process {exit_reason}"
        text += f" (crash {crashes} of this job)" if crashes > 1 else ""
        error = AttemptError(kind=WORKER_KILLED, error=text, exit=exit_reason, crashes=crashes)
        return AttemptResult("failed", error=error)
    text = f"the process for the jobs of this kind {exit_reason}"
    error = AttemptError(kind="ProcessDied", error=text, exit=exit_reason, crashes=crashes)
    if jobs > 1:
        error["error"] += f"; this job shared the crash with {quantity(jobs - 1, 'other job')}"
        error["shared_with"] = jobs - 1
    if row.max_attempts > 1:
        error["error"] += "; the attempt does not count"
        error["counts"] = False
    return AttemptResult("retried", delay_s=random.uniform(*RETURN_AFTER_S), error=error)


def _errors(row: ClaimedJob) -> list[dict[str, Any]]:
    stored: Sequence[object] = row.errors or ()  # any program can write them
    return [error for error in stored if isinstance(error, dict)]


def _number(value: object) -> float:
    return value if isinstance(value, int | float) else 0
