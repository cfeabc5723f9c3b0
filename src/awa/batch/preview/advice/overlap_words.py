"""Say what can go wrong if another operation has yet to change some of a preview's jobs.

The prediction follows `run/order.py` and `sql/later_decisions.sql`. Each warning begins with
the consequence, and ends with the way to avoid it.
"""

from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.effects import Effect
from awa.batch.request import rivals
from awa.batch.request.footprint import Footprint
from awa.batch.request.other_operations import OtherOperation
from awa.batch.request.records.short_ids import short
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Mention


class Rival(NamedTuple):
    """An operation that takes jobs from a cancellation, which could go first or wait for it."""

    operation: Mention
    priority: int
    yields_to_hold: bool
    """True if it takes no jobs from a cancellation that holds them, as a retry doesn't."""


@dataclass(frozen=True, slots=True)
class Overlap:
    """A change with its footprint and its priority, and another operation."""

    spec: Kind
    own: Footprint
    priority: int
    other: OtherOperation

    @property
    def waits(self) -> bool:
        """True if the change waits for the other operation."""
        return not self.goes_first and self.own.must_follow(self.other.footprint)

    @property
    def goes_first(self) -> bool:
        """True if the change neither waits for the other operation nor runs beside it."""
        other = self.other
        if other.is_paused or other.is_scheduled or other.operation.priority > self.priority:
            return True
        if other.is_requested and self.own.stops_jobs:
            return True
        return self.own.overtakes(other.footprint)

    @property
    def may_lose_jobs(self) -> bool:
        """True if the other operation may go first, and take jobs that a hold would have kept."""
        can_hold = self.spec.can_hold and JobState.AVAILABLE in self.spec.eligible
        takes_jobs = can_hold and self.other.footprint.can_take_from(self.own)
        return takes_jobs and (not self.goes_first or self._has_two_readings)

    @property
    def may_have_lost_jobs(self) -> bool:
        """True for a cancellation whose jobs the other operation may have taken already."""
        has_begun = self.other.operation.processed > 0
        can_take = self.other.footprint.can_take_from(self.own)
        return isinstance(self.spec, Cancel) and has_begun and can_take

    @property
    def rival(self) -> Rival | None:
        """The other operation, if the operator can choose which of the two gets the jobs."""
        if not self._has_two_readings:
            return None
        return Rival(self.other.mention, self.other.operation.priority, self._goes_first_with_hold)

    def about_taken_jobs(self) -> str:
        """Return the warning about the jobs that the other operation takes out of the search."""
        if self.rival is None:
            return self.about_uncovered_jobs()
        text = f"Some of these jobs are being taken out of the search by {self.other.name}."
        return self.other.warning(Code.JOBS_TAKEN, text)

    def about_uncovered_jobs(self) -> str:
        """Return that warning for a change that doesn't go first, and has no turn to choose."""
        text = f"A hold doesn't cover the jobs that {self.other.name} takes out of the search. "
        if self.waits:
            text += "This waits for it. "
        return self.other.warning(Code.JOBS_TAKEN, f"{text}To go first, pause it:", "pause")

    def about_jobs_taken_earlier(self) -> str:
        """Warn that a cancellation misses the jobs that the other operation has taken so far."""
        text = (
            f"Even if it goes first, this misses the jobs that {self.other.name} has taken by "
            f"then: it has already changed {quantity(self.other.operation.processed)}. The report "
            "of this cancellation will say how to cancel them too."
        )
        return self.other.warning(Code.JOBS_TAKEN, text)

    def about_shared_jobs(self) -> str | None:
        """Return the warning about jobs that both select, unless both changes reach them."""
        other = self.other
        warning = partial(other.warning, Code.OVERLAP)
        if self._frees_held_jobs:
            return warning(
                f"This can take jobs out of the hold of {other.name}. They can then start, and "
                "that operation skips them. To prevent that, let it finish before you submit this:",
                "resume" if other.is_paused else "watch",
            )
        if other.footprint.stops_jobs and not self.own.stops_jobs:
            if not (self.waits and self.own.restarts_cancelled):
                return None
            return warning(
                f"This waits for {other.name}, and can then restart the jobs that it cancels. "
                f"To leave them out, add -operation:{short(other.operation.id)} to the search."
            )
        if self.waits:
            if other.footprint.stops_jobs or not other.footprint.can_remove(self.own):
                return None
            return warning(
                f"This waits for {other.name}, and then skips any jobs that no longer match its "
                "search. To go first, pause the other one:",
                "pause",
            )
        if self._is_reversed:
            text = f"This change can be overwritten by {other.name}. To prevent that, stop it:"
            return warning(text, "stop")
        if not self.own.stops_jobs and self.own.can_disturb(other.footprint):
            return warning(f"This goes ahead of {other.name}, which may then skip these jobs.")
        return None

    def about_left_out_jobs(self) -> str:
        """Return the warning about ended jobs that match a cancellation's search.

        Its advice also covers the shared jobs.
        """
        text = (
            f"This leaves out failed and cancelled jobs, and {self.other.name} will restart some "
            "of them. To prevent that, first stop it:"
        )
        return self.other.warning(Code.OVERLAP, text, "stop")

    def about_timeout(self) -> str:
        """Return the warning about an operation whose jobs weren't compared in time."""
        text = (
            f"Awa couldn't check in time whether {self.other.name} changes the same jobs. To see "
            "its search, run:"
        )
        return self.other.warning(Code.OVERLAP, text, "show")

    def about_hidden_search(self) -> str:
        """Return the warning about an operation whose jobs the reader may not compare."""
        text = (
            f"Some of these jobs may also be changed by {self.other.name}. Only admins can check "
            "that, because it searches for a hidden value."
        )
        return self.other.warning(Code.OVERLAP, text)

    @property
    def _is_reversed(self) -> bool:
        """True if the other operation runs later, and replaces what this one has done."""
        other = self.other
        is_undo = other.operation.undo_of is not None
        if self.own.stops_jobs:
            selects_later = other.is_scheduled and not other.is_previewed and not is_undo
            return selects_later and other.footprint.restarts_cancelled
        only_moves = KINDS.get(other.operation.op_kind, Kind).effect == Effect.MOVES
        skips_changed = is_undo or (only_moves and not other.is_scheduled)
        return self.own.sets_same_column(other.footprint) and not skips_changed

    @property
    def _frees_held_jobs(self) -> bool:
        """True if the change goes first, and can take jobs out of the other operation's hold."""
        other = self.other
        takes_jobs = other.operation.hold_jobs and self.own.can_take_from(other.footprint)
        return takes_jobs and not self.waits

    @property
    def _has_two_readings(self) -> bool:
        """True for a cancellation that could go first or wait, unless its priority has chosen."""
        is_cancel = isinstance(self.spec, Cancel)
        return is_cancel and rivals.has_two_readings(self.own, self.priority, self.other)

    @property
    def _goes_first_with_hold(self) -> bool:
        return replace(self.own, holds_jobs=True).overtakes(self.other.footprint)
