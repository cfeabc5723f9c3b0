"""Warn about the jobs that a search misses, because they run or are between attempts."""

from functools import partial
from typing import Final

from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.request.candidates import count_of, matching
from awa.batch.request.time_limits import rows_if_quick
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded

THREAD_GOES_ON: Final = (
    "A def task in a thread goes on until it returns or checks job.is_cancelled()."
)


async def between_states(conn: Connection, spec: Kind, job_filter: JobFilter) -> list[str]:
    """Warn about the jobs that a search for a state misses, because retries pass through three."""
    searched_states = {job_filter.state} if job_filter.state else set(job_filter.states or JobState)
    missed_states = {JobState.AVAILABLE, JobState.RUNNING, JobState.RETRYABLE} - searched_states
    means_retries = JobState.RETRYABLE in searched_states and JobState.AVAILABLE in spec.states
    if not (missed_states and (means_retries or getattr(spec, "running", False))):
        return []
    wider = {
        "state": None,
        "states": sorted(missed_states),
        "attempt_gte": job_filter.attempt_gte or 1,
    }
    jobs = matching(Cancel(running=True), job_filter.model_copy(update=wider))
    rows = await rows_if_quick(conn, partial(jobs.count, conn))
    count = None if rows is None else count_of(rows)[0].jobs
    # Without any state, the search would also select scheduled or ended jobs.
    states = ",".join(sorted(searched_states | (missed_states & spec.states)))
    terms = f"state:{states}" if job_filter.attempt_gte else f"attempt:>=1 state:{states}"
    text = (
        f"The state in the search leaves out {quantity(count) if count else 'any jobs'} in an "
        "attempt or between attempts."
    )
    if missed_states & spec.states:
        text += f" To select such jobs too, replace it with {terms}."
    return [] if count == 0 else [Coded(Code.NEAR_MISSES, text, jobs=count)]
