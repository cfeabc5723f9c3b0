"""What the rows `kinds` and `sequence` measure."""

from dataclasses import dataclass
from typing import Any

from awa.batch.kinds import KINDS
from awa.core.states import JobState

FLOOR = "floor"
UNDO = "undo"
ARGUMENTS = ("small", "real")
DEAD_LETTER = "dead letter"
SPECS: dict[str, dict[str, Any]] = {
    "set_priority": {"priority": 4},
    "move_queue": {"queue": "moved"},
    "reschedule": {"shift_seconds": 86_400},
    "add_tags": {"tags": ["checked"]},
    "remove_tags": {"tags": ["acme"]},
    "set_max_attempts": {"max_attempts": 9},
    "edit_args": {"set": {"bucket": "new"}},
    "set_kind": {"kind": "renamed"},
    "set_concurrency": {"limit": 5},
    "dedupe": {"per": "kind"},
}
# One kind for each way in which an undo restores jobs.
UNDONE = {
    ("move_queue", "available"),
    ("move_queue", "scheduled"),
    ("add_tags", "available"),
    ("cancel", "available"),
    ("reschedule", "scheduled"),
    ("retry", "failed"),
    ("edit_args", "available"),
    ("rerun", "completed"),
    ("set_kind", "available"),
}
# One operation after the other on the same jobs: the kind, and the state that they are in.
SEQUENCE = (
    ("set_priority", "available"),
    ("move_queue", "available"),
    (UNDO, "available"),
    ("add_tags", "available"),
    ("set_max_attempts", "available"),
    ("cancel", "available"),
    ("retry", "cancelled"),
    ("reschedule", "available"),
    ("cancel", "scheduled"),
    ("discard", "cancelled"),
)


@dataclass(frozen=True, slots=True)
class Cell:
    """An operation on jobs in one state."""

    kind: str
    state: str

    @property
    def spec(self) -> dict[str, Any]:
        """Return a spec that changes each of the jobs."""
        if (self.kind, self.state) in {("cancel", "running"), ("retry", "available")}:
            return {self.state: True}
        return SPECS.get(self.kind, {})

    def filter(self, queue: str) -> dict[str, Any]:
        """Return a filter with which the operation skips none of the jobs in a queue."""
        if (self.kind, self.state) == ("retry", "cancelled"):
            return {"queue": queue, "state": self.state}
        return {"queue": queue}

    @property
    def kept_jobs(self) -> int:
        """Return how many of the jobs the operation leaves as they are."""
        return int(self.kind == "dedupe")

    @property
    def names(self) -> list[str]:
        """Return the name of the operation, and that of its undo if it is measured."""
        name = f"{self.kind} of {self.state} jobs"
        return [name, f"undo of {name}"] if (self.kind, self.state) in UNDONE else [name]

    @property
    def steps(self) -> list[Cell]:
        """Return the operations that `names` describes."""
        return [self, Cell(UNDO, self.state)][: len(self.names)]


CELLS = (
    *(
        Cell(name, DEAD_LETTER if kind.source.letters else state.value)
        for name, kind in KINDS.items()
        for state in JobState
        if state in kind.eligible and name != "signal"  # it applies only to workflows
    ),
    Cell("retry", "available"),
    *(Cell(name, DEAD_LETTER) for name, kind in KINDS.items() if kind.source.letters is None),
)
STEPS = tuple(Cell(kind, state) for kind, state in SEQUENCE)
