"""An operation and its continuations as one story, and what their undos have left of it."""

from dataclasses import dataclass
from uuid import UUID

from awa.batch.operation import ACTIVE_OPERATION_STATES
from awa.batch.records import parts, remaining
from awa.batch.records.short_ids import short
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.run import Row
from awa.core.errors import NotFound
from awa.core.fleet.gather import as_databases, gather
from awa.core.units.formatting import quantity
from awa.toolkit.fleet import Target


@dataclass(frozen=True, slots=True)
class Story:
    """The steps of one change, oldest first. Each has `id`, `state`, `processed` and `restored`."""

    steps: list[Row]

    def summary(self) -> str | None:
        """Describe the steps, if there are several."""
        if len(self.steps) < 2:
            return None
        each = ", ".join(f"{step['processed']:,} by {short(step['id'])}" for step in self.steps)
        jobs = quantity(parts.total(self.steps, "processed"))
        return f"The operation and its rest have changed {jobs}: {each}."

    def offer(self, operation: Operation) -> str | None:
        """Return the title of a continuation, unless the operation has one or was undone."""
        return remaining.offer(operation) if self._ends_with(operation) else None

    def left(self, operation: Operation) -> list[str]:
        """Describe what an operation has left, unless a continuation has taken that over."""
        if operation["undo_of"]:
            return remaining.sentences(operation) + self._left_by(operation)
        return remaining.sentences(operation) if self._ends_with(operation) else []

    def _ends_with(self, operation: Operation) -> bool:
        return bool(self.steps) and self.steps[-1]["id"] == operation["id"]

    def still_changed(self) -> list[Row]:
        """Return the steps that have jobs to restore, or may still change some."""
        return [
            step
            for step in self.steps
            if step["processed"] > step["restored"] or step["state"] in ACTIVE_OPERATION_STATES
        ]

    def other_undos(self, undone: UUID) -> list[str]:
        """Name the steps that the undo of one of them leaves, with their commands."""
        return [_other_undo(step) for step in self.still_changed() if step["id"] != undone]

    def _left_by(self, undo: Operation) -> list[str]:
        """Describe what an ended undo hasn't reached: other jobs of its step, and other steps."""
        undone = undo["undo_of"]
        if undone is None or undo["finalized_at"] is None:
            return []
        own = [step for step in self.still_changed() if step["id"] == undone]
        jobs = sum(step["processed"] - step["restored"] for step in own)
        jobs -= undo["skipped"] + undo["errored"]
        text = (
            f"The undo leaves {quantity(jobs, 'other job')} of operation {short(undone)} as "
            f"changed. To see which can be restored: awa bulk undo {undone} --preview"
        )
        return [text] * (jobs > 0) + self.other_undos(undone)


def _other_undo(step: Row) -> str:
    same = f"Operation {short(step['id'])} belongs to the same change, and"
    if step["state"] in ACTIVE_OPERATION_STATES:
        return f"{same} is {step['state']}. To undo it too, stop it: awa bulk stop {step['id']}"
    jobs = quantity(step["processed"] - step["restored"], "more job")
    return f"{same} has changed {jobs}. To undo it too: awa bulk undo {step['id']}"


async def of(target: Target, operation: Operation) -> Story:
    """Return the story of an operation. That of an undo is the story of what it undoes."""
    if (undone := operation["undo_of"]) is not None:
        try:
            operation = await parts.get(as_databases(target), undone)
        except NotFound:  # it was purged
            return Story([])
    params = {"first": operation.get("first_operation") or operation["id"]}
    gathered = await gather(target, lambda _, conn: run.rows(conn, "records/story", params))
    rows = [row for part in gathered.check().results.values() for row in part]
    steps = [
        min(same, key=lambda row: parts.STATE_ORDER.index(row["state"]))
        | {name: parts.total(same, name) for name in ("processed", "restored")}
        for same in parts.grouped(rows, "id")
    ]
    return Story(sorted(steps, key=lambda step: step["submitted_at"]))
