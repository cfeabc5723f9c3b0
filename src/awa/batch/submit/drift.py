"""Compare the jobs of a plan with the current ones."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Self

from awa.batch.request.plan import Count
from awa.core.errors import Conflict
from awa.core.states import state_in_words
from awa.core.units.formatting import quantity

PLACES_MAX: Final = 10
PLACES_IN_WORDS: Final = 3


@dataclass(frozen=True, slots=True)
class Share:
    """The jobs of one queue or state. `value` is None for all queues that the plan doesn't list."""

    value: str | None
    planned: int
    now: int

    @property
    def by(self) -> int:
        """The difference. Negative if there are fewer."""
        return self.now - self.planned


@dataclass(frozen=True, slots=True)
class Drift:
    """The difference between a plan and the current jobs, if it exceeds the tolerance."""

    planned: Count
    now: Count
    tolerance: int
    queues: tuple[Share, ...]
    states: tuple[Share, ...]

    @property
    def by(self) -> int:
        """The difference. Negative if there are fewer."""
        return self.now.jobs - self.planned.jobs

    @property
    def is_of_population(self) -> bool:
        """Return whether the number of jobs changed, and not only how many need no change."""
        return any(
            abs(by) > self.tolerance for by in (self.by, *(share.by for share in self.queues))
        )

    def sentence(self) -> str:
        """Describe the difference, without a full stop."""
        if not self.is_of_population:
            before = self.planned.changing
            now = self.now.changing
            are_skips = self.now.skipped < self.planned.skipped
            return (
                f"{quantity(before)} needed a change in the preview, {now:,} now: "
                f"{_more(before - now)} {'to skip' if are_skips else 'with the requested values'}"
            )
        text = f"{quantity(self.planned.jobs)} in the preview, {self.now.jobs:,} now"
        return f"{text}: {self.places()}"

    def places(self) -> str:
        """Describe where the difference is."""
        queues = [f"{_more(share.by)} in {_queue(share.value)}" for share in self.queues]
        states = [f"{_more(share.by)} {state_in_words(share.value or '')}" for share in self.states]
        text = [_listed(queues), _listed(states)]
        return "; ".join(part for part in text if part)

    def details(self) -> dict[str, Any]:
        """Return the difference as JSON."""
        return {
            "planned": self.planned.jobs,
            "now": self.now.jobs,
            "difference": self.by,
            "tolerance": self.tolerance,
            "planned_noop": self.planned.noop,
            "now_noop": self.now.noop,
            "queues": [_share_document("queue", share) for share in self.queues],
            "states": [_share_document("state", share) for share in self.states],
        }


class PlanDrifted(Conflict):
    """The matching jobs differ too much from the preview. `drift` contains the details."""

    code: ClassVar[str] = "plan_drifted"
    drift: Drift

    @classmethod
    def of(cls, drift: Drift) -> Self:
        """Return the error for a difference."""
        error = cls(
            f"the number of jobs has changed since the preview: {drift.sentence()}; nothing was "
            "submitted",
            hint=f"preview again and check the new numbers; an increase of up to "
            f"{drift.tolerance:,} is accepted (AWA_PLAN_DRIFT_PERCENT, AWA_PLAN_DRIFT_JOBS)",
            details=drift.details(),
        )
        error.drift = drift
        return error


def drift_between(planned: Count, now: Count, tolerance: int) -> Drift | None:
    """Return the difference if the count has grown beyond the tolerance, otherwise None.

    Fewer jobs are harmless. But a decrease in one group could hide an increase in another, so the
    limit also applies to each queue, and to the jobs that do and don't need a change.
    """
    queues = _queues(planned, now)
    totals = now.jobs - planned.jobs, now.changing - planned.changing, now.noop - planned.noop
    if max(*totals, *(queue.by for queue in queues)) <= tolerance:
        return None
    return Drift(planned, now, tolerance, queues[:PLACES_MAX], _shares(planned.states, now.states))


def offer_remaining(planned: Count, now: int) -> str | None:
    """Return "Change the 4,318 that are left" if fewer jobs need a change than planned."""
    if now >= planned.changing:
        return None
    return f"Change the {now:,} that {'is' if now == 1 else 'are'} left"


def _queues(planned: Count, now: Count) -> tuple[Share, ...]:
    """Compare by queue. Queues that the plan doesn't list are compared in total."""
    unnamed = planned.jobs - sum(planned.queues.values())
    if not unnamed:
        return _shares(planned.queues, now.queues)
    named = {queue: jobs for queue, jobs in now.queues.items() if queue in planned.queues}
    rest = Share(None, unnamed, now.jobs - sum(named.values()))
    return _shares(planned.queues, named) + ((rest,) if rest.by else ())


def _shares(planned: Mapping[str, int], now: Mapping[str, int]) -> tuple[Share, ...]:
    """Return the differences, the largest first."""
    every = [Share(key, planned.get(key, 0), now.get(key, 0)) for key in {**planned, **now}]
    differing = sorted(
        (share for share in every if share.by),
        key=lambda share: (-abs(share.by), share.value or ""),
    )
    return tuple(differing)


def _listed(parts: list[str]) -> str:
    shown = parts[:PLACES_IN_WORDS]
    return ", ".join(shown) + (", and elsewhere" if len(parts) > len(shown) else "")


def _queue(value: str | None) -> str:
    return "other queues" if value is None else f"queue {value}"


def _more(by: int) -> str:
    return f"{by:,} more" if by > 0 else f"{-by:,} fewer"


def _share_document(name: str, share: Share) -> dict[str, Any]:
    return {name: share.value, "planned": share.planned, "now": share.now, "difference": share.by}
