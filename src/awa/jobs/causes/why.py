"""Compare the failures and successes of a period, and offer to hold or retry what stands out."""

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final, NotRequired

from awa.core.db import run
from awa.core.db.reading import clock
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field
from awa.core.fleet.gather import Gathered, as_databases, gather, is_fleet
from awa.core.query import operations
from awa.core.query.advising import reruns
from awa.core.query.filter import JobFilter
from awa.core.query.finding import variants
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import NO_MASK, Mask
from awa.core.query.rule_values import one_line
from awa.core.units.formatting import Count, counted, quantity, share, total
from awa.jobs.causes import attempts, remedies
from awa.jobs.causes.attempts import Drawn, Successes
from awa.jobs.causes.contrast import (
    FAILURES_MIN_COUNT,
    Attempt,
    Contrast,
    Trait,
    contrasts,
    have_recovered,
)
from awa.jobs.causes.groups import label
from awa.jobs.causes.period import Period
from awa.jobs.causes.remedies import FAILING_STATES, Remedy
from awa.toolkit.fleet import Target

RECENT: Final = timedelta(hours=1)
# With fewer failures or successes, the verdict says that the sample is small.
SMALL_SAMPLE_ROWS: Final = 20
ERROR_MAX_CHARS: Final = 200


class Finding(Remedy):
    """Values that failures have much more often than comparable successes."""

    sentence: str
    traits: Annotated[list[dict[str, str | bool]], "each with `by` and `value`, as in a count"]
    failure_share: float
    success_share: Annotated[
        float,
        "weighted by the failures of each kind, queue and database, or only of each database if "
        "a trait is a kind or a queue",
    ]
    p_value: Annotated[float, "at most this likely by chance, with all candidates considered"]
    caveat: str | None
    search: Annotated[str | None, "the search for the jobs with these failures"]


class Explanation(Remedy):
    """A comparison of failed attempts with successful ones.

    Only a finding suggests a hold or a pause, and it also has its own retry.

    Attributes:
        since: The start of the compared period.
        until: The end of the period, or None if it has no end.
        failures: The number of failed attempts that were compared, one for each job.
        successes: The number of successful attempts that were compared.
        failed_jobs: The count of all matching jobs that failed in the period.
        summary: The most frequent error with the time when it began, and the size of the sample.
        verdict: A sentence that says why there is no finding, or None.
        findings: The values that failures have much more often than comparable successes.
        hold: Always None.
        release: Always None.
        retry: The search for the jobs to retry, if there is no finding.
        unreachable: In a fleet, the error of each database that was left out, by name.
    """

    since: datetime
    until: datetime | None
    failures: Annotated[int, "the failed attempts that were compared, one for each job"]
    successes: Annotated[int, "the successful attempts that were compared"]
    failed_jobs: Annotated[Count, "all matching jobs that failed in this time"]
    summary: Annotated[str, "the most frequent error, and the size of the sample"]
    verdict: Annotated[str | None, "a sentence about why there is no finding"]
    findings: list[Finding]
    unreachable: NotRequired[dict[str, str]]


@dataclass(frozen=True, slots=True)
class _Comparison:
    """The attempts of a period, and what stands out among them."""

    period: Period
    drawn: Mapping[str, Drawn]
    sample: list[Attempt]
    findings: list[Contrast]
    deleted_upto: datetime | None
    lacks_successes: bool
    """True if a failure is from a time whose successes may have been deleted."""
    idle_releases: frozenset[str] = frozenset()
    """The releases of findings that are known to have no live worker."""

    @property
    def failed_jobs(self) -> Count:
        """The number of all jobs that failed in the period."""
        return total(part.jobs for part in self.drawn.values())

    @property
    def is_whole(self) -> bool:
        """True if the sample has all jobs that failed in the period."""
        return self.failed_jobs == Count(len(self.failures))

    @property
    def failures(self) -> list[Attempt]:
        """The failed attempts in the sample."""
        return [attempt for attempt in self.sample if attempt.has_failed]


