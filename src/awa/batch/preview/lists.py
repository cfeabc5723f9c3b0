"""Resolve the lists of a filter and check its names, before a preview or a submission."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from awa.batch.preview.counting.list_reports import has_unchecked_near_matches, similar_values
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records.read import submitted_with
from awa.batch.rows import Preview
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.fleet.gather import gather
from awa.core.query.advising import listed_jobs, misspelt, near_matches
from awa.core.query.advising.near_matches import ResolvedFilter
from awa.core.query.filter import JobFilter
from awa.core.query.paths import METADATA_FIELDS
from awa.core.warning_codes import Code, coded
from awa.toolkit.fleet import Target


async def preview_and_check_list(
    target: Target,
    request: ParsedOperation,
    preview: Callable[[ParsedOperation], Awaitable[Preview]],
) -> Preview:
    """Return the `preview` of a request. Raises ValidationError for near matches and typos."""
    job_filter = request.filter
    if not _has_terms_to_resolve(job_filter):
        return await preview(request)
    settled = await near_matches.settle(target, job_filter)
    if job_filter.near_matches != "ignore":
        await misspelt.refuse(target, settled.filter)
    result = await preview(request.with_filter(settled.filter))
    if job_filter.args_in is not None and job_filter.near_matches is None:
        report = result["unmatched"]
        if has_unchecked_near_matches(report):
            await near_matches.check_to_the_end(target, listed_jobs.in_any_state(settled.filter))
        else:
            near_matches.refuse(job_filter, similar_values(report))
    return result | {"warnings": coded(Code.LIST, settled.remarks) + result["warnings"]}


async def filter_to_submit(
    target: Target, job_filter: JobFilter, options: Mapping[str, Any]
) -> ResolvedFilter:
    """Return the filter to store, and remarks. Raises ValidationError as a preview does."""
    if not _has_terms_to_resolve(job_filter):
        return ResolvedFilter(job_filter)
    key = options.get("idempotency_key")
    is_checked = options.get("plan_token") is not None
    if key is not None and not is_checked:  # the first request may have changed the values
        earlier = await gather(target, lambda _, conn: submitted_with(conn, key))
        is_checked = any(earlier.results.values())
    check = near_matches.settle if is_checked else near_matches.for_change
    settled = await check(target, job_filter)
    if not is_checked and job_filter.near_matches != "ignore":
        await misspelt.refuse(target, settled.filter)
    return settled


def _has_terms_to_resolve(job_filter: JobFilter) -> bool:
    names = {"args_in", "near_matches", "operation_id", "exclude", "tags_none", *METADATA_FIELDS}
    return not names.isdisjoint(job_filter.given())


async def expand_stored_lists(conn: Connection, stored: Row) -> Row:
    """Return an operation's filter with the values of its lists, for another database."""
    expanded = dict(stored)
    if "list" in expanded.get("args_in", ()):
        values = await run.value(conn, "query/listed_values", {"name": expanded["args_in"]["list"]})
        expanded["args_in"] = {"path": expanded["args_in"]["path"], "values": values}
    if "ids_in" in expanded:
        ids = await run.value(conn, "query/listed_values", {"name": expanded.pop("ids_in")})
        expanded["ids"] = sorted(
            set(map(int, ids)).intersection(expanded.get("ids") or map(int, ids))
        )
    return expanded
