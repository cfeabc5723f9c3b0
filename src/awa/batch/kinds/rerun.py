"""The kind `rerun`: run completed jobs again, as new jobs."""

from functools import partial
from typing import Annotated, Any, ClassVar, Final

from pydantic import Field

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
from awa.batch.kinds.sources import COMPLETED, UNDONE_COPIES
from awa.core.checks import check_kind
from awa.core.db.run import Row
from awa.core.pydantic_errors import checked_by
from awa.core.query.searching.search_words import word
from awa.core.states import JobState
from awa.core.units.formatting import quantity

EXAMINED_MAX_WORKFLOWS: Final = 10_000
NAMED_MAX_STEPS: Final = 20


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
    source = COMPLETED
    undo_source = UNDONE_COPIES
    undo_summary = "Cancels the new jobs that haven't started."
    undo_sql = "undo_rerun"
    undo_verb = ("Cancel", "Cancelling", "cancelled")
    undo_target = "of a rerun"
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
        return [] if self.from_step else ["The handlers run again, with all their effects."]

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
        queue = f" in {self.queue}" if self.queue else ""
        priority = f" with priority {self.priority}" if self.priority else ""
        step = f" from the step {self.from_step}" if self.from_step else ""
        return f"as new jobs{step}{queue}{priority}{spread_words(self.spread_seconds)}"


def _about_steps(steps: list[Row]) -> list[str]:
    """Name the steps that are kept, those that run again, and the signals that are used up."""
    if not steps:
        return []
    if not steps[0]["copies"]:
        return [f"The steps of these workflows are: {_names(steps)}."]
    kept, again, signals = (
        [step for step in steps if step["fate"] == fate] for fate in ("kept", "again", "signal")
    )
    repeated = {step["name"]: step for step in steps if step in again or step in signals}
    sentences = [
        f"Steps that are kept: {_names(kept) or 'none'}.",
        f"Steps that run again, with all their effects: {_names(list(repeated.values()))}.",
    ]
    sentences += [
        f"In {quantity(step['beside'], 'workflow')}, such as job {step['example']}, the step "
        f"{step['name']} ran beside that step and hadn't ended before it. So it runs again, too."
        for step in again
        if step["beside"]
    ][:NAMED_MAX_STEPS]
    for step in signals[:NAMED_MAX_STEPS]:
        name = step["name"].removeprefix("receive:")
        sentences.append(
            f"{quantity(step['workflows'], 'new workflow')} will wait for the signal {name}, which "
            f"the original has consumed. To send it again, use awa bulk signal with "
            f"{word('awaits', name)}."
        )
    if steps[0]["examined"] == EXAMINED_MAX_WORKFLOWS:
        sentences.append(f"These are the steps of the first {EXAMINED_MAX_WORKFLOWS:,} workflows.")
    return sentences


def _names(steps: list[Row]) -> str:
    """List steps, each with its number of workflows unless all copies have it."""
    names = [
        step["name"] + f" (in {step['workflows']:,})" * (step["workflows"] < step["copies"])
        for step in steps[:NAMED_MAX_STEPS]
    ]
    more = len(steps) - len(names)
    return ", ".join(names) + (f" and {more:,} more" if more else "")
