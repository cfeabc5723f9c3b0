"""Compare recent failures with successes, and offer to hold or retry what stands out."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Annotated, Final, NotRequired

from typing_extensions import TypedDict

from awa.core.db.reading import clock
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field
from awa.core.fleet.gather import Gathered, as_databases, gather, is_fleet
from awa.core.query import operations
from awa.core.query.advising import reruns
from awa.core.query.filter import JobFilter
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import NO_MASK, Mask
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.searching.narrowing import narrowed
from awa.core.query.searching.search_text import write
from awa.core.units.formatting import Count, counted, quantity, share, total
from awa.core.units.times import InvalidTime, typed_time
from awa.jobs.causes import attempts
from awa.jobs.causes.attempts import Drawn, Period
from awa.jobs.causes.contrast import PLACES, Attempt, Contrast, Trait, contrasts
from awa.jobs.causes.groups import label
from awa.toolkit.fleet import Target

RECENT: Final = timedelta(hours=1)
# With fewer failures or successes, the verdict says that the sample is small.
SMALL_SAMPLE_ROWS: Final = 20
# The fields that select by how an attempt ended. A hold is for the jobs that have yet to fail.
_OUTCOME_FIELDS: Final = frozenset(
    {"state", "states", "release", "error_contains", "error_fingerprint", "dlq_reason"}
    | {
        f"{name}_{end}"
        for name in ("attempt", "failed_at", "finalized_at", "dlq_at")
        for end in ("gte", "lt")
    }
)
_FAILING_STATES: Final = ("failed", "retryable")

Since = datetime | timedelta | str | None


class Remedy(TypedDict):
    """The next steps. Each is null if it doesn't apply."""

    hold: Annotated[str | None, "the search for a rule that holds the jobs"]
    release: Annotated[str | None, "the release whose workers to pause"]
    retry: Annotated[str | None, "the search for the jobs to retry"]


class Finding(Remedy):
    """Values that failures have much more often than comparable successes."""

    sentence: str
    traits: Annotated[list[dict[str, str | bool]], "each with `by` and `value`, as in a count"]
    failure_share: float
    success_share: float
    p_value: Annotated[float, "at most this likely by chance, with all candidates considered"]
    caveat: str | None
    search: Annotated[str | None, "the search, narrowed to the traits"]


class Explanation(Remedy):
    """A comparison of failed attempts with successful ones.

    `hold`, `release` and `retry` suggest next steps for all failures. They are None if they don't
    apply, or if there are findings, which have their own next steps.

    Attributes:
        since: The start of the compared period.
        until: The end of the period, or None if it has no end.
        failures: The number of failed attempts that were compared, one for each job.
        successes: The number of successful attempts that were compared.
        failed_jobs: The count of all matching jobs that failed in the period.
        summary: A sentence that describes the sample.
        verdict: A sentence that says why there is no finding, or None.
        findings: The values that failures have much more often than comparable successes.
        hold: The search for a rule that holds the jobs.
        release: The release whose workers to pause.
        retry: The search for the jobs to retry.
        unreachable: In a fleet, the error of each database that was left out, by name.
    """

    since: datetime
    until: datetime | None
    failures: Annotated[int, "the failed attempts that were compared, one for each job"]
    successes: Annotated[int, "the successful attempts that were compared"]
    failed_jobs: Annotated[Count, "all matching jobs that failed in this time"]
    summary: Annotated[str, "a sentence about the sample"]
    verdict: Annotated[str | None, "a sentence about why there is no finding"]
    findings: list[Finding]
    unreachable: NotRequired[dict[str, str]]


@dataclass(frozen=True, slots=True)
class _Baseline:
    """The data from one database that a comparison of failures needs."""

    comparable: list[Row]
    """Successes of the kinds and queues that have failures."""
    others: list[Row]
    """Successes of all kinds and queues."""
    secrets: copies.Secrets
    """The hidden values of the failed jobs."""


def read_since(since: Since, zone: tzinfo | None = UTC) -> datetime | None:
    """Read a time, or a duration before now. Raises ValidationError."""
    try:
        return None if since is None else typed_time(since, datetime.now(UTC), zone, past=True)
    except InvalidTime as error:
        raise invalid_field("since", error.problem, hint=error.hint) from None
    except OverflowError:
        raise invalid_field("since", "is too long ago") from None


