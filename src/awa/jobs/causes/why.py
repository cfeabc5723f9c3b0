"""Compare recent failures with successes, and offer to hold or retry what stands out."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Annotated, Final, NotRequired

from typing_extensions import TypedDict

from awa.core.db.reading import clock
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field
from awa.core.fleet.gather import Gathered, as_databases, gather, is_fleet
from awa.core.query import operations
from awa.core.query.filter import JobFilter
from awa.core.query.hiding import copies
from awa.core.query.hiding.masking import NO_MASK, Mask
from awa.core.query.hiding.stored_filters import masked_filter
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

    Its own next steps are for all failures, and null if there are findings.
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


def read_since(given: Since, zone: tzinfo | None = UTC) -> datetime | None:
    """Read a time, or a duration before now. Raises ValidationError."""
    try:
        return None if given is None else typed_time(given, datetime.now(UTC), zone, past=True)
    except InvalidTime as error:
        raise invalid_field("since", error.problem, hint=error.hint) from None
    except OverflowError:
        raise invalid_field("since", "is too long ago") from None


async def explain(
    target: Target, given: JobFilter, *, mask: Mask, since: datetime | None = None
) -> Explanation:
    """Compare the failed attempts of the matching jobs with successful ones. Raises TooSlow.

    Without `since`, the attempts are those of the last hour, or else those around the last failure.
    """
    given = await operations.resolved(target, given)
    period, failed = await _recent_failures(target, given, since)
    drawn = failed.results

    async def read(name: str, conn: Connection) -> tuple[list[Row], list[Row], copies.Secrets]:
        rows = drawn[name].rows
        alike, others = await attempts.successes(conn, given, period, rows, share=len(failing))
        hidden = NO_MASK if mask.shows_positional else mask
        return alike, others, await copies.secrets_of(conn, (row["id"] for row in rows), hidden)

    failing = {name: one for name, one in as_databases(target).items() if _has_rows(drawn, name)}
    succeeded = (await gather(failing, read)).check() if failing else Gathered({}, {})

    def compare() -> tuple[list[Attempt], list[Contrast]]:
        sample = [
            attempt
            for name, (alike, others, secrets) in succeeded.results.items()
            for attempt in attempts.attempts_of(
                name, drawn[name].rows, alike, others, mask, secrets=secrets
            )
        ]
        return sample, contrasts(sample)

    sample, found = await asyncio.to_thread(compare)
    explanation = _explanation(given, period, drawn, sample, found, mask=mask)
    if is_fleet(drawn):
        explanation["unreachable"] = failed.unreachable | succeeded.unreachable
    return explanation


def _has_rows(drawn: Mapping[str, Drawn], name: str) -> bool:
    return name in drawn and bool(drawn[name].rows)


async def _recent_failures(
    target: Target, given: JobFilter, since: datetime | None
) -> tuple[Period, Gathered[Drawn]]:
    async def draw(period: Period) -> Gathered[Drawn]:
        async def read(_: str, conn: Connection) -> Drawn:
            return await attempts.failures(conn, given, period, share=len(as_databases(target)))

        return (await gather(target, read)).check()

    now = max((await gather(target, lambda _, conn: clock(conn))).check().results.values())
    period = Period(since or now.replace(microsecond=0) - RECENT)
    failed = await draw(period)
    if since is None and not any(one.rows for one in failed.results.values()):
        times = [one.newest for one in (await draw(Period())).results.values() if one.newest]
        if times:
            last = max(times).replace(microsecond=0)
            period = Period(last - RECENT, min(last + RECENT, now))
            failed = await draw(period)
    return period, failed


def _explanation(
    given: JobFilter,
    period: Period,
    drawn: Mapping[str, Drawn],
    sample: Sequence[Attempt],
    found: Sequence[Contrast],
    *,
    mask: Mask,
) -> Explanation:
    assert period.since is not None
    failures = [one for one in sample if one.has_failed]
    successes, jobs = len(sample) - len(failures), total(one.jobs for one in drawn.values())
    kinds = {one.kind for one in failures}
    only_kind = [Trait("kind", *kinds)] if len(kinds) == 1 else []
    remedy, verdict = _NO_REMEDY, None
    if failures and not found:
        remedy = _remedy(given, period.since, only_kind, mask)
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
        "findings": [_finding(given, period.since, one, mask) for one in found],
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
        return f"No attempt {'' if jobs.exact else 'in a sample of these jobs '}has failed {when}."
    is_whole = jobs == Count(failures)
    of_all = "" if is_whole else f" (a sample of {counted(jobs)})"
    return (
        f"Compared {quantity(failures, 'failed attempt')}{of_all} with "
        f"{quantity(successes, 'successful attempt')} {when}."
    )


def _remarks(drawn: Mapping[str, Drawn], sample: Sequence[Attempt]) -> Iterator[str]:
    counts = [f"{counted(one.jobs)} in {name}" for name, one in drawn.items() if one.rows]
    if counts and is_fleet(drawn):
        yield f"Failures by database: {', '.join(counts)}."
    # Failed jobs are kept longer than completed ones.
    first_s = min((one.at_s for one in sample if not one.has_failed), default=0.0)
    if early := sum(one.at_s < first_s - RECENT.total_seconds() for one in sample):
        yield f"No success is as old as {early:,} of the failures, so the comparison may mislead."


def _verdict(sample: Sequence[Attempt], failures: int) -> str:
    comparable = sum(one.is_alike and not one.has_failed for one in sample)
    if not comparable:
        return "Nothing stands out, because no job of the same kind and queue has succeeded."
    if min(failures, comparable) < SMALL_SAMPLE_ROWS:
        fewer = "failures" if failures < comparable else "successes of the same kind and queue"
        return f"Nothing stands out, but there are few {fewer} to compare."
    return (
        "Nothing stands out: no tag, argument, release, kind or queue is clearly more common "
        "among the failures."
    )


def _finding(given: JobFilter, since: datetime, found: Contrast, mask: Mask) -> Finding:
    *first, last = map(_words, found.traits)
    traits = f"{', '.join(first)} and {last}" if first else last
    failures, successes = (
        " ".join(share(part, 1).split()) for part in (found.failure_share, found.success_share)
    )
    caveat = "Few other jobs ran at the same time, so an outage could look the same."
    return {
        "sentence": (
            f"{failures} of these failures have {traits}, against {successes} of the successes."
        ),
        "traits": [trait._asdict() for trait in found.traits],
        "failure_share": found.failure_share,
        "success_share": found.success_share,
        "p_value": found.p_value,
        "caveat": None if found.is_concurrent else caveat,
        "search": _search(given, found.traits, mask),
        **_remedy(given, since, found.traits, mask),
    }


def _words(trait: Trait) -> str:
    value = label(trait.value)
    if trait.sort == "arg":
        return f"the argument {trait.by.removeprefix('arg:')}={value}"
    return {"tags": "the tag", "release": "release"}.get(trait.by, f"the {trait.by}") + f" {value}"


_NO_REMEDY: Final[Remedy] = {"hold": None, "release": None, "retry": None}


def _remedy(given: JobFilter, since: datetime, traits: Sequence[Trait], mask: Mask) -> Remedy:
    """Return the next steps. A hold can't select a release, so for a whole kind or queue it would
    also stop the work of healthy releases.
    """
    release = next((str(one.value) for one in traits if one.by == "release"), given.release)
    held = [trait for trait in traits if trait.by != "release"]
    if release and all(trait.by in PLACES for trait in held):
        held = []
    scope = given.only(attempts.SCOPE_FIELDS)
    # Without a field such as the ids, the hold would cover jobs that the search has left out.
    used = {name for part in (given, *given.exclusions) for name in part.given()}
    keeps_search = used <= attempts.SCOPE_FIELDS | _OUTCOME_FIELDS | {"exclude"}
    can_hold = held and keeps_search and not scope.stored_lists()
    return {
        "hold": _search(scope, held, mask) if can_hold else None,
        "release": release,
        "retry": _search(_failed_since(given, since), traits, mask),
    }


def _failed_since(given: JobFilter, since: datetime) -> JobFilter:
    """Narrow a filter to the failures that were compared, and later ones."""
    fields = given.given()
    states = [given.state] if given.state else given.states
    if states is None:
        fields["states"] = list(_FAILING_STATES)
    # Jobs in other states have no time of failure, so the operator's own choice of states stands.
    if all(state in _FAILING_STATES for state in states or ()):
        fields["failed_at_gte"] = max(since, given.failed_at_gte or since)
    return JobFilter.parse(fields)


def _search(given: JobFilter, traits: Sequence[Trait], mask: Mask) -> str | None:
    """Return the filter with these traits as a search, unless that would repeat a hidden value."""
    fields = given.to_json()
    text: str | None = write(given) if masked_filter(fields, mask) == fields else None
    for trait in traits:
        text = None if text is None else narrowed(text, *trait)
    return text
