"""Decide whether a command holds the jobs of its operation."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, Self

from awa.batch import fleet
from awa.batch.advice.approvals import policy_reason
from awa.batch.kinds.cancel import Cancel
from awa.batch.rows import Preview
from awa.toolkit.cli.session import Session
from awa.toolkit.fleet import Target

NOTICE: Final = (
    "The submission holds the jobs, so that no more of them start. --no-hold-jobs turns that off."
)
NOTICE_FOR_THE_REST: Final = (
    "The submission holds and cancels only the jobs that aren't taken away, which may be none. "
    "--no-hold-jobs turns the hold off."
)
# Scripts keep their default. With the other options, a hold would last for a long time, or stop
# jobs that the operation leaves alone.
_WITHOUT_PROPOSAL: Final = ("yes", "not_before", "max_jobs", "trial")


@dataclass(slots=True)
class HoldChoice:
    """The hold that the operator has requested, or that a cancellation proposes."""

    is_requested: bool
    is_proposed: bool

    @classmethod
    def of(cls, op_kind: str, params: Mapping[str, Any]) -> Self:
        """Return the choice that follows from the parameters of a command."""
        requested = params.get("hold_jobs")
        may_propose = requested is None and not any(map(params.get, _WITHOUT_PROPOSAL))
        return cls(bool(requested), may_propose and op_kind == Cancel.name)

    @property
    def is_held(self) -> bool:
        """The value of `hold_jobs`."""
        return self.is_requested or self.is_proposed

    async def review(self, session: Session, preview: Preview) -> None:
        """Withdraw the proposal if the operation needs an approval, or can't hold its jobs."""
        if self.is_proposed:
            self.is_proposed = await session.call(_allows_proposal, preview)


async def _allows_proposal(target: Target, preview: Preview) -> bool:
    if await policy_reason(target, preview):
        return False
    return await fleet.may_hold(target) and await fleet.can_hold(target, preview["filter"])
