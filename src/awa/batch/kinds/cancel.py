"""The kind `cancel`: cancel jobs that haven't ended."""

from typing import Annotated, Any, ClassVar, Self

from pydantic import Field

from awa.batch.kinds.base import Kind, Sentences, register
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import UNENDED_OR_RUNNING
from awa.core.checks import check_reason
from awa.core.errors import invalid_field
from awa.core.pydantic_errors import checked_by
from awa.core.query.filter import JobFilter
from awa.core.states import WAITING_STATES, JobState


@register
class Cancel(Kind):
    """The jobs don't start again. A running attempt may finish. They can be retried later."""

    name = "cancel"
    changes = Changes("errors", "finalized_at", to=["cancelled"])
    title = "Cancel"
    summary = "Cancel the jobs of a search."
    python_help: ClassVar = {
        "reason": "Stored with each job as its error, and shown in the timeline.",
        "running": "End running attempts at once, which can't be undone.",
    }
    help_rank = 2
    verb = ("Cancel", "Cancelling", "cancelled")
    icon = "stop"
    effect = Effect.STOPS
    after = values(state="'cancelled'")
    sql = "cancel"
    has_noops = False
    source = UNENDED_OR_RUNNING
    eligible = WAITING_STATES | {JobState.WAITING_EXTERNAL, JobState.RUNNING}
    leads_to_runs = False
    holds_by_default = can_be_rule = True
    descendants = "cancelled"
    relatives: ClassVar[Sentences] = {
        "open": "Unless they are running, {open} of the selected workflows will be cancelled, too, "
        "with their own descendants. An undo restores them.",
        "on_cancel": "When the time for an undo has passed, {on_cancel} of awa.on_cancel will be "
        "enqueued, and their workflows can't be restored.",
    }
    undo_relatives: ClassVar[Sentences] = {
        "restored": "This also restores {restored} of these workflows, with their descendants.",
    }

    reason: Annotated[str, checked_by(check_reason)] | None = Field(
        default=None,
        title="Reason",
        description="Stored with each job as its error.",
        examples=["duplicate import"],
    )

    running: bool | None = Field(
        default=None,
        title="Running jobs",
        description="Ending a running attempt can't be undone.",
        json_schema_extra={
            "oneOf": [
                {"const": False, "title": "Let their attempts finish"},
                {"const": True, "title": "End their attempts now"},
            ]
        },
    )

    def for_filter(self, job_filter: JobFilter) -> Self:
        if self.running is None and job_filter.implied_state is JobState.RUNNING:
            raise invalid_field(
                "state",
                "cancel lets running jobs finish their attempt, and the search selects no others",
                hint='to end their attempts now, add "running": true to the spec; with "running": '
                "false, they only get no further attempt",
            )
        return self

    def warnings(self) -> list[str]:
        if not self.running:
            return []
        return ["Running attempts are ended at once. For their jobs, this can't be undone."]

    def params(self) -> dict[str, Any]:
        return {"cancel_reason": self.reason, "ends_attempts": bool(self.running)}

    def target(self) -> str:
        return ""
