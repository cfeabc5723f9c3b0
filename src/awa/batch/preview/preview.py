"""Count and sample the jobs that an operation would change, before it is submitted.

A preview uses the same filter compiler and the same eligibility rules as the scan. It changes and
locks nothing, so workers may take some of the jobs before the operation starts. Its counts are
exact, which is why a plan token can bind a submission to them.

Each database returns a `Part`: `counting` counts its jobs, and then `advice` warns about them.
`whole_preview` adds up the parts.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, Unpack, cast

from awa.batch.kinds.base import Kind
from awa.batch.preview import lists
from awa.batch.preview.advice import general, list_words, whole
from awa.batch.preview.advice.advise import advise_on_search
from awa.batch.preview.advice.approvals import with_approval
from awa.batch.preview.advice.part import Part
from awa.batch.preview.counting import estimate, limit
from awa.batch.preview.counting.searching import count_selection, select
from awa.batch.preview.counting.totals import added_up
from awa.batch.request import missing_step
from awa.batch.request.options import Options
from awa.batch.request.plan import ParsedOperation, parse_request
from awa.batch.request.records.parts import refuse_old_ids
from awa.batch.request.time_limits import PREVIEW_MAX_MS
from awa.batch.rows import Preview
from awa.core.db.run import Connection
from awa.core.fleet.gather import Gathered, as_databases, borrowed, gather, is_fleet
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.warning_codes import Code, Coded, coded, worst_first
from awa.toolkit.fleet import Target


async def preview(
    target: Target,
    op_kind: str,
    filter: Any,
    spec: Any,
    *,
    max_ms: int = PREVIEW_MAX_MS,
    with_rivals: bool = False,
    **options: Unpack[Options],
) -> Preview:
    """Parse a request and preview it. Raises `ValidationError` with the invalid fields."""
    request = parse_request(target, op_kind, filter, spec, options)
    return await preview_request(target, request, max_ms=max_ms, with_rivals=with_rivals)


async def preview_request(
    target: Target,
    request: ParsedOperation,
    *,
    max_ms: int = PREVIEW_MAX_MS,
    with_rivals: bool = False,
) -> Preview:
    """Count and sample the jobs that the operation would change now.

    An empty filter is allowed. `ineligible` counts by state the jobs that match but can't be
    changed. `uncounted_states` has the states that weren't counted, and it is then None instead
    of empty. `plan_token` is None for a database role that may not submit. Raises `ValidationError`
    as `submit` does, and `TooSlow`.

    `with_rivals` adds the key `rivals` for `submit/turns.py`. It isn't public, so only the
    terminal and the console ask for it.
    """
    options = request.options
    preview_settled = partial(
        preview_jobs,
        target,
        max_jobs=options["max_jobs"],
        max_ms=max_ms,
        with_policy=True,
        with_rivals=with_rivals,
    )
    summary = await lists.preview_and_check_list(target, request, preview_settled)
    return estimate.within_limits(summary, options) | {"warnings": worst_first(summary["warnings"])}


async def preview_jobs(
    target: Target,
    operation: ParsedOperation,
    *,
    is_subset: bool = False,
    max_jobs: int | None = None,
    with_rivals: bool = False,
    with_policy: bool = False,
    masked_filter: Mapping[str, Any] | None = None,
    rule: Kind | None = None,
    max_ms: int = PREVIEW_MAX_MS,
) -> Preview:
    """As `preview_request`, by default without the approval policy.

    A subset leaves out databases on purpose. With `rule`, the consequences are computed for a rule
    with this spec. If the reader may only see the `masked_filter`, no warning is about the values
    of the filter.
    """
    warnings = []
    async with borrowed(target) as databases:
        refuse_old_ids(databases, operation.filter)
        preview_one = partial(preview_part, operation, rule=rule, max_ms=max_ms)
        parts = (await gather(databases, preview_one)).check()
        has_skips = any(part.counted.summary["skipped"] for part in parts.results.values())
        if has_skips and not is_subset:
            warnings += coded(Code.SEARCH, await missing_step.check(databases, operation))
        search = operation.filter if masked_filter is None else None
        summary = await whole_preview(
            databases,
            parts,
            search,
            is_subset=is_subset,
            max_jobs=max_jobs,
            with_rivals=with_rivals,
        )
    if advice := operation.spec.advice_for(summary["ineligible"] or {}):
        warnings.append(Coded(Code.NEAR_MISSES, advice))
    if search is not None:
        warnings += list_words.warnings(search, summary.get("unmatched"))
    summary["warnings"] = warnings + summary["warnings"]
    hold_jobs = operation.options.get("hold_jobs")
    return await with_approval(target, summary, parts, with_policy=with_policy, hold_jobs=hold_jobs)


async def whole_preview(
    target: Target,
    gathered: Gathered[Part],
    search: JobFilter | None,
    *,
    is_subset: bool = False,
    max_jobs: int | None = None,
    with_rivals: bool = False,
) -> Preview:
    """Add up the parts of an operation, an undo or a continuation, with the warnings that all get.

    `search` is the search of this request. A continuation has none.
    """
    databases = as_databases(target)
    parts = gathered.check().results
    counted = {name: part.counted for name, part in parts.items()}
    name_check = await remarks.check(
        databases,
        search,
        without=databases.keys() - parts.keys(),
        counted=[tally.summary["breakdown"] for tally in counted.values()],
    )
    if name_check.matches_nothing:  # so there was nothing to count
        for name, tally in counted.items():
            counted[name] = tally.having(ineligible={}, uncounted_states=[])
    if max_jobs:
        counted |= await limit.limited_parts(databases, counted, max_jobs)
        # With a limit, an operation holds nothing by default.
        counted = {name: tally.having(prefetched=0) for name, tally in counted.items()}
    summary = added_up(counted, gathered.unreachable)

    parts = {name: Part(counted[name], part.advice) for name, part in parts.items()}
    summary = whole.with_warnings(summary, parts, search, name_check.remarks)
    if is_fleet(databases) and not is_subset:
        unlisted = await general.about_unlisted_databases(databases, summary)
        summary["warnings"] = unlisted + summary["warnings"]
    if with_rivals:
        rivals = [rival for part in parts.values() for rival in part.advice.rivals]
        return cast("Preview", {**summary, "rivals": rivals})
    return summary


async def preview_part(
    operation: ParsedOperation,
    _database: str,
    conn: Connection,
    *,
    max_ms: int = PREVIEW_MAX_MS,
    rule: Kind | None = None,
    among: str | None = None,
) -> Part:
    """Preview an operation in one database. A continuation selects only `among` some ids."""
    selection = await select(conn, operation, among, max_ms)
    counted = await count_selection(conn, selection, rule, max_ms=max_ms)
    advice = await advise_on_search(conn, selection, counted, max_ms=max_ms)
    return Part(counted, advice)
