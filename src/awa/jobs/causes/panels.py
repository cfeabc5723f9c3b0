"""The panels of the console's job list: the jobs by a value, and what their failures share."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from fastapi import Request

from awa.core.db.run import Row
from awa.core.errors import AwaError, TooSlow, ValidationError
from awa.core.query.advising import near_matches
from awa.core.query.finding.variants import Variant
from awa.core.query.redaction.masking import Mask
from awa.core.query.searching.narrowing import narrowed
from awa.core.query.searching.search import Search
from awa.core.units.formatting import Count
from awa.jobs.causes import grouping_advice, groups, why
from awa.jobs.causes.period import Period, read_period
from awa.toolkit.fleet import Target
from awa.toolkit.http.context import actor_of
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.route import mask_of
from awa.toolkit.http.shares import Use
from awa.toolkit.http.tokens import Role

SHOWN_MAX_GROUPS: Final = 10


@dataclass(frozen=True, slots=True)
class GroupLine:
    """The jobs that share a value, and the search for them, if one can be written."""

    label: str
    jobs: Count
    search: str | None
    variants: Sequence[Variant]


@dataclass(frozen=True, slots=True)
class GroupsPanel:
    """The largest groups of a count. `more` is the number of groups that aren't shown."""

    lines: list[GroupLine]
    total: Count
    more: int
    warnings: list[str]
    note: str | None


@dataclass(slots=True)
class Panels:
    """The values that the jobs can be counted by, and the panel that is open, if any."""

    choices: list[str] = field(default_factory=list)
    by: str = ""
    groups: GroupsPanel | None = None
    explains: bool = False
    since: str = ""
    has_period: bool = False
    """True if the search or `until` sets the period, so that other periods aren't offered."""
    ignores_states: bool = False
    """True if the explanation covers jobs in all states, unlike the list."""
    explanation: why.Explanation | None = None
    refusal: AwaError | None = None


def counting_mask(request: Request) -> Mask:
    """Return the mask for a count by a value that the caller has named."""
    return mask_of(request).for_reader(sees_all=actor_of(request).role is Role.ADMIN)


async def panels_of(request: Request, search: Search, jobs: Sequence[Row]) -> Panels:
    """Return the panels for a page of `jobs`. The query opens one with `by` or `why`.

    The first page of a cause explains its failures without being asked.
    """
    query = request.query_params
    mask = mask_of(request)
    choices = [*(by for by in groups.NAMED if by != "state"), *grouping_advice.names_in(jobs, mask)]
    panels = Panels(choices, query.get("by", "").strip(), since=query.get("since", ""))
    until = query.get("until") or None
    panels.has_period = bool(until) or Period().within_search(search.filter) != Period()
    panels.ignores_states = bool(query.get("any_state"))
    is_cause = jobs and search.filter.error_fingerprint and "cursor" not in query
    panels.explains = not panels.by and bool(query.get("why") or is_cause)
    if not (panels.by or panels.explains):
        return panels
    try:
        async with target_of(request, Use.SEARCH) as target:
            settled = await near_matches.settle(target, search.filter)
            search = replace(search, filter=settled.filter)
            if panels.by:
                exact = bool(query.get("exact"))
                mask = counting_mask(request)
                panels.groups = await _groups(target, search, panels.by, mask, exact=exact)
            else:
                period = read_period(panels.since or None, until)
                panels.explanation = await why.explain(
                    target, search.filter, mask=mask, period=period
                )
    except (TooSlow, ValidationError) as refusal:
        panels.refusal = refusal
    return panels


async def _groups(
    target: Target, search: Search, by: str, mask: Mask, *, exact: bool
) -> GroupsPanel:
    counts = await groups.count_by(
        target, search.filter, by, mask=mask, limit=SHOWN_MAX_GROUPS, exact=exact
    )
    warnings = await grouping_advice.about_groups(
        target, search.filter, counts, mask=mask, without=counts.get("unreachable", ())
    )
    lines = [
        GroupLine(
            label=group.get("error") or groups.label(group["value"]),
            jobs=groups.count_of(counts, group),
            search=None if "is_partial" in group else narrowed(search.text, by, group["value"]),
            variants=group.get("variants", ()),
        )
        for group in counts["items"]
    ]
    return GroupsPanel(
        lines=lines,
        total=groups.count_of(counts),
        more=counts["values"] - len(lines),
        warnings=warnings,
        note=groups.estimate_note(counts),
    )
