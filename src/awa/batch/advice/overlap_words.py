"""Say what follows if another operation has yet to change some of a preview's jobs.

The prediction follows `running/order.py` and `sql/later_decisions.sql`. Each warning begins with
the consequence, and ends with the way to avoid it.
"""

from dataclasses import dataclass, replace
from typing import NamedTuple

from awa.batch.advice.other_operations import OtherOperation
from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.effects import Effect
from awa.batch.records.short_ids import short
from awa.batch.selecting.footprint import Footprint
from awa.core.checks import PRIORITY_FIRST
from awa.core.query.filter import JobFilter
from awa.core.query.searching.filter_arguments import bulk_command
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Mention


class Rival(NamedTuple):
    """An operation that takes jobs from a cancellation, which could go first or wait for it."""

    operation: Mention
    priority: int
    yields_to_hold: bool
    """True if it takes no jobs from a cancellation that holds them, as a retry doesn't."""

    @property
    def code(self) -> Code:
        """The code of the warning about it."""
        return Code.HOLD_DECIDES_TURN if self.yields_to_hold else Code.TURN_TO_CHOOSE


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
    def is_overwritten(self) -> bool:
        """True if the other operation replaces a value that this one has set before it."""
        other = self.other
        only_moves = KINDS.get(other.operation.op_kind, Kind).effect == Effect.MOVES
        is_undo = other.operation.undo_of is not None
        skips_changed = is_undo or (only_moves and not other.is_scheduled)
        return self.own.sets_same_column(other.footprint) and not skips_changed

    @property
    def rival(self) -> Rival | None:
        """The other operation, if the operator can choose which of the two gets the jobs."""
        if not self._has_two_readings:
            return None
        return Rival(self.other.mention, self.other.operation.priority, self._goes_first_with_hold)

    def about_taken_jobs(self) -> str:
        """Return the warning about the jobs that the other operation takes out of the search."""
        other = self.other
        if self.goes_first:
            text = (
                f"This also cancels the jobs that {other.name} is to take out of the search. To "
                f"let it take them, submit with priority {other.operation.priority} "
                "(--operation-priority)"
            )
            text += " and without a hold." if self._goes_first_with_hold else "."
        elif self._goes_first_with_hold:
            text = (
                f"Without a hold, this waits for {other.name}, and skips the jobs that leave the "
                f"search. To go first, hold the jobs, or pause it: {other.command('pause')}"
            )
        else:
            text = f"{self._not_covered()} To go first, "
            if other.operation.priority > PRIORITY_FIRST:
                text += f"submit with priority {PRIORITY_FIRST} (--operation-priority), or "
            text += f"pause it: {other.command('pause')}"
        return other.warning(self.rival.code if self.rival else Code.JOBS_TAKEN, text)

    def about_jobs_taken_earlier(self, taken: JobFilter | None) -> str:
        """Warn that a cancellation misses the jobs that the other operation has taken so far.

        `taken` selects these jobs, if any search does.
        """
        text = (
            f"Even if it goes first, this misses the jobs that {self.other.name} has taken by "
            f"then: it has already changed {quantity(self.other.operation.processed)}. "
        )
        if taken is None:
            text += "The report of this cancellation will say how to cancel them too."
        else:
            command = bulk_command("cancel", taken.to_json())
            if JobState.RUNNING in self.spec.states:
                command = command.plus("--running")
            text += f"To cancel them too, run afterwards: {command}"
        return self.other.warning(Code.JOBS_TAKEN, text)

    def after_submission(self) -> str:
        """Return that warning for a change that has been submitted, and doesn't go first."""
        text = f"{self._not_covered()} To go first, pause it: {self.other.command('pause')}"
        return self.other.warning(Code.JOBS_TAKEN, text)

    def about_shared_jobs(self) -> str:
        """Return the warning about jobs that both select."""
        if self._frees_held_jobs:
            text = self._freeing()
        elif self.other.footprint.stops_jobs and not self.own.stops_jobs:
            text = self._with_stop()
        elif self.waits:
            text = self._waiting()
        elif self.own.stops_jobs:
            text = self._stopping_first()
        else:
            text = self._changing_first()
        return self.other.warning(Code.OVERLAP, text)

    def about_left_out_jobs(self) -> str:
        """Return the warning about ended jobs that match a cancellation's search.

        Its advice also covers the shared jobs.
        """
        text = (
            f"This leaves out failed and cancelled jobs, and {self.other.name} will restart some "
            f"of them. To prevent that, first stop it: {self.other.command('stop')}"
        )
        return self.other.warning(Code.OVERLAP, text)

    def about_timeout(self) -> str:
        """Return the warning about an operation whose jobs weren't compared in time."""
        text = (
            f"Awa couldn't check in time whether {self.other.name} changes the same jobs. To see "
            f"its search, run: {self.other.command('show')}"
        )
        return self.other.warning(Code.OVERLAP, text)

    def about_hidden_search(self) -> str:
        """Return the warning about an operation whose jobs the reader may not compare."""
        text = (
            f"Some of these jobs may also be changed by {self.other.name}. Only admins can check "
            "that, because it searches for a hidden value."
        )
        return self.other.warning(Code.OVERLAP, text)

    def _not_covered(self) -> str:
        text = f"A hold doesn't cover the jobs that {self.other.name} takes out of the search."
        return f"{text} This waits for it." if self.waits else text

    def _freeing(self) -> str:
        other = self.other
        return (
            f"This can take jobs out of the hold of {other.name}. They can then start, and that "
            "operation skips them. To prevent that, let it finish before you submit this: "
            f"{other.command('resume' if other.is_paused else 'watch')}"
        )

    def _with_stop(self) -> str:
        """Advise against starting the jobs that the other operation is to stop."""
        other = self.other
        if self.waits and self.own.restarts_cancelled:
            return (
                f"This waits for {other.name}, and can then restart the jobs that it cancels. "
                f"To leave them out, add -operation:{short(other.operation.id)} to the search."
            )
        if self.waits:
            return (
                f"This waits for {other.name}, which stops some of these jobs. To follow it, run: "
                f"{other.command('watch')}"
            )
        if not self.own.must_follow(other.footprint):
            return f"Some of these jobs will still be stopped by {other.name}."
        return (
            f"Some jobs can start before {other.name} stops them. To prevent that, let it finish "
            f"first: {other.command('resume' if other.is_paused else 'watch')}"
        )

    def _waiting(self) -> str:
        other = self.other
        text = f"This waits for {other.name}"
        if other.footprint.can_remove(self.own):
            text += ", and then skips any jobs that no longer match its search"
        if self.own.prevents_runs:
            text += ". The jobs can start meanwhile unless you hold them"
        if self.is_overwritten:
            return (
                f"{text}. Going first wouldn't help, because the change can be overwritten. To "
                f"avoid both, stop the other one: {other.command('stop')}"
            )
        return f"{text}. To go first, pause the other one: {other.command('pause')}"

    def _stopping_first(self) -> str:
        other = self.other
        if other.operation.undo_of is not None or not other.footprint.yields_to_cancel:
            return f"This goes ahead of {other.name}, which then skips the stopped jobs."
        if other.is_scheduled and not other.is_previewed and other.footprint.restarts_cancelled:
            return self._overwritten()
        text = f"This goes ahead of {other.name}, which then skips the cancelled jobs."
        if not other.is_under_way:
            return text
        return f"{text} To keep it from starting any meanwhile, pause it: {other.command('pause')}"

    def _changing_first(self) -> str:
        if self.is_overwritten:
            return self._overwritten()
        if self.own.can_disturb(self.other.footprint):
            return f"This goes ahead of {self.other.name}, which may then skip these jobs."
        return f"Some of these jobs will also be changed by {self.other.name}."

    def _overwritten(self) -> str:
        return (
            f"This change can be overwritten by {self.other.name}. To prevent that, stop it: "
            f"{self.other.command('stop')}"
        )

    @property
    def _frees_held_jobs(self) -> bool:
        """True if the change goes first, and can take jobs out of the other operation's hold."""
        other = self.other
        takes_jobs = other.operation.hold_jobs and self.own.can_take_from(other.footprint)
        return takes_jobs and not self.waits

    @property
    def _has_two_readings(self) -> bool:
        """True for a cancellation that could go first or wait, unless its priority has chosen."""
        other = self.other
        has_chosen = self.priority == PRIORITY_FIRST < other.operation.priority
        can_wait = other.is_under_way and self.own.must_follow(other.footprint)
        return isinstance(self.spec, Cancel) and can_wait and not has_chosen

    @property
    def _goes_first_with_hold(self) -> bool:
        return replace(self.own, holds_jobs=True).overtakes(self.other.footprint)