async def explain(
    target: Target, job_filter: JobFilter, *, mask: Mask, period: Period
) -> Explanation:
    """Compare the failed attempts of the matching jobs with successful ones. Raises TooSlow.

    The search's `errored:` and `failed:` narrow the period. Without a start, it is one hour long.
    If nothing failed in that hour, the period is the time around the last earlier failure.
    """
    job_filter = await operations.resolved(target, job_filter)
    asked = period.within_search(job_filter)
    period, failed = await _failures(target, job_filter, asked)
    drawn = failed.results

    failing = {name: as_databases(target)[name] for name, part in drawn.items() if part.rows}

    async def read(name: str, conn: Connection) -> tuple[Successes, copies.Secrets]:
        rows = drawn[name].rows
        successes = await attempts.successes(conn, job_filter, period, rows, share=len(failing))
        hidden = NO_MASK if mask.shows_positional else mask
        return successes, await copies.secrets_of(conn, (row["id"] for row in rows), hidden)

    succeeded = (await gather(failing, read)).check() if failing else Gathered({}, {})
    comparison = await asyncio.to_thread(_compare, period, drawn, succeeded.results, mask)
    if not failing:  # the failures may have been deleted with the jobs that recovered
        times = await gather(target, lambda _, conn: attempts.last_deletion(conn, period))
        deleted_upto = max(filter(None, times.check().results.values()), default=None)
        comparison = replace(comparison, deleted_upto=deleted_upto)
    comparison = replace(comparison, idle_releases=await _idle_releases(target, comparison))
    explanation = _explanation(job_filter, comparison, mask, has_seconds=asked != Period())
    errors = [
        row | {"error": secrets.hide(row["id"], mask.text(row["error"]))}
        for name, (_, secrets) in succeeded.results.items()
        for row in drawn[name].rows
    ]
    if errors:
        await asyncio.to_thread(_add_errors, explanation, errors, comparison)
    if failing and await reruns.should_exclude(failing, job_filter):
        offered: list[Remedy] = [explanation, *explanation["findings"]]
        for remedy in offered:
            if remedy["retry"]:
                remedy["retry"] = f"{remedy['retry']} {reruns.NOT_COPIED}"
    if is_fleet(drawn):
        explanation["unreachable"] = failed.unreachable | succeeded.unreachable
    return explanation


async def _idle_releases(target: Target, comparison: _Comparison) -> frozenset[str]:
    releases = frozenset(finding.release for finding in comparison.findings if finding.release)
    if not releases:
        return releases
    live = (await gather(target, lambda _, conn: run.value(conn, "causes/live_releases"))).check()
    return frozenset() if live.unreachable else releases.difference(*live.results.values())


async def _failures(
    target: Target, job_filter: JobFilter, asked: Period
) -> tuple[Period, Gathered[Drawn]]:
    async def draw(period: Period, *, latest: bool = False) -> Gathered[Drawn]:
        async def read(_: str, conn: Connection) -> Drawn:
            return await attempts.failures(
                conn, job_filter, period, share=len(as_databases(target)), latest=latest
            )

        return (await gather(target, read)).check()

    if asked.since is not None:
        return asked, await draw(asked)
    now = max((await gather(target, lambda _, conn: clock(conn))).check().results.values())
    end = min(now, asked.until or now)
    try:
        period = Period(end.astimezone(UTC).replace(microsecond=0) - RECENT, asked.until)
    except OverflowError:
        raise invalid_field("until", "is too long ago") from None
    failed = await draw(period)
    if not any(drawn.rows for drawn in failed.results.values()):
        earlier = (await draw(asked, latest=True)).results.values()
        if times := [drawn.newest for drawn in earlier if drawn.newest]:
            last = max(times).replace(microsecond=0)
            period = Period(last - RECENT, min(last + RECENT, end))
            failed = await draw(period)
    return period, failed


def _compare(
    period: Period,
    drawn: Mapping[str, Drawn],
    succeeded: Mapping[str, tuple[Successes, copies.Secrets]],
    mask: Mask,
) -> _Comparison:
    sample: list[Attempt] = []
    deletions = []
    lacks_successes = False
    for name, (successes, secrets) in succeeded.items():
        failures = drawn[name].rows
        sample += attempts.attempts_of(
            name, failures, successes.comparable, successes.others, mask, secrets=secrets
        )
        if successes.deleted_upto:
            deletions.append(successes.deleted_upto)
            lacks_successes |= any(row["at"] <= successes.deleted_upto for row in failures)
    findings = [] if lacks_successes else contrasts(sample)
    deleted_upto = max(deletions, default=None)
    return _Comparison(period, drawn, sample, findings, deleted_upto, lacks_successes)


