"""Let an operator decide who gets the jobs that another operation takes away from a cancellation.

"Move these jobs out, then cancel the rest" and "cancel them all, although a move is running" are
the same two requests. So the terminal and the console ask, and programs keep their order.
"""

from dataclasses import dataclass
from typing import Final, Self
from uuid import UUID

from awa.batch.rows import Preview
from awa.batch.submitting.submission import Options
from awa.core.checks import PRIORITY_FIRST
from awa.core.warning_codes import Code, Coded, Mention, having, mentions_of, without

_ASKED_ABOUT: Final = (Code.TURN_TO_CHOOSE, Code.HOLD_DECIDES_TURN)


@dataclass(frozen=True, slots=True)
class Rivals:
    """The operations that are taking jobs out of the search of a previewed cancellation."""

    ids: tuple[UUID, ...]
    last_priority: int
    yields_to_hold: bool
    """True if one of them takes no jobs from a cancellation that holds them, as a retry doesn't."""

    @classmethod
    def of(cls, preview: Preview) -> Self | None:
        """Return the operations that a preview warns about, if there are any."""
        if not (mentions := _mentions(preview)):
            return None
        return cls(
            tuple(mention.id for mention in mentions),
            max(mention.priority for mention in mentions),
            bool(having(preview["warnings"], Code.HOLD_DECIDES_TURN)),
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
        options: Options = {"priority": max(priority, self.last_priority)}
        return options | {"hold_jobs": False} if self.yields_to_hold else options


def beside_question(preview: Preview) -> Preview:
    """Return a preview whose warnings name the operations, and leave the advice to the question."""
    facts = [Coded(Code.JOBS_TAKEN, _fact(mention), (mention,)) for mention in _mentions(preview)]
    return preview | {"warnings": [*facts, *without(preview["warnings"], *_ASKED_ABOUT)]}


def _fact(mention: Mention) -> str:
    return f"Some of these jobs are being taken out of the search by {mention.name}."


def _mentions(preview: Preview) -> list[Mention]:
    """Return each operation once, although each database of a fleet names it."""
    warnings = having(preview["warnings"], *_ASKED_ABOUT)
    return list({named.id: named for text in warnings for named in mentions_of(text)}.values())
