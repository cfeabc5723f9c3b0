"""Report the values or ids of a filter's list that select no job."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, Literal, cast
from uuid import UUID

from psycopg import sql

from awa.batch.records.read import as_uuid, no_such_operation, submitted_with
from awa.batch.rows import Preview, Unmatched
from awa.core.checks import check_idempotency_key
from awa.core.db import run
from awa.core.db.run import Connection, Params, Row
from awa.core.errors import Conflict
from awa.core.fleet.gather import gather
from awa.core.formats.tables import CSV
from awa.core.query.access import refuse_hidden_fields, shown_value
from awa.core.query.advising import listed_jobs, near_matches, remarks
from awa.core.query.filter import JobFilter
from awa.core.query.paths import METADATA_FIELDS
from awa.core.query.redaction.masking import MASKED, hidden_from_filters
from awa.core.query.sql import compile_filter
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, coded
from awa.toolkit.fleet import Target

REASONS: Final[dict[Literal["no_job", "not_eligible", "unchecked"], str]] = {
    "no_job": "No job",
    "not_eligible": "This operation can't change the jobs",
    "unchecked": "No job to change, and the search for other jobs is incomplete",
}
ERASED: Final = "An erasure has removed its own values from this report, and those with a job."
PRESENT_MAX_MS: Final = 10_000
# If no more jobs match, the rest of the preview looks them up instead of reading the backlog.
BY_ID_MAX_JOBS: Final = 20_000
SHOWN_MAX_VALUES: Final = 10
SHOWN_MAX_CHARS: Final = 40


async def preview_and_check_list(
    target: Target, filter: Any, preview: Callable[[Any], Awaitable[Preview]]
) -> Preview:
    """Return the `preview` of a filter. Raises ValidationError if its list has near matches."""
    if not _has_terms_to_resolve(filter):
        return await preview(filter)
    job_filter = JobFilter.parse(filter)
    settled = await near_matches.settle(target, job_filter)
    result = await preview(settled.filter)
    if job_filter.args_in is not None and job_filter.near_matches is None:
        report = result["unmatched"]
        if _has_unchecked_near_matches(report):
            await near_matches.check_to_the_end(target, listed_jobs.in_any_state(settled.filter))
        else:
            near_matches.refuse(job_filter, report.get("similar", {}))
    return result | {"warnings": coded(Code.LIST, settled.remarks) + result["warnings"]}


def _has_unchecked_near_matches(report: Unmatched) -> bool:
    """Return whether a value that resembles the value of a job may still have a job of its own."""
    return not report.get("similar", {}).keys().isdisjoint(report["unchecked"])


async def filter_to_submit(
    target: Target, filter: Any, options: Mapping[str, Any]
) -> tuple[Any, list[str]]:
    """Return the filter to store, and remarks. Raises ValidationError for near matches."""
    if not _has_terms_to_resolve(filter):
        return filter, []
    key = options.get("idempotency_key")
    is_checked = options.get("plan_token") is not None
    if key is not None and not is_checked:  # the first request may have changed the values
        key = check_idempotency_key(key)
        earlier = await gather(target, lambda _, conn: submitted_with(conn, key))
        is_checked = any(earlier.results.values())
    check = near_matches.settle if is_checked else near_matches.for_change
    settled = await check(target, JobFilter.parse(filter))
    return settled.filter, settled.remarks


def _has_terms_to_resolve(filter: Any) -> bool:
    fields = filter.given() if isinstance(filter, JobFilter) else filter
    names = {"args_in", "near_matches", "operation_id", "exclude", *METADATA_FIELDS}
    return isinstance(fields, Mapping) and not names.isdisjoint(fields)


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


async def look_up(
    conn: Connection, job_filter: JobFilter, eligible: sql.Composable, params: Params
) -> tuple[JobFilter, Unmatched, list[str]]:
    """Compare a filter's list with the `eligible` jobs. Raises ValidationError for an unknown list.

    Returns an equivalent filter, which has the ids of the jobs if they are few, the report, and
    a warning if the search for near matches is unfinished.
    """
    await listed_jobs.check_list(conn, job_filter)
    statement = run.statement("previewing/list_eligible").format(
        key=listed_jobs.key_of(job_filter), jobs=eligible, filter=compile_filter(job_filter).sql
    )
    rows = await run.rows_of(conn, statement, {**params, "ids_max": BY_ID_MAX_JOBS + 1})
    matched = {row["value"] for row in rows}
    others = [
        value for value in await listed_jobs.values_of(conn, job_filter) if value not in matched
    ]
    ids = [job_id for row in rows for job_id in row["ids"]]
    narrowed = (
        job_filter.model_copy(update={"ids": ids}) if len(ids) <= BY_ID_MAX_JOBS else job_filter
    )
    in_any_state = listed_jobs.in_any_state(job_filter)
    compared = await listed_jobs.compare(conn, in_any_state, others, PRESENT_MAX_MS)
    return (
        narrowed,
        _with_masked_values(_unmatched_report(job_filter, others, compared)),
        near_matches.unfinished(compared),
    )


def _unmatched_report(
    job_filter: JobFilter, values: list[str], compared: listed_jobs.Comparison
) -> Row:
    """Return the report about values that have no eligible job."""
    path = None if job_filter.args_in is None else job_filter.args_in["path"]
    report: Row = {"path": path, **{reason: [] for reason in REASONS}}
    missing = set(compared.missing)
    report["no_job" if compared.is_complete else "unchecked"] = compared.missing
    report["not_eligible"] = [value for value in values if value not in missing]
    return report | {"similar": compared.similar} if compared.similar else report


def merge_reports(parts: Sequence[Unmatched], *, is_complete: bool) -> Unmatched:
    """Return the report of a fleet: the values that select a job in none of its databases."""
    reasons = [
        {value: category for category in REASONS for value in part[category]} for part in parts
    ]
    report: Row = {"path": parts[0]["path"], **{reason: [] for reason in REASONS}}
    for value in reasons[0]:
        own_reasons = {part.get(value) for part in reasons}
        if None in own_reasons:
            continue
        if not is_complete or own_reasons - {"no_job"} == {"unchecked"}:
            report["unchecked"].append(value)
        else:
            report["not_eligible" if "not_eligible" in own_reasons else "no_job"].append(value)
    missing = report["no_job"] + report["unchecked"]
    comparisons = (listed_jobs.Comparison(missing, part.get("similar", {})) for part in parts)
    if similar := listed_jobs.merged(comparisons).similar:
        report["similar"] = similar
    erased = any("warnings" in part for part in parts)
    return remarks.added(cast("Unmatched", report), [ERASED] if erased else [])


def warnings(job_filter: JobFilter, report: Unmatched | None) -> list[str]:
    """Return the `summary` of a report, and the similar values that jobs have."""
    if report is None:
        return []
    similar = near_matches.remarks(
        job_filter, report.get("similar", {}), is_complete=not _has_unchecked_near_matches(report)
    )
    return coded(Code.UNMATCHED_VALUES, summary(job_filter, report)) + coded(Code.LIST, similar)


def summary(job_filter: JobFilter, report: Unmatched | None) -> list[str]:
    """Return a sentence for each reason. Unknown `ids` already have a remark."""
    if report is None or (job_filter.args_in is None and job_filter.ids is not None):
        return []
    noun = "id" if report["path"] is None else "value"
    return [
        f"{words} for {quantity(len(report[reason]), noun)}: {_format_values(report[reason])}."
        for reason, words in REASONS.items()
        if report[reason]
    ]


def _format_values(values: Sequence[str]) -> str:
    shown = [value[:SHOWN_MAX_CHARS] for value in values[:SHOWN_MAX_VALUES]]
    shown = [f"“{value}”" if "," in value or " " in value else value for value in shown]
    more = len(values) - len(shown)
    return ", ".join(shown) + (f" and {more:,} more" if more else "")


async def of_operation(conn: Connection, operation_id: UUID | str) -> Unmatched:
    """Return the report that the scan of an operation made.

    Raises NotFound, Conflict if there is no report, and Forbidden for a hidden argument.
    """
    row = await run.row(conn, "previewing/unmatched", {"id": as_uuid(operation_id)})
    if row is None:
        raise no_such_operation(operation_id)
    if not row.pop("has_list"):
        raise Conflict(f"operation {operation_id} doesn't select its jobs by a list")
    if (is_erased := row.pop("is_erased")) and not row["no_job"]:
        raise Conflict(f"the list of operation {operation_id} was erased, and its report with it")
    if not row.pop("is_scanned"):
        raise Conflict(
            f"operation {operation_id} hasn't compared its list with all jobs",
            hint="wait for the end of its scan, or use the preview",
        )
    if row["path"] is not None:
        refuse_hidden_fields(JobFilter.model_construct(args_in={"path": row["path"]}))
        if hidden_from_filters.get().may_hide(row["path"]):  # as in the operation's filter
            row |= {reason: [MASKED] * len(row[reason]) for reason in REASONS if reason in row}
    return remarks.added(
        _with_masked_values(row | {"unchecked": []}), [ERASED] if is_erased else []
    )


def _with_masked_values(report: Row) -> Unmatched:
    shown: Row = {reason: list(map(shown_value, report[reason])) for reason in REASONS}
    if "similar" in report:
        shown["similar"] = {
            shown_value(value): list(map(shown_value, keys))
            for value, keys in report["similar"].items()
        }
    return cast("Unmatched", report | shown)


def as_csv(report: Unmatched) -> bytes:
    """Return a report as a table that `--values-from` and `--ids-from` read."""
    rows = [{"value": value, "reason": reason} for reason in REASONS for value in report[reason]]
    return CSV.head([report["path"] or "job_id", "reason"]) + CSV.rows(rows, ["value", "reason"])
