"""Decide whether `hold_jobs` would hold the jobs of a filter, before anybody proposes it.

The submission has the last word, in `awa.check_rule`. Filters are given as JSON.
"""

from collections.abc import Mapping
from typing import Any, Final

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import ValidationError
from awa.core.query.field import Trait
from awa.core.query.fields import FIELDS
from awa.core.query.paths import PATH_FIELDS
from awa.core.states import WAITING_STATES

OPTION: Final = "--hold-jobs"

_SUITABLE: Final = {
    name
    for name, field in FIELDS.items()
    if field.can_hold and Trait.NOT_WAITING not in field.traits
}
_SURELY_EXCLUDABLE: Final = {
    name for name in _SUITABLE if not FIELDS[name].refusal and Trait.ARGS not in FIELDS[name].traits
} - PATH_FIELDS.keys()


async def is_possible(conn: Connection, job_filter: Mapping[str, Any]) -> bool:
    """Return whether the database accepts the hold, and the filter selects jobs that can start."""
    if is_surely_possible(job_filter):
        return True
    if not _has_suitable_fields(job_filter):
        return False
    params = {
        "predicate": job_filter.get("args_match"),
        "exclusions": Jsonb(job_filter.get("exclude", [])),
    }
    try:
        async with conn.transaction():
            await run.row(conn, "batch/check_hold", params)
    except ValidationError:
        return False
    return True


def is_surely_possible(job_filter: Mapping[str, Any]) -> bool:
    """As `is_possible`, but false for the values that only the database can judge."""
    excluded = [name for exclusion in job_filter.get("exclude", ()) for name in exclusion]
    return (
        _has_suitable_fields(job_filter)
        and "args_match" not in job_filter
        and _SURELY_EXCLUDABLE.issuperset(excluded)
    )


def _has_suitable_fields(job_filter: Mapping[str, Any]) -> bool:
    states = [job_filter["state"]] if "state" in job_filter else job_filter.get("states")
    if states and WAITING_STATES.isdisjoint(states):
        return False
    return _SUITABLE.issuperset(job_filter)
