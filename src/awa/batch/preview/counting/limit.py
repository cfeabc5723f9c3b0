"""What `max_jobs` changes about a preview."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import accumulate, pairwise

from awa.batch.preview.counting.tally import Tally
from awa.batch.request import consequence_counts as cases
from awa.batch.request.candidates import Candidates
from awa.batch.request.consequence_counts import Counted
from awa.batch.request.consequences.change import Change
from awa.batch.request.time_limits import PREVIEW_MAX_MS
from awa.core.db.run import Connection
from awa.core.fleet.gather import Databases, gather, only


def shares(max_jobs: int | None, jobs: Mapping[str, int]) -> Mapping[str, int | None]:
    """Divide a limit in proportion to the matching jobs. Databases without a share get no part."""
    if max_jobs is None:
        return dict.fromkeys(jobs)
    weights = list(jobs.values()) if any(jobs.values()) else [1] * len(jobs)
    # Rounding the running totals, and not each share, makes the shares add up to the limit.
    ends = [0, *(max_jobs * upto // sum(weights) for upto in accumulate(weights))]
    sizes = [end - start for start, end in pairwise(ends)]
    return {name: size for name, size in zip(jobs, sizes, strict=True) if size > 0}


async def limited_parts(
    databases: Databases, parts: Mapping[str, Tally], max_jobs: int
) -> dict[str, Tally]:
    """Return the parts that exceed their share of a limit, with the consequences of that share."""
    totals = {name: part.summary["total_matched"] for name, part in parts.items()}
    allowed = shares(max_jobs, totals)
    exceeded = {name: share for name, share in allowed.items() if share and share < totals[name]}

    async def recount(name: str, conn: Connection) -> Tally:
        part = parts[name]
        share = exceeded[name]
        async with part.jobs.reading(conn, PREVIEW_MAX_MS):
            counted = await _recounted(conn, part.change, part.jobs, part.cases, share)
        return replace(part, cases=counted)

    return (await gather(only(databases, exceeded), recount)).check().results if exceeded else {}


async def _recounted(
    conn: Connection, change: Change, jobs: Candidates, counted: Sequence[Counted], max_jobs: int
) -> list[Counted]:
    """Count the cases about other jobs again, because a limit leaves more jobs behind.

    The other cases can only apply to fewer jobs, and keep the numbers of the whole selection.
    """
    if not any(case.applied.case.counts_others for case in counted):
        return list(counted)
    (oldest,) = await jobs.read(conn, "counting/oldest", max_jobs=max_jobs)
    oldest_jobs = jobs.only(oldest["ids"])
    hints = await cases.hints_of(conn, change, oldest_jobs)
    again = {
        case.applied: case
        for case in await cases.count(conn, change, oldest_jobs, hints, max_jobs)
        if case.applied.case.counts_others and case.jobs
    }
    return [again.get(case.applied, case) for case in counted]
