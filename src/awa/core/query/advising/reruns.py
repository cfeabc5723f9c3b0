"""Name the copies that reruns have made of a job, and keep retries from repeating their work."""

from typing import Annotated, Final, TypedDict

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.change import check_job_id
from awa.core.fleet.gather import Target, gather
from awa.core.query.filter import JobFilter
from awa.core.states import state_in_words

COPIES_MAX_COUNT: Final = 10
TIE: Final = "copied"
NOT_COPIED: Final = f"-is:{TIE}"


class JobCopy(TypedDict):
    """A job that a rerun has made of another job."""

    id: int
    state: Annotated[str | None, "null once the copy has been deleted"]


async def copies_of(conn: Connection, job_id: int) -> list[JobCopy]:
    """Return the latest copies of a job, newest first."""
    rows = await run.rows(conn, "advising/copies", {"id": job_id, "max_rows": COPIES_MAX_COUNT})
    return [{"id": row["id"], "state": row["state"]} for row in rows]


def describe(copies: list[JobCopy], original: str = "it") -> str:
    """Return the sentence that names the copies."""
    jobs = (
        f"job {copy['id']} ({state_in_words(copy['state']) if copy['state'] else 'deleted'})"
        for copy in copies
    )
    return f"A rerun has copied {original} to {', '.join(jobs)}."


async def retry_warning(conn: Connection, job_id: int) -> str | None:
    """Return what to confirm before a retry, if the job or its failed workflow has a copy."""
    original = await run.value(conn, "advising/retried_original", {"id": check_job_id(job_id)})
    if original is None or not (copies := await copies_of(conn, original)):
        return None
    name = f"job {job_id}" if original == job_id else f"this job's workflow {original}"
    return f"{describe(copies, name)} A retry can do the same work twice."


async def should_exclude(target: Target, search: JobFilter | None = None) -> bool:
    """Return whether a suggested retry needs `NOT_COPIED`, unless its search has decided that.

    Most suggestions go without the term, which costs a look-up for each job.
    """
    if search and TIE in (*(search.ties or ()), *(search.ties_none or ())):
        return False
    found = await gather(target, lambda _, conn: run.value(conn, "awa.has_rerun_from_step"))
    return any(found.check().results.values())
