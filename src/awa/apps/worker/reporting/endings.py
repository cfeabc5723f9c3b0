"""Ended attempts on their way to the database."""

from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Final, cast

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.follow_ups import with_loss
from awa.apps.worker.attempts.interruptions import shutdown_notes
from awa.apps.worker.attempts.results import RETURNED, AttemptResult
from awa.apps.worker.attempts.secrets import without_secrets
from awa.apps.worker.reporting.failures import Failure
from awa.apps.worker.running.execution import is_final, outcome_after
from awa.apps.worker.running.thread_calls import attempts_with_calls
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.working.finish import AttemptError, AttemptOutcome, Ending, RecordedSteps

UNSTORABLE: Final = "Unstorable"
# Makes a concurrency key wait for a handler that a shutdown has given up. Not stored.
_STILL_RUNS: Final[AttemptError] = {"error": "the handler is still running", "kind": "Shutdown"}
_INTERRUPTING_ERRORS: Final = frozenset({"DeadlineExceeded", "Cancelled", "Shutdown"})


def queue_and_final_outcome(attempt: Attempt) -> tuple[str, AttemptOutcome]:
    """Return the labels of its metric. A retry without attempts left is a failure."""
    is_failed = is_final(attempt, attempt.ending)
    return attempt.row.queue, "failed" if is_failed else attempt.ending.outcome


def failures_of(
    endings: Iterable[Attempt], lost: Container[int], states: Mapping[int, str]
) -> Iterator[Failure]:
    """Yield the failed attempts. A job without a state gets the one that its worker expects."""
    for attempt in endings:
        seq = attempt.row.lane_seq
        ending = attempt.ending
        if seq in lost or (ending.error is None and ending.outcome != "waiting"):
            continue
        expected = "failed" if is_final(attempt, ending) else "retryable"
        state = states.get(seq, expected)
        if state in {"retryable", "failed"}:
            yield Failure(attempt, ending, state)


def as_ascii(error: AttemptError) -> AttemptError:
    """Return an error with all other characters escaped."""
    escaped = {
        name: value.encode("ascii", "backslashreplace").decode() if type(value) is str else value
        for name, value in error.items()
    }
    return cast("AttemptError", escaped)


def without_followers(attempt: Attempt, ending: AttemptResult, problem: Exception) -> AttemptResult:
    """Return a failure instead of the completion, because the follow-ups can't be stored."""
    had_on_failed = attempt.if_failed is not None
    attempt.set_followers(None)
    if ending.outcome not in {"completed", "waiting"}:
        if had_on_failed:
            return without_secrets(attempt, ending._replace(error=with_loss(ending.error, problem)))
        return ending
    sentence = f"the follow-ups could not be stored: {problem}"
    return AttemptResult(outcome_after(problem), error={"error": sentence, "kind": UNSTORABLE})


def split_into_calls(batch: list[Attempt]) -> list[list[Attempt]]:
    """Split a batch into one call per runtime id. Plain completions get their own, faster call."""
    ledger = batch[0].ledger
    plain = [attempt for attempt in batch if attempt.ledger is ledger and is_plain(attempt)]
    if len(plain) == len(batch):
        return [batch]
    sets: dict[tuple[int, bool], list[Attempt]] = {}
    for attempt in batch:
        sets.setdefault((id(attempt.ledger), is_plain(attempt)), []).append(attempt)
    return list(sets.values())


def is_plain(attempt: Attempt) -> bool:
    """Return whether it is a completion without metadata, follow-ups and steps."""
    return (
        attempt.ending.outcome == "completed"
        and attempt.changes is None
        and attempt.followers is None
        and not attempt.latest_keys
    )


def ending_of(attempt: Attempt) -> Ending:
    """Return the values for awa.finish."""
    row = attempt.row
    ending = attempt.ending
    error = ending.error
    # Only the database knows whether the job has a concurrency key.
    if (error or ending is RETURNED) and (attempt.executor or attempt in attempts_with_calls()):
        error = (error or _STILL_RUNS) | {"keeps_key": True}
    if error is not None and attempt.awaits_thread:
        error = error | {"awaits_thread": True}
    metadata = attempt.carried(ending.outcome)
    if attempt.ledger.stopping and (notes := shutdown_notes(attempt, ending.outcome)):
        metadata = (metadata or {}) | notes
    return Ending(
        row.lane_id,
        row.claim_no,
        row.lane_seq,
        ending.outcome,
        ending.delay_s,
        error,
        metadata,
        ending.callback_id,
        RecordedSteps(row.job_id, list(attempt.latest_keys)) if attempt.latest_keys else None,
    )


def may_keep_key(ending: Ending) -> bool:
    """Return whether the database lets the handler keep its permit, as in awa.may_still_run."""
    error = ending.error
    return error is not None and (
        error["kind"] in _INTERRUPTING_ERRORS or "still_running" in error or "keeps_key" in error
    )


async def recorded_states(conn: Connection, attempts: list[Attempt]) -> dict[int, str]:
    """Return the job states by position, for the attempts that an unanswered call has ended."""
    params = {
        "runtime": attempts[0].ledger.runtime_id,
        "ids": [attempt.row.job_id for attempt in attempts],
        "seqs": [attempt.row.lane_seq for attempt in attempts],
        "claimed_at_s": [attempt.row.claimed_at_s for attempt in attempts],
        "outcomes": [attempt.ending.outcome for attempt in attempts],
    }
    states: dict[int, str] = dict(await run.tuples(conn, "worker/recorded_ends", params))
    for attempt in attempts:
        # A retry that doesn't count as an attempt is recorded as a snooze; see awa.final_outcome.
        error = attempt.ending.error
        is_uncounted = error is not None and error.get("counts") is False
        if is_uncounted and attempt.ending.outcome == "retried" and attempt.row.lane_seq in states:
            states[attempt.row.lane_seq] = "retryable"
    return states
