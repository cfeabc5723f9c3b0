"""Name the command for the jobs of a search, if an operation can change none of them."""

import shlex
from collections.abc import Mapping
from typing import Final

from awa.batch.rows import Preview
from awa.batch.selecting.plan import ParsedOperation
from awa.core.query.searching.search_text import write

LEAD: Final = "The search matches only jobs in other states: "
SEARCH_MAX_CHARS: Final = 200
_WORDS: Final = {"dead_letter": "in dead letters", "waiting_external": "waiting for a callback"}
_STOPPING_KINDS: Final = frozenset({"cancel", "discard", "purge_dlq"})
# By state: what somebody who wants to stop such jobs would do, and somebody who wants them to run.
_TO_STOP: Final = {
    **dict.fromkeys(("available", "scheduled", "retryable", "waiting_external"), "cancel"),
    **dict.fromkeys(("failed", "cancelled"), "discard"),
    "running": "cancel --running",
    "dead_letter": "discard --dead-letters only",
}
_TO_RUN: Final = {
    **dict.fromkeys(("failed", "cancelled", "retryable"), "retry"),
    "scheduled": "reschedule --run-at now",
    "completed": "rerun",
    "dead_letter": "retry --dead-letters only",
}


def in_words(jobs: Mapping[str, int]) -> str:
    """Return numbers by state: "3 failed, 2 in dead letters"."""
    return ", ".join(f"{count:,} {_WORDS.get(why, why)}" for why, count in sorted(jobs.items()))


def warnings(operation: ParsedOperation, seen: Preview) -> list[str]:
    """Return a warning if the search finds jobs, but none that the operation can change."""
    if seen["total_matched"] or not (jobs := seen["ineligible"]):
        return []
    text = write(operation.filter)
    search = shlex.quote(text) if 0 < len(text) <= SEARCH_MAX_CHARS else "SEARCH"
    changes = _TO_STOP if operation.spec.name in _STOPPING_KINDS else _TO_RUN
    commands = []
    for change in dict.fromkeys(changes[state] for state in sorted(jobs) if state in changes):
        name, _, options = change.partition(" ")
        commands.append(f"awa bulk {name} {search} {options}".rstrip())
    advice = (
        f"For these jobs: {', or '.join(commands)}"
        if commands
        else f"To list them: awa job list {search}"
    )
    return [f"{LEAD}{in_words(jobs)}. {advice}"]
