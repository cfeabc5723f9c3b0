"""Let an operator decide who gets the jobs that another operation takes away from a cancellation.

`request/rivals.py` refuses such a cancellation unless it has the options of an answer.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Self, cast
from uuid import UUID

from awa.batch.preview.advice.overlap_words import Rival
from awa.batch.request.options import Options
from awa.batch.rows import Preview
from awa.core.checks import PRIORITY_FIRST


@dataclass(frozen=True, slots=True)
class Rivals:
    """The operations that are taking jobs out of the search of a previewed cancellation."""

    ids: tuple[UUID, ...]
    last_priority: int
    yields_to_hold: bool
    """True if one of them takes no jobs from a cancellation that holds them, as a retry doesn't."""

    @classmethod
    def of(cls, preview: Preview) -> Self | None:
        """Return the operations that a preview `with_rivals` has found, if there are any."""
        if not (rivals := _found(preview)):
            return None
        return cls(
            tuple(dict.fromkeys(rival.operation.id for rival in rivals)),
            max(rival.priority for rival in rivals),
            any(rival.yields_to_hold for rival in rivals),
        )

    @property
    def question(self) -> str:
        """The question that `to_go_first` and `to_wait` answer."""
        others = "the other operation is" if len(self.ids) == 1 else "the other operations are"
        return f"What should happen to the jobs that {others} taking away?"

    @property
    def to_go_first(self) -> str:
        """The answer that makes the cancellation go first."""
        return "Go first, and cancel those jobs too. Jobs that have already been taken can start."

    @property
    def to_wait(self) -> str:
        """The answer that makes the cancellation wait."""
        others = "the other operation" if len(self.ids) == 1 else "the other operations"
        text = f"Let {others} take them. They aren't cancelled, and can start."
        return f"{text} This turns off the hold." if self.yields_to_hold else text

    def options(self, *, goes_first: bool, priority: int) -> Options:
        """Return the options that carry out an answer, for a cancellation with this priority."""
        if goes_first:
            # The priority alone wouldn't pass an operation that has the same one.
            return {"priority": PRIORITY_FIRST, "overtakes": self.ids}
        options: Options = {"priority": max(priority, self.last_priority), "follows": self.ids}
        return options | {"hold_jobs": False} if self.yields_to_hold else options


def _found(preview: Mapping[str, Any]) -> Sequence[Rival]:
    """Return the rivals that `with_rivals` adds. Each database of a fleet lists its own."""
    return cast("Sequence[Rival]", preview.get("rivals", ()))
