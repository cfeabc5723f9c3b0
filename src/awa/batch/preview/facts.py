"""The facts of a preview in words: before and after, the breakdown, and the sample's changes."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from awa.batch.preview.counting import times
from awa.batch.rows import Move, Times
from awa.core.units.formatting import quantity

MOVES_MAX_COUNT: Final = 5
_LABELS: Final = {"run_at": "due", "max_attempts": "attempts", "concurrency_limit": "limit"}


@dataclass(frozen=True, slots=True)
class Fact:
    """A row of the comparison. `after` is None if nothing changes."""

    label: str
    now: str
    after: str | None = None
    is_warning: bool = False
    is_route: bool = False
    """True if the row names the jobs' queues, which the following rows compare."""


def compared(preview: Mapping[str, Any]) -> list[Fact]:
    """Return the differences between the jobs' queues, and the jobs' times."""
    spread_s = preview.get("spec", {}).get("spread_seconds")
    return [*_of_moves(preview["moves"]), *_of_times(preview["times"], spread_s)]


def _of_moves(moves: Sequence[Move]) -> Iterator[Fact]:
    for move in moves[:MOVES_MAX_COUNT]:
        where = f" in {', '.join(move['databases'])}" if "databases" in move else ""
        share = f" ({quantity(move['jobs'])}{where})" if len(moves) > 1 else ""
        yield Fact("queue", move["from_queue"] + share, move["to_queue"], is_route=True)
        for row in move["differences"]:
            yield Fact(row["label"], row["before"], row["after"], row["is_lifted"])
    if more := moves[MOVES_MAX_COUNT:]:
        jobs = quantity(sum(move["jobs"] for move in more))
        yield Fact("queue", f"{len(more):,} more ({jobs})", is_route=True)


def _of_times(periods: Times, spread_s: float | None) -> Iterator[Fact]:
    due = [period for period in periods["before"] if period["when"] != times.ENDED]
    if ended := [period for period in periods["before"] if period not in due]:
        yield Fact("ended", times.in_words(ended))
    if not periods["after"] and {period["when"] for period in due} <= {"now"}:
        return  # the summary says it
    if due != periods["after"]:
        after = times.in_words(periods["after"], spread_s)
        yield Fact("due", times.in_words(due) or "none", after or "none")
    elif {period["when"] for period in due} != {"now"}:
        yield Fact("due", times.in_words(due))


def breakdown(preview: Mapping[str, Any]) -> dict[str, dict[str, int]]:
    """Return the dimensions of the breakdown that the search and the comparison don't imply."""
    job_filter = preview["filter"]
    implied = {
        "queue": {job_filter.get("queue"), *(move["from_queue"] for move in preview["moves"])},
        "kind": {job_filter.get("kind")},
        "state": {job_filter.get("state"), "available"},
        "priority": preview["breakdown"]["priority"],  # the sample shows the only one
    }
    return {
        dimension: counts
        for dimension, counts in preview["breakdown"].items()
        if len(counts) > 1 or set(counts).difference(implied[dimension])
    }


def sample(preview: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the sample. `changed` has each job's old and new values in words, by label."""
    return [job | {"changed": dict(_changed(job))} for job in preview["sample"]]


def _changed(job: Mapping[str, Any]) -> Iterator[tuple[str, tuple[str, str]]]:
    for name, value in job["after"].items():
        yield _LABELS.get(name, name), (_words(job[name]), _words(value))


def _words(value: object) -> str:
    if isinstance(value, datetime):
        return times.due_in_words(value)
    return (", ".join(value) if isinstance(value, list) else str(value or "")) or "none"
