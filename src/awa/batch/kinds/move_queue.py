"""The kind `move_queue`: move waiting jobs to another queue."""

from typing import Any

from pydantic import Field

from awa.batch.kinds.base import Kind, Priority, QueueName, register
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import RELOCATED, Effect


@register
class MoveQueue(Kind):
    """The jobs wait in another queue, behind its existing jobs."""

    name = "move_queue"
    changes = Changes("queue", "priority")
    title = "Move to another queue"
    timeline_phrase = "move {}"
    summary = "Move the waiting jobs of a search to another queue."
    command_name = "move"
    help_rank = 4
    verb = ("Move", "Moving", "moved")
    icon = "move"
    holds_by_default = True
    effect = Effect.MOVES
    after = RELOCATED
    sql = "relocate"
    can_be_rule = True

    queue: QueueName = Field(
        title="New queue",
        description="An existing or a new queue.",
        examples=["escalations"],
    )
    priority: Priority | None = Field(
        default=None,
        title="New priority",
        description="Leave it empty to keep each job's priority.",
        examples=[1],
    )

    def params(self) -> dict[str, Any]:
        return {"to_queue": self.queue, "to_priority": self.priority}

    def target(self) -> str:
        priority = "" if self.priority is None else f" with priority {self.priority}"
        return f"to {self.queue}{priority}"

    def result_from(self, origin: str) -> str:
        """Return the `result` for the jobs of one queue: "moved from mail to slow"."""
        return f"moved from {origin} {self.target()}"
