"""Find out whether `args_contains` misses jobs because Django's arguments are in `kwargs`."""

from typing import Final

from awa.core.db.reading import bounded
from awa.core.db.run import Connection
from awa.core.errors import TooSlow
from awa.core.query.advising.exclusions import has_job
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import hidden_from_filters

CHECK_MAX_MS: Final = 2_000
HINT: Final = (
    'The arguments of a Django task are in kwargs. To select its jobs, write args:{"kwargs":{…}}, '
    'or {"kwargs": {…}} in args_contains.'
)


async def are_missed(conn: Connection, job_filter: JobFilter) -> bool:
    """Return whether a short search finds no job, but does find one inside `kwargs`."""
    if not job_filter.args_contains:
        return False
    inside = {"kwargs": job_filter.args_contains, "positional": []}
    _, is_hidden = hidden_from_filters.get().value(inside)
    if is_hidden:  # the hint would confirm a guess
        return False
    meant = job_filter.model_copy(update={"args_contains": inside})
    try:
        async with bounded(conn, "checking the arguments", "try again", max_ms=CHECK_MAX_MS):
            return not await has_job(conn, job_filter) and await has_job(conn, meant)
    except TooSlow:
        return False
