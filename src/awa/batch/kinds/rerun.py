"""The kind `rerun`: run completed jobs again, as new jobs."""

from typing import Any

from pydantic import Field

from awa.batch.kinds.base import (
    Kind,
    Priority,
    QueueName,
    Read,
    Spread,
    register,
    spread_field,
    spread_words,
)
from awa.batch.kinds.changes import DUE, Changes
from awa.batch.kinds.effects import RELOCATED, SPREAD, Effect, values
from awa.batch.kinds.sources import COMPLETED, UNDONE_COPIES
from awa.core.states import JobState
from awa.core.units.formatting import quantity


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

    queue: QueueName | None = Field(
        default=None,
        title="Queue of the new jobs",
        description="Leave it empty for each job's own queue.",
        examples=["backfill"],
    )
    priority: Priority | None = Field(default=None, title="Priority of the new jobs")
    spread_seconds: Spread | None = spread_field("Leave it empty to run all jobs at once.")

    def params(self) -> dict[str, Any]:
        return {
            "to_queue": self.queue,
            "to_priority": self.priority,
            "spread_s": self.spread_seconds,
        }

    def warnings(self) -> list[str]:
        return ["The handlers run again, with all their effects."]

    async def findings(self, read: Read) -> list[str]:
        (row,) = await read("kinds/earlier_reruns")
        words = {"originals": "Already rerun", "copies": "Copies that an earlier rerun made"}
        counts = [f"{words[name]}: {quantity(row[name])}." for name in words if row[name]]
        return [" ".join([*counts, "Each of them gets another copy."])] if counts else []

    def target(self) -> str:
        queue = f" in {self.queue}" if self.queue else ""
        priority = f" with priority {self.priority}" if self.priority else ""
        return f"as new jobs{queue}{priority}{spread_words(self.spread_seconds)}"
