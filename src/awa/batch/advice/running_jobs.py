"""Warn about the jobs that run or are between attempts, which an operation misses or can't stop."""

from functools import partial
from typing import Final

from awa.batch.consequences.change import Change
from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.effects import Effect
from awa.batch.selecting.candidates import Candidates, Counts, count_of, matching
from awa.batch.selecting.time_limits import rows_if_quick
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded

THREAD_GOES_ON: Final = (
    "A def task in a thread goes on until it returns or checks job.is_cancelled()."
)
_RUNNING_STAY: Final = Coded(
    Code.RUNNING_STAY,
    "Some of the matching jobs are running. A job that is running isn't cancelled, and "
    "keeps retrying if it fails.",
)
MISSES_RUNNING: Final = Coded(
    Code.MISSES_RUNNING, f"{_RUNNING_STAY} To cancel such jobs too, add --running."
)


def warnings(change: Change, jobs: Candidates, ineligible: Counts | None) -> list[str]:
    """Warn if a cancellation lacks the option `running`, which a continuation can't add."""
    if not _misses_running(change, ineligible):
        return []
    return [MISSES_RUNNING if jobs.among is None else _RUNNING_STAY]


def about_handlers(spec: Kind, selected_by_state: Counts) -> list[str]:
    """Warn if an operation cancels jobs that run now, because that can't interrupt a thread."""
    if Effect.STOPS not in spec.effect or not selected_by_state.get(JobState.RUNNING):
        return []
    text = f"The handlers of the running jobs are asked to stop. {THREAD_GOES_ON}"
    return [Coded(Code.HANDLERS_GO_ON, text)]


def _misses_running(change: Change, ineligible: Counts | None) -> bool:
    """Return whether the option `running` would catch jobs that run now."""
    job_filter = change.filter
    spec = change.spec
    if job_filter is None or change.is_rule or JobState.RUNNING not in spec.eligible - spec.states:
        return False
    if job_filter.state or (job_filter.states and JobState.RUNNING not in job_filter.states):
        return False
    return JobState.RUNNING in (ineligible or ())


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
    rows = await rows_if_quick(conn, partial(jobs.read, conn, jobs.counts))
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
    return [] if count == 0 else [text]
