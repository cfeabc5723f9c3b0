"""Say what follows if another operation has yet to change some of a preview's jobs.

The prediction follows `running/order.py` and `sql/later_decisions.sql`. A preview doesn't know the
priority of its submission, so it assumes the default.
"""

from dataclasses import dataclass, replace
from typing import Final

from awa.batch.gates import approval
from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.effects import Effect
from awa.batch.operation import BatchOperation, OperationState
from awa.batch.selecting.footprint import Footprint
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.command import Command

_HOLD_DECIDES: Final = (
    "With a hold (--hold-jobs), this cancellation goes first. Without one, as in a script by "
    "default, it waits and skips the jobs that have moved out of its search, which may be all."
)


@dataclass(frozen=True, slots=True)
class Overlap:
    """The footprint of a previewed change, and another operation with its footprint."""

    own: Footprint
    other: BatchOperation
    footprint: Footprint
    submitted_by: str | None
    is_scheduled: bool
    """True if the other operation waits for its `not_before`, and so counts as the later one."""
    is_previewed: bool
    """True if the other operation was submitted with a preview."""

    def about_shared_jobs(self) -> str:
        """Return the warning about jobs that both select."""
        if self.footprint.stops_jobs and not self.own.stops_jobs:
            outcome = self._with_stop()
        elif self._waits_only_without_hold:
            outcome = f"{_HOLD_DECIDES} To go first in any case, pause the other one: "
            outcome += str(self._command("pause"))
        elif self.waits:
            outcome = self._waiting()
        elif self.own.stops_jobs:
            outcome = self._stopping_first()
        else:
            outcome = self._changing_first()
        return f"The {self._name} has yet to change some of these jobs. {outcome}"

    def about_left_out_jobs(self) -> str:
        """Return the warning about ended jobs that match a cancellation's search.

        Its advice also covers the shared jobs.
        """
        order = "This cancellation goes first, but"
        if self._waits_only_without_hold:
            order = f"{_HOLD_DECIDES} In either case, it"
        return (
            f"{order} leaves out failed and cancelled jobs, and "
            f"the {self._name} will restart some of them. To prevent that, first stop it: "
            f"{self._command('stop')}"
        )

    def about_timeout(self) -> str:
        """Return the warning about an operation whose jobs weren't compared."""
        return (
            f"Awa couldn't check in time whether the {self._name} changes the same jobs. To see "
            f"its search, run: {self._command('show')}"
        )

    def _with_stop(self) -> str:
        """Advise against starting the jobs that the other operation is to stop."""
        if self.waits and self.own.restarts_cancelled:
            return (
                "This operation waits for it, and can then restart the jobs that it has cancelled. "
                f"To leave them out, add -operation:{self.other.id} to the search."
            )
        if self.waits:
            return f"This operation waits for it. To follow it, run: {self._command('watch')}"
        if not self._order_matters:
            return "This operation goes first, and doesn't keep it from stopping the jobs."
        return (
            "This operation goes first, so the jobs can start before they are stopped. To prevent "
            f"that, let it finish first: {self._command('resume' if self._is_paused else 'watch')}"
        )

    def _waiting(self) -> str:
        text = "At the default priority, this operation waits for it"
        if self.own.prevents_runs:
            text += ", and the jobs can start meanwhile unless you hold them"
        if self.footprint.can_remove(self.own):
            text += ". It then skips the jobs that no longer match its search, which may be all"
        if self._is_overwritten:
            return (
                f"{text}. If this one goes first, its change can be overwritten. To avoid both, "
                f"stop the other one: {self._command('stop')}"
            )
        return f"{text}. To go first, pause the other one: {self._command('pause')}"

    def _stopping_first(self) -> str:
        if self.other.undo_of is not None or not self.footprint.yields_to_cancel:
            return "This operation goes first, and the jobs stay stopped."
        if self.is_scheduled and not self.is_previewed and self.footprint.restarts_cancelled:
            return self._overwritten()
        text = "This operation goes first, and the retry then skips the cancelled jobs."
        if self._is_paused or self._is_requested or self.is_scheduled:
            return text
        return (
            f"{text} To keep the retry from starting any in the meantime, pause it: "
            f"{self._command('pause')}"
        )

    def _changing_first(self) -> str:
        if self._is_overwritten:
            return self._overwritten()
        if self.own.can_disturb(self.footprint):
            return "This operation goes first, so the other one may skip these jobs."
        return "This operation goes first, and both changes apply."

    def _overwritten(self) -> str:
        return (
            "This operation goes first, and its change can then be overwritten. To prevent that, "
            f"stop the other one: {self._command('stop')}"
        )

    @property
    def waits(self) -> bool:
        """True if the previewed change waits for the other operation."""
        if self._is_paused or self.is_scheduled or self.other.priority > PRIORITY_DEFAULT:
            return False
        if self._is_requested and self.own.stops_jobs:
            return False
        return self._order_matters

    @property
    def _waits_only_without_hold(self) -> bool:
        with_hold = replace(self, own=replace(self.own, holds_jobs=True))
        return self.waits and not with_hold.waits

    @property
    def _order_matters(self) -> bool:
        return self.own.can_disturb(self.footprint) or self.own.can_outrun(self.footprint)

    @property
    def _is_overwritten(self) -> bool:
        """True if the other operation replaces a value that this one has set before it."""
        only_moves = KINDS.get(self.other.op_kind, Kind).effect == Effect.MOVES
        skips_changed = self.other.undo_of is not None or (only_moves and not self.is_scheduled)
        return self.own.sets_same_column(self.footprint) and not skips_changed

    @property
    def _is_paused(self) -> bool:
        return self.other.state is OperationState.PAUSED

    @property
    def _is_requested(self) -> bool:
        return approval.is_requested(self.other.approval)

    @property
    def _name(self) -> str:
        """For example, "paused retry operation 3f2a… by ada"."""
        name = f"{self.other.op_kind} operation {self.other.id}"
        if self.submitted_by:
            name += f" by {self.submitted_by}"
        if self._is_paused:
            return f"paused {name}"
        if self._is_requested:
            return f"unapproved {name}"
        return f"scheduled {name}" if self.is_scheduled else name

    def _command(self, verb: str) -> Command:
        return Command.of("bulk", verb, self.other.id)
