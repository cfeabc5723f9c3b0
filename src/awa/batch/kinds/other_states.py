"""Name the command for the jobs of a search, if an operation can change none of them."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from awa.core.command import Command
from awa.core.errors import ValidationError
from awa.core.query.filter import JobFilter
from awa.core.query.searching.search_text import write


class _Command(NamedTuple):
    """A command that takes a search."""

    name: str
    options: str = ""

    def with_search(self, job_filter: JobFilter, states: set[str]) -> Command:
        """Return the command for only these states. It may accept further ones."""
        others = job_filter.model_copy(update={"state": None, "states": None})
        search = f"state:{','.join(sorted(states))} {write(others)}".rstrip()
        return Command.of(*self.name.split(), search, *self.options.split())

    def without_search(self) -> str:
        return f"{self.name} {self.options}".rstrip()


SEARCH_MAX_CHARS: Final = 400
_WORDS: Final = {"dead_letter": "in dead letters", "waiting_external": "waiting for a callback"}
# By state: what somebody who wants to stop such jobs would do, and somebody who wants them to run.
_TO_STOP: Final = {
    **dict.fromkeys(
        ("available", "scheduled", "retryable", "waiting_external"),
        _Command("bulk cancel"),
    ),
    **dict.fromkeys(("failed", "cancelled"), _Command("bulk discard")),
    "running": _Command("bulk cancel", "--running"),
    "dead_letter": _Command("bulk discard", "--dead-letters only"),
}
_TO_RUN: Final = {
    **dict.fromkeys(("failed", "retryable"), _Command("bulk retry")),
    "scheduled": _Command("bulk reschedule", "--run-at now"),
    "completed": _Command("bulk rerun"),
    "dead_letter": _Command("bulk retry", "--dead-letters only"),
}
# The other kinds, such as a move or a signal, don't show that the operator wants either.
_BY_KIND: Final = {
    **dict.fromkeys(("discard", "purge_dlq"), _TO_STOP),
    # Discarding cancelled jobs would make the undo of their cancellation impossible.
    "cancel": {state: command for state, command in _TO_STOP.items() if state != "cancelled"},
    **dict.fromkeys(("retry", "retry_from_dlq"), _TO_RUN),
    # A retry can't replace a rerun, because a workflow would keep the results of its steps.
    "rerun": {"scheduled": _TO_RUN["scheduled"]},
}
_TO_LIST: Final = _Command("job list")


def in_words(jobs: Mapping[str, int]) -> str:
    """Return numbers by state: "3 failed, 2 in dead letters"."""
    return ", ".join(
        f"{count:,} {_WORDS.get(state, state)}" for state, count in sorted(jobs.items())
    )


def warning(op_kind: str, shown_filter: Mapping[str, Any], jobs: Mapping[str, int]) -> str:
    """Return the sentence for a search that finds these jobs, and none that the kind can change."""
    try:
        job_filter = JobFilter.parse(shown_filter)
    except ValidationError:  # masking its secrets has made it invalid
        job_filter = None
    return (
        f"The search matches only jobs in other states: {in_words(jobs)}. "
        f"For these jobs{_advice(op_kind, job_filter, jobs)}"
    )


def hint(op_kind: str, job_filter: JobFilter, state: str) -> str:
    """Return the hint for a search whose state the kind can't change.

    An operation may store its error, so the hint doesn't repeat values of arguments.
    """
    shown_filter = None if job_filter.reads_args else job_filter
    return f"for {state} jobs{_advice(op_kind, shown_filter, [state])}"


def _advice(op_kind: str, job_filter: JobFilter | None, states: Iterable[str]) -> str:
    """Return the end of a sentence, with a command for each group of states.

    A search that isn't repeated gets no placeholder, because any word is a valid search.
    """
    groups = _states_by_command(op_kind, states)
    if job_filter is None or len(write(job_filter)) > SEARCH_MAX_CHARS:
        names = (command.without_search() for command in groups)
        return f", use the same search with the command {', or '.join(names)}"
    commands = (command.with_search(job_filter, group) for command, group in groups.items())
    return f": {', or '.join(map(str, commands))}"


def _states_by_command(op_kind: str, states: Iterable[str]) -> dict[_Command, set[str]]:
    """Return the commands that change jobs in these states, or else the one that lists them."""
    groups: dict[_Command, set[str]] = {}
    for state in sorted(states):
        command = _BY_KIND.get(op_kind, {}).get(state, _TO_LIST)
        groups.setdefault(command, set()).add("failed" if state == "dead_letter" else state)
    return {command: group for command, group in groups.items() if command != _TO_LIST} or groups
