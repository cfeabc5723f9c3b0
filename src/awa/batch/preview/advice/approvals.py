"""Say in a preview that the operation would wait for an approval."""

from typing import Final

from awa.batch.kinds.base import KINDS
from awa.batch.preview.advice.part import Part
from awa.batch.request import approval
from awa.batch.rows import Preview
from awa.core.fleet.gather import Gathered, all_but
from awa.core.states import WAITING_STATES
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, worst_first
from awa.toolkit.fleet import Target

_LATE_HOLD: Final = (
    "By default, the jobs can start until the operation is approved, and are only held after that."
)


async def with_approval(
    target: Target,
    summary: Preview,
    parts: Gathered[Part],
    *,
    with_policy: bool,
    hold_jobs: bool | None = None,
) -> Preview:
    """Return a preview with its warnings in order, and a remark if it needs an approval.

    It gives one reason: the policy's for the whole operation, or else the first part's.
    """
    has_policy = any(part.counted.situation.has_policy for part in parts.results.values())
    why = await policy_reason(target, summary) if with_policy and has_policy else None
    why = why or next(filter(None, (part.counted.why for part in parts.results.values())), None)
    warnings = summary["warnings"] + remarks(why)
    if why and hold_jobs is None and _would_hold(summary):
        warnings.append(Coded(Code.LATE_HOLD, _LATE_HOLD))
        summary = summary | {"prefetched": 0}  # which no hold takes back before they start
    return summary | {"warnings": worst_first(warnings)}


def _would_hold(summary: Preview) -> bool:
    """Return whether an operator may expect the default hold to keep these jobs from starting."""
    kind = KINDS.get(summary["op_kind"])
    is_expected = kind is None or kind.holds_by_default  # some undos hold their jobs too
    return is_expected and not WAITING_STATES.isdisjoint(summary["breakdown"]["state"])


async def policy_reason(target: Target, summary: Preview) -> str | None:
    """Return why the policy requires an approval of a previewed operation, or None."""
    unreachable = summary.get("unreachable", ())
    reachable = all_but(target, unreachable)
    descendants = summary["descendants"] or 0
    subject = approval.PolicySubject(
        summary["op_kind"], summary["filter"], summary["spec"], summary.get("undo_of")
    )
    jobs = summary["total_matched"] + descendants
    why = await approval.reason_for(reachable, subject, jobs, uncounted=unreachable)
    if why and descendants:
        return f"{why}, counting {quantity(descendants, 'descendant')}"
    return why


def remarks(why: str | None) -> list[str]:
    """Return the remark that gives this reason for an approval, if there is one."""
    if not why:
        return []
    return [Coded(Code.REMARK, f"Somebody else must approve this operation, because {why}.")]
