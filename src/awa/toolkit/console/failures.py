"""The failed attempts and their causes, for the overview and the pages of queues and kinds."""

from collections.abc import Sequence
from typing import Final

from fastapi import Request

from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter
from awa.core.query.finding.causes import Cause, causes, common_message, examples
from awa.toolkit.console import charts
from awa.toolkit.fleet import Target, each
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.shares import Use

CACHE_MAX_AGE_S: Final = 5.0


async def recent_causes(
    request: Request, *, queue: str | None = None, kind: str | None = None, keep_s: float = 0
) -> list[Cause] | None:
    """Return the rows for the Jinja macro `causes`, or None if reading them takes too long.

    They are reused for `CACHE_MAX_AGE_S`, or for `keep_s` if that is longer.
    """
    context = served(request)
    # A caller can request any queue or kind, so these reads count towards its share of the pool.
    actor = actor_of(request) if queue or kind else None

    async def read() -> list[Cause] | None:
        try:
            async with context.transaction(Use.READ, actor, read_only=True) as conn:
                return await causes(conn, queue=queue, kind=kind)
        except TooSlow:
            return None

    return await context.recent.get(("causes", queue, kind), max(CACHE_MAX_AGE_S, keep_s), read)


async def example_error(
    target: Target, job_filter: JobFilter | None, job_ids: Sequence[int] = ()
) -> str | None:
    """Return a message to show instead of the filter's fingerprint, if it has one.

    The message comes from the jobs with `job_ids`, or else from a sample of failures.
    """
    if job_filter is None or job_filter.error_fingerprint is None:
        return None
    errors = await each(target, lambda conn: examples(conn, job_filter, job_ids))
    return common_message([error for part in errors.values() for error in part])


def failed_attempts(rates: charts.Row) -> float | None:
    """Return the failed attempts per second, whether their jobs are retried or not."""
    failed: float | None = rates["failed_per_s"]
    return None if failed is None else failed + rates["retried_per_s"]