def _explanation(
    job_filter: JobFilter, comparison: _Comparison, mask: Mask, *, has_seconds: bool
) -> Explanation:
    period = comparison.period
    assert period.since is not None
    failures = comparison.failures
    successes = len(comparison.sample) - len(failures)
    jobs = comparison.failed_jobs
    kinds = {attempt.kind for attempt in failures}
    only_kind = [Trait("kind", *kinds)] if len(kinds) == 1 else []
    verdict = None
    remedy = Remedy(hold=None, release=None, retry=None)
    if failures and not comparison.findings:
        remedy["retry"] = remedies.retry_search(job_filter, period, only_kind, mask)
        notes = remedies.drop_needless(remedy, failures, (), is_whole=comparison.is_whole)
        shared = [f"All failures have {_words(trait)}." for trait in only_kind]
        verdict = " ".join([_verdict(comparison), *shared, *_new_release(comparison), *notes])
    summary = _summary(period, len(failures), successes, jobs, has_seconds=has_seconds)
    return {
        "since": period.since,
        "until": period.until,
        "failures": len(failures),
        "successes": successes,
        "failed_jobs": jobs,
        "summary": " ".join([summary, *_remarks(comparison)]),
        "verdict": verdict,
        "findings": [
            _finding(job_filter, comparison, contrast, mask) for contrast in comparison.findings
        ],
        "hold": None,
        "release": None,
        "retry": remedy["retry"],
    }


def _time(at: datetime, *, has_seconds: bool = False) -> str:
    seconds = f":{at:%S}" if has_seconds and at.second else ""
    return f"{at.astimezone(UTC):%Y-%m-%d %H:%M}{seconds} UTC"


def _add_errors(explanation: Explanation, errors: list[Row], comparison: _Comparison) -> None:
    """Begin with the most frequent error, and name that of each finding which has another."""
    message, sentence = _main_error(errors, comparison)
    explanation["summary"] = f"{sentence} {explanation['summary']}"
    failures = list(zip(errors, comparison.failures, strict=True))
    for finding, contrast in zip(explanation["findings"], comparison.findings, strict=True):
        own = [error for error, failure in failures if failure.has_all(contrast.traits)]
        own_message, sentence = _main_error(own, comparison)
        if own_message != message:
            finding["sentence"] += f" These have another error: {sentence}"


def _main_error(errors: list[Row], comparison: _Comparison) -> tuple[str, str]:
    """Return the most frequent error of the failures, and a sentence with the time it began."""
    message, failures = variants.most_frequent(errors)
    first = min(failure["at"] for failure in failures)
    has_begun = any(attempt.at_s < first.timestamp() for attempt in comparison.sample)
    since = _time(first, has_seconds=True) + ("" if has_begun else " or earlier")
    shown = one_line(message or "no message", ERROR_MAX_CHARS)
    share = f"{len(failures):,} of {quantity(len(errors), 'failure')}"
    return message, f"{shown} ({share}, since {since})."


def _summary(
    period: Period, failures: int, successes: int, jobs: Count, *, has_seconds: bool
) -> str:
    if period.is_empty:
        return "Nothing was compared, because the times in the search are outside the period."
    since, until = (
        at and _time(at, has_seconds=has_seconds) for at in (period.since, period.until)
    )
    when = f"from {since} to {until}" if until else f"since {since}"
    if not failures:
        if jobs.exact:
            return f"No attempt has failed {when}."
        return f"No attempt in a sample of these jobs has failed {when}."
    of_all = "" if jobs == Count(failures) else f" (a sample of {counted(jobs)})"
    return (
        f"Compared {quantity(failures, 'failed attempt')}{of_all} with "
        f"{quantity(successes, 'successful attempt')} {when}. Each job's failures count once."
    )


def _remarks(comparison: _Comparison) -> Iterator[str]:
    drawn = comparison.drawn
    counts = [f"{counted(part.jobs)} in {name}" for name, part in drawn.items() if part.rows]
    if counts and is_fleet(drawn):
        yield f"Failures by database: {', '.join(counts)}."
    if recovered := sum(failure.job_state == "completed" for failure in comparison.failures):
        yield f"Of the failed jobs, {recovered:,} completed later."
    uses_releases = any(one.release or not one.has_runtime for one in comparison.sample)
    unknown = sum(failure.release is None for failure in comparison.failures)
    if unknown and uses_releases:
        yield f"The release is unknown for {quantity(unknown, 'failed attempt')}."
    if comparison.deleted_upto:
        yield (
            f"Jobs that completed up to {_time(comparison.deleted_upto)} may have been deleted, "
            "together with their errors."
        )


