"""Say in a preview that the operation would wait for an approval."""

from awa.batch.preview.advice.part import Part
from awa.batch.request import approval
from awa.batch.rows import Preview
from awa.core.fleet.gather import Gathered, as_databases
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, worst_first
from awa.toolkit.fleet import Target


async def with_approval(
    target: Target, summary: Preview, parts: Gathered[Part], *, with_policy: bool
) -> Preview:
    """Return a preview with its warnings in order, and a remark if it needs an approval.

    It gives one reason: the policy's for the whole operation, or else the first part's.
    """
    why = await policy_reason(target, summary) if with_policy else None
    why = why or next(filter(None, (part.counted.why for part in parts.results.values())), None)
    return summary | {"warnings": worst_first(summary["warnings"] + remarks(why))}


async def policy_reason(target: Target, summary: Preview) -> str | None:
    """Return why the policy requires an approval of a previewed operation, or None."""
    unreachable = summary.get("unreachable", ())
    reachable = {
        name: borrow for name, borrow in as_databases(target).items() if name not in unreachable
    }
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
