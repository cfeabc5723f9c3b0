"""The kind `rerun`: run completed jobs again, as new jobs."""

from collections.abc import Mapping
from functools import partial
from typing import Annotated, Any, ClassVar, Final, Self

from pydantic import Field, PrivateAttr

from awa.batch.kinds.base import (
    Kind,
    Priority,
    QueueName,
    Read,
    Sentences,
    Spread,
    register,
    spread_field,
    spread_words,
)
from awa.batch.kinds.changes import DUE, Changes
from awa.batch.kinds.effects import RELOCATED, SPREAD, Effect, values
from awa.batch.kinds.sources import (
    COMPLETED,
    COMPLETED_OR_FAILED,
    UNDONE_COPIES,
    JobSource,
)
from awa.core.checks import check_kind
from awa.core.command import Command
from awa.core.db.run import Row
from awa.core.errors import invalid_field
from awa.core.pydantic_errors import checked_by
from awa.core.query.filter import JobFilter
from awa.core.query.searching.search_words import word
from awa.core.states import TERMINAL_STATES, JobState
from awa.core.units.formatting import exact_span, quantity
from awa.core.warning_codes import Code, Coded

EXAMINED_MAX_WORKFLOWS: Final = 10_000
NAMED_MAX_STEPS: Final = 20


_BY_RELEASE: Final = (
    "The term release: matches the last attempt of a workflow, and its step {step} may have run on "
    "another release. So this search can miss affected workflows, and include others. To select "
    "all that were open while a release ran, use created:<END ended:>START with its times instead. "
    "That can include workflows whose step was correct."
)


@register
class Rerun(Kind):
    """Completed jobs run again, as new jobs with the same arguments, tags and keys."""

    name = sql = "rerun"
    changes = Changes("id", "queue", "priority", "attempt", "created_at", "run_at", to=DUE)
    title = "Rerun"
    summary = "Run the completed jobs of a search again."
    help_rank = 3
    verb = ("Rerun", "Rerunning", "copied")
    icon = "rerun"
    effect = Effect.RERUNS
    after = values(
        state="'available'",
        attempt="0::smallint",
        errors="'[]'::jsonb",
        created_at="now()",
        run_at="now()",
        **RELOCATED,
        **SPREAD,
    )
    eligible = frozenset({JobState.COMPLETED})
    on_request: ClassVar[Mapping[JobState, str]] = {JobState.FAILED: "from_step"}
    source = COMPLETED
    undo_source = UNDONE_COPIES
    undo_summary = "An undo cancels the new jobs that haven't started."
    undo_sql = "undo_rerun"
    undo_verb = ("Cancel", "Cancelling", "cancelled")
    undo_target = "to undo a rerun"
    undo_acts_as = "cancel"
    has_noops = can_hold = undo_moves_jobs = False
    expects_conflicts = True
    undo_relatives: ClassVar[Sentences] = {
        "on_cancel": "The open copies have recorded {on_cancel} of awa.on_cancel for their own "
        "steps. Those of a cancelled copy are enqueued when the time for an undo has passed.",
    }

    from_step: Annotated[str, checked_by(partial(check_kind, field="from_step"))] | None = Field(
        default=None,
        title="Step from which workflows run again",
        description="The copies keep the earlier steps. Leave it empty to run all steps.",
    )
    queue: QueueName | None = Field(
        default=None,
        title="Queue of the new jobs",
        description="Leave it empty for each job's own queue.",
        examples=["backfill"],
    )
    priority: Priority | None = Field(default=None, title="Priority of the new jobs")
    spread_seconds: Spread | None = spread_field("Leave it empty to run all jobs at once.")

    _filter: JobFilter = PrivateAttr(default_factory=JobFilter)

    def for_filter(self, job_filter: JobFilter) -> Self:
        """Refuse an open state with `from_step`, for which no other command can be suggested."""
        state = job_filter.implied_state
        if self.from_step and state and state not in TERMINAL_STATES:
            raise invalid_field(
                "state",
                f"a rerun from a step copies workflows that are completed or failed, not {state}",
                hint="a workflow can be rerun only after it has ended; to find the open workflows "
                "that have reached the step, preview the rerun without this state",
            )
        spec = self.model_copy()
        spec._filter = job_filter
        return spec

    @property
    def states(self) -> frozenset[JobState]:
        named = {self._filter.state, *(self._filter.states or ())}
        takes_failed = self.from_step is not None and JobState.FAILED in named
        return self.eligible | {JobState.FAILED} if takes_failed else self.eligible

    @property
    def jobs(self) -> JobSource:
        return COMPLETED_OR_FAILED if JobState.FAILED in self.states else self.source

    @property
    def statement(self) -> str:
        return "kinds/rerun_from_step" if self.from_step else super().statement

    def params(self) -> dict[str, Any]:
        return {
            "from_step": self.from_step,
            "to_queue": self.queue,
            "to_priority": self.priority,
            "spread_s": self.spread_seconds,
        }

    def warnings(self) -> list[str]:
        if self.from_step is None:
            return ["The handlers run again, with all their effects."]
        if any(part.release for part in (self._filter, *self._filter.exclusions)):
            return [_BY_RELEASE.format(step=self.from_step)]
        return []

    def advice_for(self, ineligible: Mapping[str, int]) -> str | None:
        if self.from_step is None or JobState.FAILED not in ineligible:
            return None
        return (
            f"This leaves out {quantity(ineligible[JobState.FAILED], 'failed job')}. A retry would "
            "reuse the recorded results. To rerun failed workflows from the step, add state:failed "
            "to the search."
        )

    async def findings(self, read: Read) -> list[str]:
        (row,) = await read("kinds/earlier_reruns")
        words = {"originals": "Already rerun", "copies": "Copies that an earlier rerun made"}
        counts = [f"{words[name]}: {quantity(row[name])}." for name in words if row[name]]
        earlier = [" ".join([*counts, "Each of them gets another copy."])] if counts else []
        if self.from_step is None:
            return earlier
        return (
            _about_steps(await read("kinds/steps_at_cut", max_jobs=EXAMINED_MAX_WORKFLOWS))
            + earlier
        )

    def target(self) -> str:
        details = []
        if self.from_step:
            details.append(f"from the step {self.from_step}")
        if self.queue:
            details.append(f"in the queue {self.queue}")
        if self.priority:
            details.append(f"with priority {self.priority}")
        if self.spread_seconds and not details:
            return f"over a period of {exact_span(self.spread_seconds)}"
        return " ".join(details) + spread_words(self.spread_seconds)

    def result_target(self) -> str:
        return f"to run again {self.target()}".rstrip()


