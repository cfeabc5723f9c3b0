"""The searches with which an explanation offers to list, hold and retry jobs."""

from collections.abc import Collection, Sequence
from typing import Annotated, Final, TypedDict

from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import Mask
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.searching.narrowing import narrowed
from awa.core.query.searching.search_text import write
from awa.jobs.causes.attempts import SCOPE_FIELDS
from awa.jobs.causes.contrast import PLACES, Attempt, Trait, have_recovered
from awa.jobs.causes.period import Period

# The fields that select by how an attempt ended. A hold is for the jobs that have yet to fail.
_OUTCOME_FIELDS: Final = frozenset(
    {"state", "states", "release", "error_contains", "error_fingerprint", "dlq_reason"}
    | {
        f"{name}_{end}"
        for name in ("attempt", "failed_at", "errored_at", "finalized_at", "dlq_at")
        for end in ("gte", "lt")
    }
)
FAILING_STATES: Final = ("failed", "retryable")


class Remedy(TypedDict):
    """The next steps. Each is null if it doesn't apply."""

    hold: Annotated[str | None, "the search for a rule that holds the jobs"]
    release: Annotated[str | None, "the release whose workers to pause"]
    retry: Annotated[str | None, "the search for the jobs to retry"]


def drop_needless(
    remedy: Remedy, failures: Sequence[Attempt], idle_releases: Collection[str], *, is_whole: bool
) -> list[str]:
    """Remove the steps that can't help these failures any more, and return sentences on why.

    Unless the sample `is_whole`, other jobs may still need the retry.
    """
    notes = []
    states = {failure.job_state for failure in failures}
    if states <= {"completed", "cancelled"} and is_whole:
        remedy["retry"] = None
    if have_recovered(failures):
        remedy["hold"] = None
        jobs = "These jobs" if is_whole else "The jobs in the sample"
        or_cancelled = " or were cancelled" if "cancelled" in states else ""
        notes.append(f"{jobs} have recovered{or_cancelled}.")
    if remedy["release"] in idle_releases:
        remedy["release"] = None
        notes.append("The release has no live worker.")
    return notes


def hold_search(job_filter: JobFilter, traits: Sequence[Trait], mask: Mask) -> str | None:
    """Return the search for a hold. It can't select a release, so for a whole kind or queue it
    would also stop the work of healthy releases.
    """
    hold_traits = [trait for trait in traits if trait.by != "release"]
    has_release = job_filter.release or len(hold_traits) < len(traits)
    if has_release and all(trait.by in PLACES for trait in hold_traits):
        return None
    scope = job_filter.only(SCOPE_FIELDS)
    # Without a field such as the ids, the hold would cover jobs that the search has left out.
    used = {name for part in (job_filter, *job_filter.exclusions) for name in part.given()}
    keeps_search = used <= SCOPE_FIELDS | _OUTCOME_FIELDS | {"exclude"}
    can_hold = hold_traits and keeps_search and not scope.stored_lists()
    return search(scope, hold_traits, mask) if can_hold else None


def retry_search(
    job_filter: JobFilter, period: Period, traits: Sequence[Trait], mask: Mask
) -> str | None:
    """Return the search for the jobs that failed in the period, and are still failing."""
    searched = [job_filter.state] if job_filter.state else job_filter.states or FAILING_STATES
    states = [state for state in FAILING_STATES if state in searched]
    if not states:
        return None
    if job_filter.errored_at_gte is None and period.until == job_filter.failed_at_lt:
        # No job can have failed again after the period, so the time of its last failure is enough.
        fields = job_filter.given() | {"failed_at_gte": period.since}
    else:
        fields = errored_in(job_filter, period).given()
    if job_filter.state is None:
        fields["states"] = states
    return search(JobFilter.parse(fields), traits, mask)


def errored_in(job_filter: JobFilter, period: Period) -> JobFilter:
    """Narrow a filter to the jobs with an error in the period."""
    bounds = {"errored_at_gte": period.since, "errored_at_lt": period.until}
    return job_filter.model_copy(update=bounds)


def selecting(traits: Sequence[Trait], failures: Sequence[Attempt]) -> tuple[list[Trait], int]:
    """Return the traits that select the jobs of a finding now, and how many jobs they miss.

    `release:` selects by a job's last attempt, so it misses the jobs that have since run on another
    release. It is then left out, unless that would add other jobs among these `failures`.
    """
    lasting = [trait for trait in traits if trait.by != "release"]
    if len(lasting) == len(traits):
        return lasting, 0
    found = [failure for failure in failures if failure.has_all(traits)]
    missed = sum(failure.last_release != failure.release for failure in found)
    if missed and sum(failure.has_all(lasting) for failure in failures) == len(found):
        return lasting, 0
    return list(traits), missed


def search(job_filter: JobFilter, traits: Sequence[Trait], mask: Mask) -> str | None:
    """Return the filter with these traits as a search, unless that would repeat a hidden value."""
    fields = job_filter.to_json()
    text: str | None = write(job_filter) if masked_filter(fields, mask) == fields else None
    for trait in traits:
        text = None if text is None else narrowed(text, *trait)
    return text
