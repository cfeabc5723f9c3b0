"""Count the jobs that a filter leaves out because it can't evaluate their arguments."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any
from uuid import UUID

from psycopg import sql

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.filter import COMPARING_FIELDS, JobFilter
from awa.core.query.sql import Predicate, compile_filter
from awa.core.query.text_hints import MAY_BE_UNREADABLE
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded


def condition(job_filter: JobFilter, *, ids: bool = True) -> Predicate:
    """Select the jobs that match the rest of a filter, and whose arguments can't be evaluated."""
    full_filter = compile_filter(job_filter, ids=ids)
    rest = compile_filter(
        job_filter.only(JobFilter.model_fields.keys() - COMPARING_FIELDS), ids=ids
    )
    params: dict[str, Any] = {"f_args_match": job_filter.args_match}
    params |= {
        name: path for name, path in full_filter.params.items() if name.endswith("_args_match")
    }
    unsure = sql.SQL(" OR ").join(
        run.statement("request/is_unsure").format(
            path=sql.Placeholder(name), may_be_unreadable=sql.SQL(MAY_BE_UNREADABLE)
        )
        for name in params
    )
    text = run.statement("request/is_unchecked").format(
        rest=rest.sql, unsure=unsure, filter=full_filter.sql
    )
    params["f_parses_large"] = job_filter.large_args is not None
    return replace(full_filter, sql=text, params=full_filter.params | params)


async def count(
    conn: Connection, job_filter: JobFilter, jobs: sql.Composable, params: Mapping[str, Any]
) -> int:
    """Count the unchecked jobs among the eligible `jobs` of a preview."""
    predicate = condition(job_filter)
    statement = run.statement("request/count_unchecked").format(jobs=jobs, unchecked=predicate.sql)
    (row,) = await run.rows_of(conn, statement, {**params, **predicate.params})
    return int(row["jobs"])


def noting(predicate: Predicate, job_filter: JobFilter, states: Iterable[str]) -> Predicate:
    """Return the condition of a scan, which also notes the unchecked jobs in these states."""
    if not job_filter.compares_args:
        return predicate
    unchecked = condition(job_filter, ids=False)
    text = run.statement("request/or_note_unchecked").format(
        filter=predicate.sql, unchecked=unchecked.sql
    )
    params = unchecked.params | predicate.params | {"f_eligible": sorted(states)}
    return replace(predicate, sql=text, params=params)


async def store_total(conn: Connection, operation_id: UUID, job_filter: JobFilter) -> None:
    """Store the number of noted jobs with the operation, at the end of its scan."""
    if job_filter.compares_args:
        await run.count(conn, "request/total_unchecked", {"id": operation_id})


def warnings(jobs: int | None) -> list[str]:
    """Return the sentence about this number of unchecked jobs, if there are any."""
    if not jobs:
        return []
    them = "it" if jobs == 1 else "them"
    warning = (
        f"The filter can't evaluate the arguments of {quantity(jobs)}, and leaves {them} out. "
        "Such arguments are very large (add large:include), "
        "aren't stored as plain JSON, or have a value of another type than the filter compares. "
        "Select these jobs by tag, by id or with anywhere:VALUE."
    )
    return [Coded(Code.UNCHECKED_JOBS, warning, jobs=jobs)]
