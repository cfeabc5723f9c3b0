"""Put the counted cases of a change into words."""

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime

from awa.batch.kinds.effects import Effect
from awa.batch.request.consequence_counts import Counted
from awa.batch.request.consequences.change import Applied, Change
from awa.batch.rows import Consequence, Preview
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded


def added_to(preview: Preview, change: Change, counted: Iterable[Counted]) -> Preview:
    """Return a preview with the consequences of its jobs, which may be in several databases."""
    cases = _added_up(counted)
    consequences = [_consequence(change, case) for case in cases if case.jobs]
    warnings = as_warnings(consequences)
    return preview | {"consequences": consequences, "warnings": warnings + preview["warnings"]}


def _added_up(counted: Iterable[Counted]) -> list[Counted]:
    totals: dict[Applied, Counted] = {}
    for part in counted:
        total = totals.get(part.applied, Counted(part.applied, 0))
        details = [detail for detail in (total.detail, part.detail) if detail]
        totals[part.applied] = replace(
            total,
            jobs=total.jobs + part.jobs,
            detail="\n".join(details if part.applied.case.lists_details else details[:1]),
            is_estimate=total.is_estimate or part.is_estimate,
        )
    return list(totals.values())


def _consequence(change: Change, counted: Counted) -> Consequence:
    tie = counted.applied.tie
    case = counted.applied.case
    # An undo has no search, and a search can't both require a tie and exclude it.
    has_search = case.has_search and change.filter is not None
    is_required = change.filter is not None and tie in (change.filter.ties or ())
    can_leave_out = has_search and not is_required and not counted.applied.is_enforced
    return {
        "tie": tie,
        "jobs": counted.jobs,
        "is_estimate": counted.is_estimate,
        "skip_reason": case.skips,
        "text": text(counted),
        "without": _without(change, counted.applied) if can_leave_out else None,
        "only": (case.only or f"is:{tie}") if has_search and counted.applied.is_enforced else None,
        "needs_consent": case.needs_consent and can_leave_out,
    }


def _without(change: Change, applied: Applied) -> str:
    """Return the term that leaves out the jobs of a case, and as few others as possible."""
    due = getattr(change.spec, "run_at", None)
    now = datetime.now(UTC)
    if (applied.tie, applied.effect) == ("later", Effect.TIMES) and due and due > now:
        # Negated, so that it can stand beside another term about the time.
        return f"-run:>={due.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return applied.case.without or f"-is:{applied.tie}"


def text(counted: Counted) -> str:
    """Return the sentence of a case."""
    case = counted.applied.case
    jobs = ("about " if counted.is_estimate else "") + quantity(counted.jobs, case.noun)
    words = case.text.format(jobs=jobs, detail=case.detail_in_words(counted.detail or ""))
    return words[0].upper() + words[1:]


def as_warnings(consequences: Iterable[Consequence]) -> list[str]:
    """Return consequences with their search terms, for programs that read only the warnings."""
    return [Coded(Code.CONSEQUENCE, _with_term(tied), jobs=tied["jobs"]) for tied in consequences]


def _with_term(consequence: Consequence) -> str:
    text = consequence["text"]
    if consequence["only"]:
        return f"{text} (To change such jobs anyway, add {consequence['only']} to the search.)"
    if consequence["without"] and not consequence["skip_reason"]:
        return f"{text} (To leave such jobs out, add {consequence['without']} to the search.)"
    return text