def _verdict(comparison: _Comparison) -> str:
    if comparison.lacks_successes:
        return (
            "These failures can't be explained, because successes of their time may have been "
            "deleted. Choose a period that starts later."
        )
    failures = len(comparison.failures)
    successes = [one.at_s for one in comparison.sample if one.is_alike and not one.has_failed]
    last_success_s = max(successes, default=0.0)
    in_a_row = sum(failure.at_s > last_success_s for failure in comparison.failures)
    if in_a_row >= FAILURES_MIN_COUNT and 2 * in_a_row > failures:
        since = _time(datetime.fromtimestamp(last_success_s, UTC), has_seconds=True)
        when = f"after {since}" if successes else "in this period"
        return f"All fail alike: no compared job of the same kind and queue has succeeded {when}."
    if min(failures, len(successes)) < SMALL_SAMPLE_ROWS:
        fewer = "successes of the same kind and queue" if failures > len(successes) else "failures"
        return f"Nothing stands out, but there are few {fewer} to compare."
    return "Nothing stands out: all jobs that ran at the same time were about as likely to fail."


def _new_release(comparison: _Comparison) -> Iterator[str]:
    """Yield a sentence if only one of several releases has failures. That isn't a finding."""
    failed_on = {failure.release for failure in comparison.failures}
    others = {attempt.release for attempt in comparison.sample} - failed_on - {None}
    if others and len(failed_on) == 1 and (release := failed_on.pop()):
        yield f"Only release {label(release)} has failures, which an outage could also explain."


def _finding(
    job_filter: JobFilter, comparison: _Comparison, contrast: Contrast, mask: Mask
) -> Finding:
    failing = [failure for failure in comparison.failures if failure.job_state in FAILING_STATES]
    to_retry, missed = remedies.selecting(contrast.traits, failing)
    to_list, _ = remedies.selecting(contrast.traits, comparison.failures)
    remedy = Remedy(
        hold=remedies.hold_search(job_filter, contrast.traits, mask),
        release=contrast.release,
        retry=remedies.retry_search(job_filter, comparison.period, to_retry, mask),
    )
    caveats = remedies.drop_needless(
        remedy, contrast.own_failures, comparison.idle_releases, is_whole=comparison.is_whole
    )
    if have_recovered(contrast.own_failures) and any(
        failure.has_all(contrast.traits) for failure in failing
    ):
        caveats.append("The exceptions belong to another finding.")
    if missed and remedy["retry"]:
        caveats.append(
            f"The retry leaves out {quantity(missed)} that failed again on another release. "
            "To include all releases, remove the release from its search."
        )
    return {
        "sentence": _sentence(contrast),
        "traits": [trait._asdict() for trait in contrast.traits],
        "failure_share": contrast.failure_share,
        "success_share": contrast.success_share,
        "p_value": contrast.p_value,
        "caveat": " ".join(caveats) or None,
        "search": remedies.search(
            remedies.errored_in(job_filter, comparison.period), to_list, mask
        ),
        **remedy,
    }


def _sentence(contrast: Contrast) -> str:
    *first, last = map(_words, contrast.traits)
    traits = f"{', '.join(first)} and {last}" if first else last
    of_all = f"{_percent(contrast.failure_share)} of these failures have {traits}"
    if contrast.tested_shares is not None:
        failures, successes = map(_percent, contrast.tested_shares)
        return (
            f"{of_all}. Among comparable jobs that nothing else explains, {failures} of the "
            f"failures do, against {successes} of the successes (both are weighted shares)."
        )
    weighted = _percent(contrast.success_share)
    comparison = f"{of_all}, against {weighted} of the successes"
    matching, examined = contrast.success_counts
    if not examined or _percent(matching / examined) == weighted:
        return f"{comparison}."
    return (
        f"{comparison}, weighted by where the failures occurred. The unweighted share is "
        f"{_percent(matching / examined)} ({matching:,} of {examined:,} successes)."
    )


def _percent(fraction: float) -> str:
    """Format a percentage with an ordinary space, for a sentence that is also part of JSON."""
    return share(fraction, 1).replace("\N{NO-BREAK SPACE}", " ")


def _words(trait: Trait) -> str:
    value = label(trait.value)
    if noun := {"arg": "argument", "context": "context value"}.get(trait.sort):
        return f"the {noun} {trait.by.partition(':')[2]}={value}"
    return {"tags": "the tag", "release": "release"}.get(trait.by, f"the {trait.by}") + f" {value}"
