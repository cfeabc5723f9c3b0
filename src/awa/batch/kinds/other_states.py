"""Name the command for the jobs of a search, if an operation can change none of them."""

import shlex
from collections.abc import Iterable, Mapping
from typing import Final

from awa.core.query.filter import JobFilter
from awa.core.query.searching.search_text import write

LEAD: Final = "The search matches only jobs in other states: "
SEARCH_MAX_CHARS: Final = 200
_WORDS: Final = {"dead_letter": "in dead letters", "waiting_external": "waiting for a callback"}
_STOPPING_KINDS: Final = frozenset({"cancel", "discard", "purge_dlq"})
# By state: what somebody who wants to stop such jobs would do, and somebody who wants them to run.
_TO_STOP: Final = {
    **dict.fromkeys(("available", "scheduled", "retryable", "waiting_external"), "cancel {}"),
    **dict.fromkeys(("failed", "cancelled"), "discard {}"),
    "running": "cancel {} --running",
    "dead_letter": "discard {} --dead-letters only",
}
_TO_RUN: Final = {
    **dict.fromkeys(("failed", "cancelled", "retryable"), "retry {}"),
    "scheduled": "reschedule {} --run-at now",
    "completed": "rerun {}",
    "dead_letter": "retry {} --dead-letters only",
}


def in_words(jobs: Mapping[str, int]) -> str:
    """Return numbers by state: "3 failed, 2 in dead letters"."""
    return ", ".join(f"{count:,} {_WORDS.get(why, why)}" for why, count in sorted(jobs.items()))


def warning(op_kind: str, given: JobFilter, jobs: Mapping[str, int]) -> str:
    """Return the warning for a search that finds these jobs, and none that the kind can change."""
    text = write(given)
    search = shlex.quote(text) if 0 < len(text) <= SEARCH_MAX_CHARS else "SEARCH"
    return f"{LEAD}{in_words(jobs)}. For these jobs: {commands(op_kind, jobs, search)}"


def commands(op_kind: str, states: Iterable[str], search: str) -> str:
    """Return the commands that change jobs in these states, or else the one that lists them."""
    changes = _TO_STOP if op_kind in _STOPPING_KINDS else _TO_RUN
    fitting = dict.fromkeys(changes[state] for state in sorted(states) if state in changes)
    written = (f"awa bulk {change.format(search)}" for change in fitting)
    return ", or ".join(written) or f"awa job list {search}"
