"""Check the operations that a filter names with `operation_id`.

In a fleet, only all databases together show what a short id means, and whether an id is unknown. So
each request resolves its filter first. If a record is purged after that, the term matches no job,
even if it is negated.
"""

from typing import Any, Final

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import ValidationError, invalid_field
from awa.core.fleet.gather import Target, gather
from awa.core.query.access import as_permitted
from awa.core.query.filter import JobFilter, operation_ids

_FIELD: Final = "operation_id"


async def resolved(target: Target, job_filter: JobFilter) -> JobFilter:
    """Return the caller's filter with the whole id of each operation, and `as_permitted`.

    Raises ValidationError for an unknown, ambiguous or purged id, and DatabaseError if the
    operation may be in an unreachable database.
    """
    return (await resolve(target, job_filter))[0]


async def resolve(target: Target, job_filter: JobFilter) -> tuple[JobFilter, list[str]]:
    """As `resolved`, and also return a remark for each operation that hasn't ended."""
    job_filter = as_permitted(job_filter)
    if not operation_ids(job_filter):
        return job_filter, []
    operations = {name: await _find(target, name) for name in operation_ids(job_filter)}

    def with_whole_id(fields: dict[str, Any]) -> dict[str, Any]:
        return fields | {_FIELD: operations[fields[_FIELD]]["id"]} if _FIELD in fields else fields

    fields = with_whole_id(job_filter.given())
    if job_filter.exclude:
        fields["exclude"] = [with_whole_id(part) for part in job_filter.exclude]
    remarks = [
        f"Operation {name} or a continuation hasn't ended. The term operation: covers only the "
        "jobs that have been changed so far."
        for name, operation in operations.items()
        if operation["is_active"]
    ]
    return job_filter.model_copy(update=fields), remarks


async def check_kept(conn: Connection, job_filter: JobFilter) -> None:
    """Raise ValidationError if this database has purged an operation of a resolved filter."""
    for name in operation_ids(job_filter):
        if await run.value(conn, "awa.operation_chain", {"id": name}) is None:
            raise _purged(name)


async def _find(target: Target, name: str) -> Row:
    """Return the `id` of the operation with a whole or short id, and whether it `is_active`."""
    params = {"name": name}
    gathered = await gather(target, lambda _, conn: run.rows(conn, "query/operations", params))
    parts = [part for rows in gathered.check().results.values() for part in rows]
    ids = sorted({part["id"] for part in parts})
    if not ids:
        gathered.check_all(f"operation {name} may be there; try again later")
        hint = "awa bulk list shows the operations; a rule becomes one when it ends"
        raise invalid_field(_FIELD, f"there is no operation {name}", hint=hint)
    if len(ids) > 1:
        several = f"several operations begin with {name}: {', '.join(ids)}"
        raise invalid_field(_FIELD, several, hint="give more characters of the id")
    if any(part["is_purged"] for part in parts):
        raise _purged(name)
    return {"id": ids[0], "is_active": any(part["is_active"] for part in parts)}


def _purged(name: str) -> ValidationError:
    return invalid_field(
        _FIELD,
        f"the record of operation {name} or a continuation was purged, so its jobs are unknown",
        hint="select the jobs with other terms",
    )