async def explain(
    target: Target, job_filter: JobFilter, *, mask: Mask, since: datetime | None = None
) -> Explanation:
    """Compare the failed attempts of the matching jobs with successful ones. Raises TooSlow.

    Without `since`, the period is the last hour. If nothing failed in that hour, the period is the
    time around the last failure.
    """
    job_filter = await operations.resolved(target, job_filter)
    period, failed = await _recent_failures(target, job_filter, since)
    drawn = failed.results

    failing = {
        name: borrow for name, borrow in as_databases(target).items() if _has_rows(drawn, name)
    }

    async def read(name: str, conn: Connection) -> _Baseline:
        rows = drawn[name].rows
        comparable, others = await attempts.successes(
            conn, job_filter, period, rows, share=len(failing)
        )
        hidden = NO_MASK if mask.shows_positional else mask
        secrets = await copies.secrets_of(conn, (row["id"] for row in rows), hidden)
        return _Baseline(comparable, others, secrets)

    succeeded = (await gather(failing, read)).check() if failing else Gathered({}, {})

    def compare() -> tuple[list[Attempt], list[Contrast]]:
        sample = [
            attempt
            for name, part in succeeded.results.items()
            for attempt in attempts.attempts_of(
                name, drawn[name].rows, part.comparable, part.others, mask, secrets=part.secrets
            )
        ]
        return sample, contrasts(sample)

    sample, findings = await asyncio.to_thread(compare)
    explanation = _explanation(job_filter, period, drawn, sample, findings, mask=mask)
    if failing and await reruns.should_exclude(failing, job_filter):
        remedies: list[Remedy] = [explanation, *explanation["findings"]]
        for remedy in remedies:
            if remedy["retry"]:
                remedy["retry"] = f"{remedy['retry']} {reruns.NOT_COPIED}"
    if is_fleet(drawn):
        explanation["unreachable"] = failed.unreachable | succeeded.unreachable
    return explanation


def _has_rows(drawn: Mapping[str, Drawn], name: str) -> bool:
    return name in drawn and bool(drawn[name].rows)


async def _recent_failures(
    target: Target, job_filter: JobFilter, since: datetime | None
) -> tuple[Period, Gathered[Drawn]]:
    async def draw(period: Period) -> Gathered[Drawn]:
        async def read(_: str, conn: Connection) -> Drawn:
            return await attempts.failures(
                conn, job_filter, period, share=len(as_databases(target))
            )

        return (await gather(target, read)).check()

    now = max((await gather(target, lambda _, conn: clock(conn))).check().results.values())
    period = Period(since or now.replace(microsecond=0) - RECENT)
    failed = await draw(period)
    if since is None and not any(drawn.rows for drawn in failed.results.values()):
        times = [drawn.newest for drawn in (await draw(Period())).results.values() if drawn.newest]
        if times:
            last = max(times).replace(microsecond=0)
            period = Period(last - RECENT, min(last + RECENT, now))
            failed = await draw(period)
    return period, failed


def _explanation(
    job_filter: JobFilter,
    period: Period,
    drawn: Mapping[str, Drawn],
    sample: Sequence[Attempt],
    findings: Sequence[Contrast],
    *,
    mask: Mask,
) -> Explanation:
    assert period.since is not None
    failures = [attempt for attempt in sample if attempt.has_failed]
    successes = len(sample) - len(failures)
    jobs = total(part.jobs for part in drawn.values())
    kinds = {attempt.kind for attempt in failures}
    only_kind = [Trait("kind", *kinds)] if len(kinds) == 1 else []
    remedy = _NO_REMEDY
    verdict = None
    if failures and not findings:
        remedy = _remedy(job_filter, period.since, only_kind, mask)
        verdict = _verdict(sample, len(failures))
        verdict += "".join(f" All failures have {_words(trait)}." for trait in only_kind)
    remarks = _remarks(drawn, sample)
    return {
        "since": period.since,
        "until": period.until,
        "failures": len(failures),
        "successes": successes,
        "failed_jobs": jobs,
        "summary": " ".join([_summary(period, len(failures), successes, jobs), *remarks]),
        "verdict": verdict,
        "findings": [_finding(job_filter, period.since, contrast, mask) for contrast in findings],
        "hold": remedy["hold"],
        "release": remedy["release"],
        "retry": remedy["retry"],
    }


def _summary(period: Period, failures: int, successes: int, jobs: Count) -> str:
    since, until = (
        at and f"{at.astimezone(UTC):%Y-%m-%d %H:%M} UTC" for at in (period.since, period.until)
    )
    when = f"from {since} to {until}" if until else f"since {since}"
    if not failures:
        if jobs.exact:
            return f"No attempt has failed {when}."
        return f"No attempt in a sample of these jobs has failed {when}."
    is_whole = jobs == Count(failures)
    of_all = "" if is_whole else f" (a sample of {counted(jobs)})"
    return (
        f"Compared {quantity(failures, 'failed attempt')}{of_all} with "
        f"{quantity(successes, 'successful attempt')} {when}."
    )


