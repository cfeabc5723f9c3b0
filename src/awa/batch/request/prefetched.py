"""Find the jobs of a search that workers may only have prefetched.

The database shows a prefetched job as running. A hold makes its worker hand it back, and it would
start when the hold ends. So an operation with a hold also changes these jobs, although its preview
couldn't tell them from the jobs that have started.
"""

from dataclasses import replace

from psycopg import sql

from awa.batch.request.candidates import Candidates
from awa.batch.request.plan import Bound, ParsedOperation
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.states import JobState


def candidates(operation: ParsedOperation, jobs: Candidates) -> Candidates | None:
    """Return the running jobs that would be among `jobs` if their workers handed them back.

    Returns None if `jobs` has them already, or if a comparison of the waiting jobs decides.
    """
    search = operation.filter
    named = [search.state] if search.state else search.states
    selected = operation.spec.states.intersection(named or JobState)
    if JobState.AVAILABLE not in selected or JobState.RUNNING in selected:
        return None
    if jobs.before_comparison or not operation.follows_attempts:
        return None
    claimed = sql.SQL("({})").format(run.statement("request/claimed_jobs"))
    return replace(jobs, jobs=claimed, params={**jobs.params, "among": jobs.among})


def announced(operation: ParsedOperation, jobs: Candidates) -> Candidates | None:
    """Return the jobs that an operation with the default hold can change besides `jobs`."""
    return candidates(operation, jobs) if operation.spec.holds_by_default else None


async def count(conn: Connection, claimed: Candidates | None) -> tuple[int, Bound]:
    """Return the number of the announced jobs, and their bound."""
    if claimed is None:
        return 0, Bound()
    (row,) = await claimed.read(conn, "request/count_claimed")
    return row["jobs"], Bound(row["last_id"], row["last_at"])


async def handed_back(conn: Connection, announced: int, claimed: str | None) -> int:
    """Return how many announced jobs may be back, if the multirange `claimed` has the others."""
    still_claimed: int = await run.value(conn, "awa.positions_in", {"ranges": claimed or "{}"})
    return max(0, announced - still_claimed)
