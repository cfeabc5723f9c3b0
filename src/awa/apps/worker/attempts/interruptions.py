"""Record that a shutdown has stopped an attempt halfway, so that its job can be found and resumed.

A handler that outlasts the shutdown timeout is *interrupted*. One that stops by itself at a
checkpoint, or between the steps of a workflow, isn't. Both jobs start again in the same way, unless
the interrupted one must not start twice.
"""

from collections.abc import Container, Iterable
from datetime import UTC, datetime
from time import monotonic
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.support.workflow_parts import AWAITS_KEY
from awa.core.engine.working.finish import AttemptOutcome, Ending
from awa.core.job import (
    CHECKPOINT_KEY,
    INTERRUPTED_AT_KEY,
    INTERRUPTIONS_KEY,
    RESUMES_KEY,
    interruption_times_in,
    interruptions_in,
)
from awa.core.logs import Log
from awa.core.units.formatting import format_span

KEPT_MAX_TIMES: Final = 10

log = Log("awa.worker")


def cut_off(running: Iterable[Attempt], waiting: Container[Attempt]) -> list[Attempt]:
    """Note and return the attempts whose handlers the shutdown is about to stop.

    Those in `waiting` have a slot, but no process yet.
    """
    begun = [a for a in running if not (a.ended or a.why is not None or a in waiting)]
    for attempt in begun:
        attempt.ledger.cut_off_s[attempt] = monotonic()
    return begun


def must_not_restart(attempt: Attempt) -> bool:
    """Return whether the shutdown has cut off a job that has one attempt, and would start over."""
    if attempt.row.max_attempts > 1 or attempt not in attempt.ledger.cut_off_s:
        return False
    task = attempt.tasks.get(attempt.row.kind)
    is_workflow = task is not None and task.is_workflow
    return not (is_workflow or _is_of_celery(attempt) or _continues(attempt))


def shutdown_notes(attempt: Attempt, outcome: AttemptOutcome) -> dict[str, Any]:
    """Return the metadata to store with an attempt that ends during a shutdown."""
    notes = _counted(attempt) if _is_interrupted(attempt, outcome) else {}
    if _starts_again(attempt, outcome):
        notes[RESUMES_KEY] = {"goes_first": _goes_first(attempt), "continues": _continues(attempt)}
    return notes


def returned(attempt: Attempt) -> Ending:
    """Return the end of an attempt that is handed back while the event loop is blocked."""
    row = attempt.row
    notes = shutdown_notes(attempt, "returned") or None
    return Ending(row.lane_id, row.claim_no, row.lane_seq, "returned", metadata=notes)


def log_interruption(attempt: Attempt, outcome: AttemptOutcome) -> None:
    """Name a job that ends during a shutdown, if it is interrupted or goes last."""
    row = attempt.row
    if _is_interrupted(attempt, outcome):
        log.warning(
            "job %d (%s) was interrupted by the shutdown and %s; it had run for %s",
            row.job_id,
            row.kind,
            "will start again" if outcome == "returned" else "has failed",
            format_span(_ran_s(attempt)),
        )
    if _starts_again(attempt, outcome) and not _goes_first(attempt):
        log.warning(
            "job %d (%s) goes behind the waiting jobs, because a shutdown has stopped it again "
            "without a new checkpoint; if it hangs, give its task a `timeout` (in Celery, a "
            "`time_limit`)",
            row.job_id,
            row.kind,
        )


def _starts_again(attempt: Attempt, outcome: AttemptOutcome) -> bool:
    """Return whether the shutdown has stopped the job halfway, and it will run again."""
    if outcome == "returned":
        return attempt in attempt.ledger.cut_off_s or bool(attempt.latest_keys)
    return outcome == "snoozed" and attempt.saw_stop


def _goes_first(attempt: Attempt) -> bool:
    """Return False for a job that may hang, so that a restart frees its queue."""
    if attempt.has_new_checkpoint():
        return True
    if attempt.was_stopped_by_shutdown:
        return False
    # A job with a checkpoint may have made progress in the attempts since its last interruption.
    return _continues(attempt) or interruptions_in(attempt.row.metadata) == 0


def _continues(attempt: Attempt) -> bool:
    """Return whether the job goes on where it has stopped. A Celery task always starts over."""
    metadata = attempt.metadata()
    return (CHECKPOINT_KEY in metadata or AWAITS_KEY in metadata) and not _is_of_celery(attempt)


def _is_of_celery(attempt: Attempt) -> bool:
    match attempt.row.metadata:
        case {"celery": {"_call": _}}:
            return True
        case _:
            return False


def _is_interrupted(attempt: Attempt, outcome: AttemptOutcome) -> bool:
    # A job with one attempt and a Celery task without acks_late fail instead of starting again.
    return attempt in attempt.ledger.cut_off_s and outcome in {"returned", "failed"}


def _ran_s(attempt: Attempt) -> float:
    return attempt.ledger.cut_off_s[attempt] - attempt.claimed_s


def _counted(attempt: Attempt) -> dict[str, Any]:
    metadata = attempt.row.metadata or {}
    at = datetime.fromtimestamp(attempt.row.claimed_at_s + _ran_s(attempt), UTC)
    return {
        INTERRUPTIONS_KEY: interruptions_in(metadata) + 1,
        INTERRUPTED_AT_KEY: [*interruption_times_in(metadata), at.isoformat()][-KEPT_MAX_TIMES:],
    }
