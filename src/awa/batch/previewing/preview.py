"""Count and sample the jobs that an operation would change, before it is submitted.

A preview uses the same filter compiler and the same eligibility rules as the scan. It changes and
locks nothing, so workers may take some of the jobs before the operation starts. Its counts are
exact, which is why a plan token can bind a submission to them.

Each database returns a `Part`: `searching.py` finds its jobs, and `counting.py` counts them. Then
`totals.py` adds up the parts.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, TypedDict, Unpack

from awa.batch.kinds.base import Kind
from awa.batch.previewing import advice, already_cancelled, limit, lists, still_starting
from awa.batch.previewing.approvals import with_approval
from awa.batch.previewing.part import Part
from awa.batch.previewing.searching import preview_part
from awa.batch.previewing.totals import added_up
from awa.batch.records.parts import refuse_old_ids
from awa.batch.rows import Preview
from awa.batch.selecting import missing_step, unchecked
from awa.batch.selecting.plan import ParsedOperation
from awa.core.fleet.gather import Gathered, as_databases, borrowed, gather, is_fleet, named_errors
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.settings import PlanLimits
from awa.core.warning_codes import Code, coded, without
from awa.toolkit.fleet import Target


class PreviewOptions(TypedDict, total=False):
    """The options that a preview passes to each database."""

    plan_limits: PlanLimits | None
    max_ms: int  # the time limit of each count
    priority: int  # of the operation, which decides the operations that it waits for


async def preview(
    target: Target,
    op_kind: str,
    filter: Any,
    spec: Any,
    *,
    max_jobs: int | None = None,
    **options: Unpack[PreviewOptions],
) -> Preview:
    """Count and sample the jobs that the operation would change now.

    An empty filter is allowed. `ineligible` counts by state the jobs that match but can't be
    changed. `uncounted_states` has the states that weren't counted, and it is then None instead
    of empty. `plan_token` is None for a database role that may not submit. Raises `ValidationError`
    as `submit` does, and `TooSlow`.
    """
    preview_filter = partial(
        preview_jobs, target, op_kind, spec=spec, max_jobs=max_jobs, with_policy=True, **options
    )
    return await lists.preview_and_check_list(target, filter, preview_filter)


async def preview_jobs(
    target: Target,
    op_kind: str,
    filter: Any,
    spec: Any,
    *,
    is_subset: bool = False,
    max_jobs: int | None = None,
    with_policy: bool = False,
    masked_filter: Mapping[str, Any] | None = None,
    rule: Kind | None = None,
    **options: Unpack[PreviewOptions],
) -> Preview:
    """As `preview`, by default without the approval policy.

    A subset leaves out databases on purpose. With `rule`, the consequences are computed for a rule
    with this spec. If the reader may only see the `masked_filter`, suggested commands use that,
    and no warning is about the values of the filter.
    """
    with named_errors(next(iter(as_databases(target)))):  # as the errors of a submission
        operation = ParsedOperation.parse(op_kind, filter, spec)
    warnings = []
    async with borrowed(target) as databases:
        refuse_old_ids(databases, operation.filter)
        preview_one = partial(preview_part, operation, rule=rule, **options)
        parts = (await gather(databases, preview_one)).check()
        if not is_subset and any(part.summary["skipped"] for part in parts.results.values()):
            warnings += coded(Code.SEARCH, await missing_step.check(databases, operation))
        search = operation.filter if masked_filter is None else None
        summary = await whole_preview(
            databases, parts, search, is_subset=is_subset, max_jobs=max_jobs
        )
    shown_filter = masked_filter or summary["filter"]
    is_rule = rule is not None
    warnings += advice.about_ineligible(operation.spec, summary, shown_filter, is_rule=is_rule)
    cancelled_by = [row for part in parts.results.values() for row in part.cancelled_by]
    warnings += already_cancelled.warnings(cancelled_by, shown_filter)
    if search is not None:
        warnings += lists.warnings(search, summary.get("unmatched"))
    summary["warnings"] = warnings + summary["warnings"]
    return await with_approval(target, summary, parts, with_policy=with_policy)


async def whole_preview(
    target: Target,
    gathered: Gathered[Part],
    search: JobFilter | None,
    *,
    is_subset: bool = False,
    max_jobs: int | None = None,
) -> Preview:
    """Add up the parts of an operation, an undo or a continuation, with the warnings that all get.

    `search` is the search of this request. A continuation has none.
    """
    databases = as_databases(target)
    parts = gathered.check().results
    name_check = await remarks.check(databases, search, without=databases.keys() - parts.keys())
    if name_check.matches_nothing:  # so there was nothing to count
        for name, part in parts.items():
            parts[name] = part.having(ineligible={}, uncounted_states=[])
    if max_jobs:
        parts.update(await limit.limited_parts(databases, parts, max_jobs))
    summary = added_up(gathered)
    queue_warnings = remarks.by_database({name: part.of_queues for name, part in parts.items()})
    warnings = queue_warnings + coded(Code.SEARCH, name_check.remarks)
    if is_fleet(databases) and not is_subset:
        warnings = await advice.about_unlisted_databases(databases, summary) + warnings
    # An undo doesn't count the jobs that are too large for its search.
    if search and not summary["unchecked"] and not summary.get("undo_of"):
        warnings = without(warnings, Code.LARGE_ARGS)
    are_held = any(part.change.spec.name == "hold" for part in parts.values())
    warnings += unchecked.warnings(summary["unchecked"], are_held=are_held)
    is_limited = max_jobs is not None and max_jobs < summary["total_matched"]
    warnings += still_starting.added_up(parts.values(), is_limited=is_limited)
    return summary | {"warnings": warnings + summary["warnings"]}
