"""Keep a list from selecting only some of its jobs because values are spelt differently.

A near match is a job's value that has the same letters and digits as a value without a job. The
filter field `near_matches` decides about them. It is settled before a filter is used or stored:
accepted values are replaced by the values of the jobs, so every later comparison is exact.

A list is never refused because a search has run out of time before it reached the job of a value.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from itertools import islice
from typing import Any, Final

from awa.core.db.run import Connection
from awa.core.errors import FieldProblem, TooSlow, ValidationError, shortened
from awa.core.fleet.gather import Databases, gather
from awa.core.query import operations
from awa.core.query.access import refuse_hidden_fields, shown_value
from awa.core.query.advising import listed_jobs
from awa.core.query.advising.listed_jobs import (
    NOT_SEARCHED,
    Comparison,
    KnownJobs,
    letters_and_digits,
)
from awa.core.query.filter import JobFilter
from awa.core.query.finding.walk import NARROW_HINT
from awa.core.query.redaction.logged import mask_for_logs
from awa.core.query.redaction.masking import MASKED
from awa.core.units.formatting import quantity

ACCEPT_MAX_MS: Final = 60_000
LISTING_MAX_MS: Final = 500
SHOWN_MAX_VALUES: Final = 10
SHOWN_MAX_MATCHES: Final = 3
SHOWN_MAX_CHARS: Final = 60
_ACCEPT: Final = 'add near:accept to the search (or --accept-near, or "near_matches": "accept")'
_IGNORE: Final = "to leave them out, add near:ignore"
UNFINISHED: Final = (
    "The search for near matches stopped at its time limit. Older jobs may contain a "
    "different spelling of a value that you searched for."
)

Similar = Mapping[str, Sequence[str]]


@dataclass(frozen=True, slots=True)
class ResolvedFilter:
    """A filter without `near_matches`, remarks about its list, and the misses of an export."""

    filter: JobFilter
    remarks: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    has_matches: bool = False
    """True if a job was found that matches the filter, apart from its states."""


async def settle(target: Connection | Databases, job_filter: JobFilter) -> ResolvedFilter:
    """Return the filter to use or store, with whole operation ids and the accepted near matches.

    Raises the errors of `operations.resolve` and `accept`.
    """
    job_filter, of_operations = await operations.resolve(target, job_filter)
    accepted = await accept(target, job_filter)
    return ResolvedFilter(accepted.filter, of_operations + accepted.remarks)


async def accept(target: Connection | Databases, job_filter: JobFilter) -> ResolvedFilter:
    """Replace the values whose near matches the filter accepts. Otherwise no job is read.

    Raises ValidationError as `refuse`, and TooSlow if some near matches may be unknown.
    """
    exact = job_filter.model_copy(update={"near_matches": None})
    if job_filter.near_matches != "accept" or job_filter.args_in is None:
        return ResolvedFilter(exact)
    values, compared = await _compare(
        target, listed_jobs.in_any_state(exact), ACCEPT_MAX_MS, needs_all=True
    )
    if not compared.has_all_similar:
        slow = f"finding all near matches would take longer than {ACCEPT_MAX_MS / 1000:g} s"
        raise TooSlow(slow, hint=f"correct the list, or {NARROW_HINT}")
    near = _near(compared.similar)
    refuse(exact, {value: keys for value, keys in compared.similar.items() if value not in near})
    if not near:
        return ResolvedFilter(exact)
    keys = [key for value in values for key in near.get(value, [value])]
    args_in = {"path": job_filter.args_in["path"], "values": list(dict.fromkeys(keys))}
    remark = (
        f"Accepted near matches for {quantity(len(near), 'value')}: {_pairs(job_filter, near)}."
    )
    return ResolvedFilter(JobFilter.parse(exact.given() | {"args_in": args_in}), [remark])


async def for_change(target: Connection | Databases, job_filter: JobFilter) -> ResolvedFilter:
    """As `settle`, but compare a list of values with the jobs unless the filter has decided."""
    settled = await settle(target, job_filter)
    if job_filter.near_matches or job_filter.args_in is None:
        return settled
    compared = await _checked(target, listed_jobs.in_any_state(settled.filter))
    misses = [] if compared.is_complete else _misses(job_filter, compared)
    about = settled.remarks + misses + unfinished(compared)
    has_matches = len(compared.missing) < job_filter.args_in.count
    return ResolvedFilter(settled.filter, about, has_matches=has_matches)


async def for_export(target: Connection | Databases, job_filter: JobFilter) -> ResolvedFilter:
    """As `for_change`, and name the values or ids that select no job.

    An export reads all jobs anyway, so the search for these values has no time limit.
    """
    settled = await settle(target, job_filter)
    if not job_filter.has_list:
        return settled
    _, compared = await _compare(target, settled.filter, must_complete=True)
    if job_filter.near_matches is None:
        refuse(job_filter, compared.similar)
    about = settled.remarks + _report(job_filter, compared)
    if listed_jobs.has_two_lists(job_filter):
        ids = listed_jobs.only_ids(job_filter)
        _, of_ids = await _compare(target, settled.filter, must_complete=True, listed=ids)
        about += _misses(ids, of_ids)
        compared = of_ids if listed_jobs.main_list(job_filter).args_in is None else compared
    return ResolvedFilter(settled.filter, about, list(map(shown_value, compared.missing)))


async def check_page(
    conn: Connection, job_filter: JobFilter, settled: JobFilter, known_jobs: KnownJobs
) -> list[str]:
    """Name the values or ids without a job, after a first page. Raises as `refuse`."""
    if not job_filter.has_list:
        return []
    if job_filter.near_matches is None:
        compared = await _checked(conn, settled, known_jobs)
    else:
        _, compared = await _compare(conn, settled, known_jobs=known_jobs)
    about = _report(job_filter, compared)
    if listed_jobs.has_two_lists(job_filter):
        ids = listed_jobs.only_ids(job_filter)
        _, of_ids = await _compare(conn, settled, known_jobs=known_jobs, listed=ids)
        about += _misses(ids, of_ids)
    return about


async def about_page(
    target: Connection | Databases, job_filter: JobFilter, known_jobs: KnownJobs
) -> list[str]:
    """Point out the near matches that a short search finds, after a first page."""
    if job_filter.near_matches or job_filter.args_in is None:
        return []
    listed = listed_jobs.in_any_state(job_filter)
    known_jobs = KnownJobs(
        known_jobs.ids, known_jobs.is_all and not (job_filter.state or job_filter.states)
    )
    _, compared = await _compare(
        target, listed, LISTING_MAX_MS, known_jobs=known_jobs, needs_list=False
    )
    about = remarks(job_filter, compared.similar, is_complete=compared.is_complete)
    if compared.is_complete and _near(compared.similar):
        about.append("To select these jobs too, add near:accept.")
    return about


async def _checked(
    target: Connection | Databases, job_filter: JobFilter, known_jobs: KnownJobs = NOT_SEARCHED
) -> Comparison:
    """Compare a list with the jobs. Raises as `refuse`."""
    _, compared = await _compare(target, job_filter, known_jobs=known_jobs)
    if compared.similar and not compared.is_complete:
        return await check_to_the_end(target, job_filter)
    refuse(job_filter, compared.similar)
    return compared


async def check_to_the_end(target: Connection | Databases, job_filter: JobFilter) -> Comparison:
    """Repeat a search that found similar values, without its time limit. Raises as `refuse`."""
    _, compared = await _compare(target, job_filter, must_complete=True)
    refuse(job_filter, compared.similar)
    return compared


def refuse(job_filter: JobFilter, similar: Similar) -> None:
    """Raise ValidationError if there are values in `similar`, and show what the jobs have."""
    if not similar:
        return
    message = "; ".join(_sentences(job_filter, similar))
    hint = f"to select these jobs too, write one value in each cell; {_IGNORE} to the search"
    if len(_near(similar)) == len(similar):
        hint = f"to select these jobs too, {_ACCEPT}; {_IGNORE}"
    shown = {
        value: list(keys) for value, keys in similar.items() if _shows(job_filter, value, *keys)
    }
    raise ValidationError(
        message, hint=hint, fields=[FieldProblem("args_in", message)], details={"similar": shown}
    )


def remarks(job_filter: JobFilter, similar: Similar, *, is_complete: bool) -> list[str]:
    """Return sentences about the jobs with similar values, which the filter leaves out."""
    if similar and not is_complete:
        text = (
            f"The search for {quantity(len(similar), 'value')} is unfinished. Jobs "
            f"with similar values are left out: {_pairs(job_filter, similar)}."
        )
        return [text]
    return [f"{sentence}. These jobs are left out." for sentence in _sentences(job_filter, similar)]


def unfinished(compared: Comparison) -> list[str]:
    """Return a sentence if values have no job, and their near matches may be unknown."""
    return [UNFINISHED] if compared.is_complete and not compared.has_all_similar else []


def _report(job_filter: JobFilter, compared: Comparison) -> list[str]:
    similar = remarks(job_filter, compared.similar, is_complete=compared.is_complete)
    return [*_misses(job_filter, compared), *similar, *unfinished(compared)]


async def _compare(
    target: Connection | Databases,
    job_filter: JobFilter,
    max_ms: int | None = None,
    *,
    known_jobs: KnownJobs = NOT_SEARCHED,
    must_complete: bool = False,
    needs_all: bool = False,
    needs_list: bool = True,
    listed: JobFilter | None = None,
) -> tuple[list[str], Comparison]:
    """Return the values of the list, and their comparison with the jobs of all databases."""

    async def compare_part(_: str, conn: Connection) -> tuple[list[str], Comparison]:
        refuse_hidden_fields(job_filter)
        if needs_list:
            await listed_jobs.check_list(conn, job_filter)
        values = await listed_jobs.values_of(conn, listed or job_filter)
        return values, await listed_jobs.compare(
            conn,
            job_filter,
            values,
            max_ms,
            known_jobs=known_jobs,
            must_complete=must_complete,
            listed=listed,
        )

    gathered = (await gather(target, compare_part)).check()
    if needs_all:
        gathered.check_all("near matches can be accepted only when all databases are reachable")
    parts = list(gathered.results.values())
    comparisons = (compared for _, compared in parts)
    values, _ = parts[0]  # every database has the same list
    return values, listed_jobs.merged(comparisons, is_complete=not gathered.errors)


def _near(similar: Similar) -> dict[str, list[str]]:
    """Return the near matches, without the jobs that have only a word of a value."""
    return {
        value: near
        for value, keys in similar.items()
        if (near := [key for key in keys if letters_and_digits(key) == letters_and_digits(value)])
    }


def _sentences(job_filter: JobFilter, similar: Similar) -> list[str]:
    near = _near(similar)
    by_word = {value: keys for value, keys in similar.items() if value not in near}
    sentences = []
    if near:
        sentences.append(
            f"{_without_job(near)}, but would if case and punctuation were ignored: "
            f"{_pairs(job_filter, near)}"
        )
    if by_word:
        sentences.append(
            f"{_without_job(by_word)}, but a word in the value does: {_pairs(job_filter, by_word)}"
        )
    return sentences


def _without_job(values: Similar) -> str:
    if len(values) == 1:
        return "1 value matches no job"
    return f"{len(values):,} values match no job"


def _misses(job_filter: JobFilter, compared: Comparison) -> list[str]:
    if not (missing := compared.missing):
        return []
    noun = "id" if job_filter.args_in is None else "value"
    shown = _some([_shown(job_filter, value) for value in missing[:SHOWN_MAX_VALUES]], len(missing))
    count = quantity(len(missing), noun)
    if compared.is_complete:
        return [f"No job for {count}: {shown}."]
    return [f"Not all jobs were searched, and none was found for {count}: {shown}."]


def _pairs(job_filter: JobFilter, similar: Similar) -> str:
    pairs = []
    for value, keys in islice(similar.items(), SHOWN_MAX_VALUES):
        of_jobs = _some([_shown(job_filter, key) for key in keys[:SHOWN_MAX_MATCHES]], len(keys))
        pairs.append(f"{_shown(job_filter, value)} (jobs have {of_jobs})")
    return _some(pairs, len(similar))


def _some(shown: Sequence[str], count: int) -> str:
    return ", ".join(shown) + (f" and {count - len(shown):,} more" if count > len(shown) else "")


def _shown(job_filter: JobFilter, value: str) -> str:
    if not _shows(job_filter, value):
        return MASKED
    text = shortened(value, SHOWN_MAX_CHARS)
    return f"“{text if text.isprintable() else ascii(text)[1:-1]}”"


def _shows(job_filter: JobFilter, *values: str) -> bool:
    """Return whether values may be shown. Errors and remarks end up in logs, even an admin's."""
    if job_filter.args_in is None:
        return True
    mask = mask_for_logs()
    names = reversed(job_filter.args_in["path"].split("."))
    args: Any = list(values)
    return not mask.value(reduce(lambda inner, name: {name: inner}, names, args))[1]
