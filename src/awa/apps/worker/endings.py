"""Ended attempts on their way to the database."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from awa.apps.worker.attempt import Attempt, AttemptResult
from awa.apps.worker.execution import is_final
from awa.apps.worker.failures import Failure
from awa.core.engine.finish import Ending

UNSTORABLE: Final = "Unstorable"


@dataclass(slots=True)
class Ended:
    """An attempt, how it ended, and for how long its handler ran."""

    attempt: Attempt
    ending: AttemptResult
    busy_s: float


def queue_and_final_outcome(ended: Ended) -> tuple[str, str]:
    """Return the labels of its metric. A retry without attempts left is a failure."""
    is_failed = is_final(ended.attempt, ended.ending)
    return ended.attempt.row.queue, "failed" if is_failed else ended.ending.outcome


def failures_of(
    endings: Iterable[Ended], lost: Container[int], states: Mapping[int, str]
) -> Iterator[Failure]:
    """Yield the failed attempts. The job's state is unknown if an earlier call recorded the failure
    but its response was lost.
    """
    for ended in endings:
        attempt, ending = ended.attempt, ended.ending
        seq = attempt.row.lane_seq
        if seq in lost or (ending.error is None and ending.outcome != "waiting"):
            continue
        expected = "failed" if is_final(attempt, ending) else "retryable"
        state = states.get(seq, expected)
        if state in {"retryable", "failed"}:
            yield Failure(attempt, ending, state)


def as_ascii(error: dict[str, Any]) -> dict[str, Any]:
    """Return an error with all other characters escaped."""
    return {
        name: value.encode("ascii", "backslashreplace").decode() if type(value) is str else value
        for name, value in error.items()
    }


def without_followers(attempt: Attempt, ending: AttemptResult, problem: Exception) -> AttemptResult:
    """Return a retry instead of the completion, because the follow-ups can't be stored."""
    attempt.followers = attempt.if_failed = None
    if ending.outcome not in {"completed", "waiting"}:
        return ending
    sentence = f"the follow-ups could not be stored: {problem}"
    return AttemptResult("retried", error={"error": sentence, "kind": UNSTORABLE})


def split_into_calls(batch: list[Ended]) -> list[list[Ended]]:
    """Split a batch into one call per runtime id. Plain completions get their own, faster call."""
    ledger = batch[0].attempt.ledger
    plain = [ended for ended in batch if ended.attempt.ledger is ledger and is_plain(ended)]
    if len(plain) == len(batch):
        return [batch]
    sets: dict[tuple[int, bool], list[Ended]] = {}
    for ended in batch:
        sets.setdefault((id(ended.attempt.ledger), is_plain(ended)), []).append(ended)
    return list(sets.values())


def is_plain(ended: Ended) -> bool:
    """Return whether it is a completion without metadata and follow-ups."""
    attempt = ended.attempt
    return (
        ended.ending.outcome == "completed"
        and attempt.changes is None
        and attempt.followers is None
    )


def ending_of(ended: Ended) -> Ending:
    """Return the values for awa.finish."""
    attempt, ending = ended.attempt, ended.ending
    row = attempt.row
    return Ending(
        row.lane_id,
        row.claim_no,
        row.lane_seq,
        ending.outcome,
        ending.delay_s,
        ending.error,
        attempt.carried(ending.outcome),
        ending.callback_id,
    )
