"""The kinds for ended jobs and dead letters, except `retry`."""

from typing import Annotated, Any, ClassVar, Self

from pydantic import Field, model_validator

from awa.batch.kinds.base import (
    Kind,
    Priority,
    QueueName,
    Read,
    Sentences,
    Spread,
    check_due_times,
    past_warnings,
    register,
    spread_field,
    spread_words,
)
from awa.batch.kinds.changes import DEAD_LETTER, DUE, GONE, Changes
from awa.batch.kinds.effects import RELOCATED, SPREAD, Effect, values
from awa.batch.kinds.retry import Retry, retry_warnings, route_words
from awa.batch.kinds.sources import DEAD_LETTERS, FAILED, FAILED_OR_CANCELLED
from awa.core.checks import check_dlq_reason
from awa.core.pydantic_errors import checked_by
from awa.core.query.filter import Moment
from awa.core.states import JobState
from awa.core.units.formatting import with_zone


class EndedKind(Kind):
    """Base class of the kinds for failed jobs and dead letters."""

    eligible = frozenset({JobState.FAILED})
    has_noops = can_hold = False


@register
class MoveToDlq(EndedKind):
    """Failed jobs become dead letters, which are kept for review."""

    name = sql = "move_to_dlq"
    changes = Changes(to=[DEAD_LETTER])
    title = "Move to the dead letters"
    summary = "Keep the failed jobs of a search as dead letters."
    timeline_phrase = "make dead letters of {}"
    verb = ("Move", "Moving", "moved")
    icon = "inbox"
    effect = Effect.EDITS
    source = FAILED
    leads_to_runs = undo_moves_jobs = False

    reason: Annotated[str, checked_by(check_dlq_reason)] | None = Field(
        default=None,
        title="Reason",
        description="Stored with each dead letter. The default is “manual”.",
        examples=["needs review"],
    )

    def params(self) -> dict[str, Any]:
        return {"dlq_reason": self.reason or "manual"}

    def target(self) -> str:
        return "to the dead letters"


@register
class RetryFromDlq(EndedKind):
    """Dead letters run again, with their attempt count reset."""

    name = sql = "retry_from_dlq"
    changes = Changes("queue", "priority", "attempt", "max_attempts", "run_at", to=DUE)
    title = "Retry dead letters"
    summary = "Retry the dead letters of a search."
    timeline_phrase = "retry the dead letters among {}"
    verb = ("Retry", "Retrying", "retried")
    icon = "retry"
    effect = Effect.RERUNS
    after = values(
        state="'available'",
        attempt="0::smallint",
        run_at="greatest(%(to_run_at)s::timestamptz, now())",
        **RELOCATED,
        **SPREAD,
    )
    source = DEAD_LETTERS
    expects_conflicts = True
    descendants = "revived"
    relatives = Retry.relatives

    queue: QueueName | None = Field(
        default=None,
        title="New queue",
        description="Leave it empty to keep each job's queue.",
        examples=["quarantine"],
    )
    priority: Priority | None = Field(default=None, title="New priority")
    run_at: Moment | None = Field(
        default=None,
        title="Earliest time",
        description="With a UTC offset, such as 2026-06-01T09:00:00Z. Leave it empty for now.",
    )
    spread_seconds: Spread | None = spread_field("Leave it empty to retry all jobs at once.")

    @model_validator(mode="after")
    def _valid_times(self) -> Self:
        check_due_times(self.run_at, self.spread_seconds)
        return self

    def params(self) -> dict[str, Any]:
        return {
            "to_queue": self.queue,
            "to_priority": self.priority,
            "to_run_at": self.run_at,
            "spread_s": self.spread_seconds,
        }

    def warnings(self) -> list[str]:
        return past_warnings(self.run_at, self.spread_seconds)

    async def findings(self, read: Read) -> list[str]:
        return await retry_warnings(read)

    def target(self) -> str:
        route = " ".join(["from the dead letters", *route_words(self.queue, self.priority)])
        when = f" at {with_zone(self.run_at)}" if self.run_at else ""
        return f"{route}{when}{spread_words(self.spread_seconds)}"


@register
class Discard(EndedKind):
    """Failed and cancelled jobs are deleted, except dead letters. Copies of their arguments can
    stay in storage, so to remove a person's data, use erase.
    """

    name = "discard"
    changes = Changes(to=[GONE])
    title = "Discard"
    summary = "Delete the failed and cancelled jobs of a search."
    command_details = (
        "Failed and cancelled jobs are deleted. Copies of their arguments can stay in storage, so "
        "to remove a person's data, use erase."
    )
    verb = ("Delete", "Deleting", "deleted")
    icon = "close"
    effect = Effect.DELETES
    after = values(state="'gone'")
    sql = "delete"
    eligible = frozenset({JobState.FAILED, JobState.CANCELLED})
    source = FAILED_OR_CANCELLED
    undoable = leads_to_runs = False
    for_dead_letters: ClassVar[str | None] = "purge_dlq"
    descendants = "cancelled"
    relatives: ClassVar[Sentences] = {
        "open": "Unless they are running, {open} of the selected workflows will be cancelled "
        "permanently, with their own descendants.",
    }

    def params(self) -> dict[str, Any]:
        return {"eligible": sorted(self.eligible), "letters": self.source.letters}

    def target(self) -> str:
        return "permanently"


@register
class PurgeDlq(Discard):
    """Dead letters are deleted. Copies of their arguments can stay in storage."""

    name = "purge_dlq"
    title = "Purge dead letters"
    timeline_phrase = "discard the dead letters among {}"
    summary = "Delete the dead letters of a search."
    command_details = ""
    eligible = EndedKind.eligible
    for_dead_letters = None
    source = DEAD_LETTERS

    def target(self) -> str:
        return "permanently from the dead letters"