def _about_steps(steps: list[Row]) -> list[str]:
    """Name the steps that are kept, those that run again, and the signals that are used up."""
    if not steps:
        return []
    if not steps[0]["copies"]:
        return [f"The steps of these workflows are: {_names(steps)}."]
    kept, again, signals = (
        [step for step in steps if step["fate"] == fate] for fate in ("kept", "again", "signal")
    )
    by_name = {step["name"]: step for step in steps if step in again or step in signals}
    repeated = list(by_name.values())
    sentences = [
        f"Steps that are kept: {_names(_distinguished(kept, repeated)) or 'none'}.",
        f"Steps that run again, with all their effects: {_names(_distinguished(repeated, kept))}.",
    ]
    sentences += _about_concurrent(again, "It runs again, too.")
    sentences += _about_concurrent(kept, "It ended first, so it doesn't run again.")
    sentences += map(_about_signal, signals[:NAMED_MAX_STEPS])
    if steps[0]["examined"] == EXAMINED_MAX_WORKFLOWS:
        sentences.append(f"These are the steps of the first {EXAMINED_MAX_WORKFLOWS:,} workflows.")
    return sentences


def _distinguished(steps: list[Row], others: list[Row]) -> list[Row]:
    """Return the steps, named by their calls if `others` has different calls of the same step."""
    other_calls = {step["name"]: _calls(step) for step in others}
    return [
        step
        if other_calls.get(step["name"]) in (None, _calls(step))
        else step | {"name": _calls(step)}
        for step in steps
    ]


def _calls(step: Row) -> str:
    """Name only the first call, so that a loop doesn't push other steps out of the list."""
    if more := step["calls"] - 1:
        return f"{step['first_call']} and {quantity(more, 'more call')} of {step['name']}"
    return str(step["first_call"])


def _about_concurrent(steps: list[Row], fate: str) -> list[str]:
    """Warn about the steps whose fate depends on the order in which concurrent calls have ended."""
    beside = [step for step in steps if step["beside"]]
    sentences = [
        f"In {quantity(step['beside'], 'workflow')}, such as job {step['example']}, a call of "
        f"the step {step['name']} {'ran' if step['is_certain'] else 'may have run'} in parallel "
        f"with the call at which the rerun starts. {fate}"
        for step in beside[:NAMED_MAX_STEPS]
    ]
    if more := beside[NAMED_MAX_STEPS:]:
        sentences.append(f"The same applies to: {_names(more)}.")
    return sentences


def _about_signal(step: Row) -> str:
    """Say how to send a consumed signal again, without reaching a workflow that never had it."""
    name = step["name"].removeprefix("receive:")
    waiting = (
        f"{quantity(step['workflows'], 'new workflow')} will wait for the signal {name}, which the "
        "original has consumed."
    )
    if step["workflows"] < step["copies"] or step["examined"] == EXAMINED_MAX_WORKFLOWS:
        return (
            f"{waiting} Other copies may wait for it although their originals never got it. "
            "Preview the signal before you send it again: its preview identifies those copies."
        )
    command = Command.of("bulk", "signal", f"operation:ID {word('awaits', name)}", name)
    sentence = f"{waiting} To send it again, use the ID of this rerun, and add any payload:"
    return Coded(Code.FINDING, sentence, command=command, jobs=step["workflows"])


def _names(steps: list[Row]) -> str:
    """List steps, each with its number of workflows unless all copies have it."""
    names = [
        f"{step['name']} (in {step['workflows']:,})"
        if step["workflows"] < step["copies"]
        else step["name"]
        for step in steps[:NAMED_MAX_STEPS]
    ]
    more = len(steps) - len(names)
    return ", ".join(names) + (f" and {more:,} more" if more else "")