def _remarks(drawn: Mapping[str, Drawn], sample: Sequence[Attempt]) -> Iterator[str]:
    counts = [f"{counted(part.jobs)} in {name}" for name, part in drawn.items() if part.rows]
    if counts and is_fleet(drawn):
        yield f"Failures by database: {', '.join(counts)}."
    # Failed jobs are kept longer than completed ones.
    first_s = min((attempt.at_s for attempt in sample if not attempt.has_failed), default=0.0)
    if early := sum(attempt.at_s < first_s - RECENT.total_seconds() for attempt in sample):
        yield (
            f"{early:,} of the failures happened before the oldest success, so the comparison "
            "may mislead."
        )


def _verdict(sample: Sequence[Attempt], failures: int) -> str:
    comparable = sum(attempt.is_alike and not attempt.has_failed for attempt in sample)
    if not comparable:
        return "Nothing stands out, because no job of the same kind and queue has succeeded."
    if min(failures, comparable) < SMALL_SAMPLE_ROWS:
        fewer = "failures" if failures < comparable else "successes of the same kind and queue"
        return f"Nothing stands out, but there are few {fewer} to compare."
    return (
        "Nothing stands out: no tag, argument, release, kind or queue is clearly more common "
        "among the failures."
    )


def _finding(job_filter: JobFilter, since: datetime, contrast: Contrast, mask: Mask) -> Finding:
    *first, last = map(_words, contrast.traits)
    traits = f"{', '.join(first)} and {last}" if first else last
    failures = _percent(contrast.failure_share)
    successes = _percent(contrast.success_share)
    caveat = "Few other jobs ran at the same time, so an outage could look the same."
    return {
        "sentence": (
            f"{failures} of these failures have {traits}, against {successes} of the successes."
        ),
        "traits": [trait._asdict() for trait in contrast.traits],
        "failure_share": contrast.failure_share,
        "success_share": contrast.success_share,
        "p_value": contrast.p_value,
        "caveat": None if contrast.is_concurrent else caveat,
        "search": _search(job_filter, contrast.traits, mask),
        **_remedy(job_filter, since, contrast.traits, mask),
    }


def _percent(fraction: float) -> str:
    """Format a percentage with an ordinary space, for a sentence that is also part of JSON."""
    return share(fraction, 1).replace("\N{NO-BREAK SPACE}", " ")


def _words(trait: Trait) -> str:
    value = label(trait.value)
    if trait.sort == "arg":
        return f"the argument {trait.by.removeprefix('arg:')}={value}"
    return {"tags": "the tag", "release": "release"}.get(trait.by, f"the {trait.by}") + f" {value}"


_NO_REMEDY: Final[Remedy] = {"hold": None, "release": None, "retry": None}


def _remedy(job_filter: JobFilter, since: datetime, traits: Sequence[Trait], mask: Mask) -> Remedy:
    """Return the next steps. A hold can't select a release, so for a whole kind or queue it would
    also stop the work of healthy releases.
    """
    release = next(
        (str(trait.value) for trait in traits if trait.by == "release"), job_filter.release
    )
    hold_traits = [trait for trait in traits if trait.by != "release"]
    if release and all(trait.by in PLACES for trait in hold_traits):
        hold_traits = []
    scope = job_filter.only(attempts.SCOPE_FIELDS)
    # Without a field such as the ids, the hold would cover jobs that the search has left out.
    used = {name for part in (job_filter, *job_filter.exclusions) for name in part.given()}
    keeps_search = used <= attempts.SCOPE_FIELDS | _OUTCOME_FIELDS | {"exclude"}
    can_hold = hold_traits and keeps_search and not scope.stored_lists()
    return {
        "hold": _search(scope, hold_traits, mask) if can_hold else None,
        "release": release,
        "retry": _search(_failed_since(job_filter, since), traits, mask),
    }


def _failed_since(job_filter: JobFilter, since: datetime) -> JobFilter:
    """Narrow a filter to the failures that were compared, and later ones."""
    fields = job_filter.given()
    states = [job_filter.state] if job_filter.state else job_filter.states
    if states is None:
        fields["states"] = list(_FAILING_STATES)
    # Jobs in other states have no time of failure, so the operator's own choice of states stands.
    if all(state in _FAILING_STATES for state in states or ()):
        fields["failed_at_gte"] = max(since, job_filter.failed_at_gte or since)
    return JobFilter.parse(fields)


def _search(job_filter: JobFilter, traits: Sequence[Trait], mask: Mask) -> str | None:
    """Return the filter with these traits as a search, unless that would repeat a hidden value."""
    fields = job_filter.to_json()
    text: str | None = write(job_filter) if masked_filter(fields, mask) == fields else None
    for trait in traits:
        text = None if text is None else narrowed(text, *trait)
    return text
