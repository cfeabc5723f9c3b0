"""The base class of the calls that a branch can wait for."""

from collections.abc import Mapping
from typing import ClassVar, Final

from awa.workflows.replay.branches import Branch
from awa.workflows.replay.protocols import ReplayState

# Due times for calls that ended at an unknown time. Calls with a recorded end come first.
RECORDED_S: Final = -1.0
ENDED_S: Final = 0.0


class Wait[R: ReplayState]:
    """A call that branches can wait for. It ends once. `R` is the type of its replay."""

    __slots__ = ("has_ended", "is_skipped", "key", "waiters")
    is_step: ClassVar[bool] = False
    is_receive: ClassVar[bool] = False

    def __init__(self, key: str) -> None:
        self.key = key
        self.waiters: list[Branch] = []
        self.has_ended = self.is_skipped = False

    def due_s(self, replay: R) -> float | None:
        """Return when it has ended or will end, if that is known."""
        raise NotImplementedError

    def entry_id(self, replay: R) -> int:
        """Return the id of its recorded entry, or 0."""
        entry = replay.journal.entries.get(self.key)
        return 0 if entry is None else entry.id

    def rank(self, replay: R, ranks: Mapping[str, int]) -> int | None:
        """Return the position of its end in the recorded order."""
        return ranks.get(self.key)

    def end(self, replay: R) -> str | None:
        """End the call and return the event's name, or None if the call hasn't finished."""
        return self.key

    def ends_receives(self, replay: R) -> bool:
        """Return whether it is a timer that may keep a `receive` from getting its signal."""
        return False

    def is_timer(self, replay: R) -> bool:
        """Return whether it would end only because its time is up."""
        return False

    def has_signal(self, replay: R) -> bool:
        """Return whether it is a `receive` that can take a signal."""
        return False

    def note_parked(self, replay: R) -> None:
        """Prepare for a branch that waits."""

    def note_left(self, replay: R) -> None:
        """Give up, because no branch waits any more."""

    def note_ended(self, replay: R) -> None:
        """Clean up after the branches that have waited."""

    def note_awaited(self, replay: R) -> None:
        """Note what has to wake the workflow."""
        replay.wake_at(self.due_s(replay))
