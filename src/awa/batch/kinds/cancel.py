"""The kind `cancel`: cancel jobs that haven't ended."""

from typing import Annotated, Any, ClassVar

from pydantic import Field

from awa.batch.kinds.base import Kind, Sentences, register
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import UNENDED, UNENDED_OR_RUNNING, JobSource
from awa.core.checks import check_reason
from awa.core.pydantic_errors import checked_by
from awa.core.states import WAITING_STATES, JobState


@register
class Cancel(Kind):
    """The jobs end without running. They can be retried later."""

    name = "cancel"
    changes = Changes("errors", "finalized_at", to=["cancelled"])
    title = "Cancel"
    summary = "Cancel the waiting jobs of a search."
    python_help: ClassVar = {
        "reason": "Stored with each job as its error, and shown in the timeline.",
        "running": "Also cancel running jobs, which can't be undone.",
    }
    help_rank = 2
    verb = ("Cancel", "Cancelling", "cancelled")
    icon = "stop"
    effect = Effect.STOPS
    after = values(state="'cancelled'")
    sql = "cancel"
    has_noops = False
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
        description="Cancelling a running job can't be undone.",
        json_schema_extra={
            "oneOf": [
                {"const": False, "title": "Let them finish"},
                {"const": True, "title": "Cancel them, too"},
            ]
        },
    )

    @property
    def states(self) -> frozenset[JobState]:
        return self.eligible if self.running else self.eligible - {JobState.RUNNING}

    @property
    def jobs(self) -> JobSource:
        return UNENDED_OR_RUNNING if self.running else UNENDED

    @property
    def statement(self) -> str:
        return "kinds/cancel_running" if self.running else super().statement

    def warnings(self) -> list[str]:
        if not self.running:
            return []
        return ["Running jobs are cancelled, too. For them, this can't be undone."]

    def params(self) -> dict[str, Any]:
        return {"cancel_reason": self.reason}

    def target(self) -> str:
        return ""
