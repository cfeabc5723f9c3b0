"""Report the values or ids of a filter's list that select no job."""

from collections.abc import Sequence
from typing import Final, Literal, cast
from uuid import UUID

from psycopg import sql

from awa.batch.request.records.read import as_uuid, no_such_operation
from awa.batch.rows import Unmatched
from awa.core.db import run
from awa.core.db.run import Connection, Params, Row
from awa.core.errors import Conflict
from awa.core.formats.tables import CSV
from awa.core.query.access import refuse_hidden_fields, shown_value
from awa.core.query.advising import listed_jobs, near_matches, remarks
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.hidden_paths import is_hidden_path
from awa.core.query.redaction.masking import MASKED, hidden_in_lists
from awa.core.query.sql import compile_filter

REASONS: Final[dict[Literal["no_job", "not_eligible", "unchecked"], str]] = {
    "no_job": "No job",
    "not_eligible": "This operation can't change the jobs",
    "unchecked": "No job to change, and the search for other jobs is incomplete",
}
ERASED: Final = "An erasure has removed its own values from this report, and those with a job."
PRESENT_MAX_MS: Final = 10_000
# If no more jobs match, the rest of the preview looks them up instead of reading the backlog.
BY_ID_MAX_JOBS: Final = 20_000


def by_list(report: Unmatched) -> list[Unmatched]:
    """Return a report about each list of the search."""
    return [report, cast("Unmatched", report["other_list"])] if "other_list" in report else [report]


def similar_values(report: Unmatched) -> dict[str, list[str]]:
    """Return the near matches that are left out, by value."""
    return next((part["similar"] for part in by_list(report) if "similar" in part), {})


def has_unchecked_near_matches(report: Unmatched) -> bool:
    """Return whether a value that resembles the value of a job may still have a job of its own."""
    return any(part.get("similar", {}).keys() & part["unchecked"] for part in by_list(report))


async def look_up(
    conn: Connection, job_filter: JobFilter, eligible: sql.Composable, params: Params
) -> tuple[JobFilter, Unmatched, list[str]]:
    """Compare a filter's list with the `eligible` jobs. Raises ValidationError for an unknown list.

    Returns an equivalent filter, which has the ids of the jobs if they are few, the report, and
    a warning if the search for near matches is unfinished.
    """
    await listed_jobs.check_list(conn, job_filter)

    async def compare(listed: JobFilter) -> tuple[list[int], Unmatched, listed_jobs.Comparison]:
        statement = run.statement("counting/list_eligible").format(
            key=listed_jobs.key_of(listed), jobs=eligible, filter=compile_filter(job_filter).sql
        )
        rows = await run.rows_of(conn, statement, {**params, "ids_max": BY_ID_MAX_JOBS + 1})
        matched = {row["value"] for row in rows}
        values = await listed_jobs.values_of(conn, listed)
        others = [value for value in values if value not in matched]
        in_any_state = listed_jobs.in_any_state(listed)
        compared = await listed_jobs.compare(conn, in_any_state, others, PRESENT_MAX_MS)
        report = _with_masked_values(_unmatched_report(listed, others, compared))
        return [job_id for row in rows for job_id in row["ids"]], report, compared

    ids, report, compared = await compare(job_filter)
    if listed_jobs.has_two_lists(job_filter):
        _, of_ids, _ = await compare(listed_jobs.only_ids(job_filter))
        report = _of_both(job_filter, report, of_ids)
    narrowed = (
        job_filter.model_copy(update={"ids": ids}) if len(ids) <= BY_ID_MAX_JOBS else job_filter
    )
    return narrowed, report, near_matches.unfinished(compared)


def _of_both(job_filter: JobFilter, of_values: Unmatched, of_ids: Unmatched) -> Unmatched:
    """Return the report about the longer list, with that about the other one inside it."""
    if listed_jobs.main_list(job_filter).args_in is None:
        return of_ids | {"other_list": dict(of_values)}
    return of_values | {"other_list": dict(of_ids)}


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
    reports = [report for part in parts for report in by_list(part)]
    first, *others = (
        _merged([report for report in reports if report["path"] == listed["path"]], is_complete)
        for listed in by_list(parts[0])
    )
    return first | {"other_list": dict(others[0])} if others else first


def _merged(parts: Sequence[Unmatched], is_complete: bool) -> Unmatched:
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


async def of_operation(conn: Connection, operation_id: UUID | str) -> Unmatched:
    """Return the report that the scan of an operation made.

    Raises NotFound, Conflict if there is no report, and Forbidden for a hidden argument.
    """
    row = await run.row(conn, "counting/unmatched", {"id": as_uuid(operation_id)})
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
    lists = JobFilter.model_construct(**row.pop("lists"))
    if row["path"] is not None:
        refuse_hidden_fields(JobFilter.model_construct(args_in={"path": row["path"]}))
        if hidden_in_lists.get().may_hide(row["path"]):  # as in the operation's filter
            row |= {reason: [MASKED] * len(row[reason]) for reason in REASONS if reason in row}
    report = _with_masked_values(row | {"unchecked": []})
    if listed_jobs.has_two_lists(lists):  # the scan has only compared the values
        ids = await listed_jobs.values_of(conn, listed_jobs.only_ids(lists))
        params = {"id": as_uuid(operation_id), "ids": list(map(int, ids))}
        of_ids: Row = {"path": None, **{reason: [] for reason in REASONS}}
        for other in await run.rows(conn, "run/ids_without_item", params):
            of_ids["not_eligible" if other["has_job"] else "no_job"].append(other["value"])
        report = _of_both(lists, report, _with_masked_values(of_ids))
    return remarks.added(report, [ERASED] if is_erased else [])


def _with_masked_values(report: Row) -> Unmatched:
    is_hidden = report["path"] and is_hidden_path(hidden_in_lists.get(), "arg", report["path"])
    show = (lambda _: MASKED) if is_hidden else shown_value
    shown: Row = {reason: list(map(show, report[reason])) for reason in REASONS}
    if "similar" in report:
        shown["similar"] = {
            show(value): list(map(show, keys)) for value, keys in report["similar"].items()
        }
    return cast("Unmatched", report | shown)


def as_csv(report: Unmatched) -> bytes:
    """Return a report as a table that `--values-from` and `--ids-from` read."""
    rows = [{"value": value, "reason": reason} for reason in REASONS for value in report[reason]]
    return CSV.head([report["path"] or "job_id", "reason"]) + CSV.rows(rows, ["value", "reason"])
