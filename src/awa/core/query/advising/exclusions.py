"""Find the exclusions of a filter that exclude nothing, such as `-tag:VIP` for the tag vip.

Other misspelt names select too few jobs. A misspelt exclusion selects too many.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from psycopg import sql

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow, nearest, shortened
from awa.core.query.filter import JobFilter
from awa.core.query.finding.suspects import relation_for
from awa.core.query.redaction import copies
from awa.core.query.redaction.logged import mask_for_logs
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.searching.search_text import write
from awa.core.query.searching.search_words import word
from awa.core.query.sql import compile_filter

CHECK_MAX_MS: Final = 2_000
SAMPLE_JOBS: Final = 10_000
SHOWN_MAX_COUNT: Final = 10
SHOWN_MAX_CHARS: Final = 100


@dataclass(frozen=True, slots=True)
class IneffectiveExclusions:
    """The exclusions that have no effect in one database, and the tags that its jobs do have."""

    tags: Sequence[str] = ()
    terms: Sequence[str] = ()
    """The other exclusions, as terms of a search."""
    known: Sequence[str] = ()
    is_sure: bool = True


def has_any(job_filter: JobFilter) -> bool:
    """Return whether a filter excludes something."""
    return bool(job_filter.tags_none or job_filter.exclude) or job_filter.is_workflow is False


async def has_job(conn: Connection, job_filter: JobFilter) -> bool:
    """Return whether any job matches a filter."""
    predicate = compile_filter(job_filter)
    statement = run.statement("advising/any_job").format(
        jobs=relation_for(job_filter), filter=predicate.sql
    )
    return bool(await run.rows_of(conn, statement, predicate.params))


async def find(conn: Connection, job_filter: JobFilter) -> IneffectiveExclusions:
    """Look for jobs that match the rest of the filter, and that an exclusion leaves out."""
    if not has_any(job_filter):
        return IneffectiveExclusions()

    wider = job_filter.model_copy(update={"tags_none": None, "exclude": None})
    jobs = relation_for(wider)
    others = {_shown(fields): fields for fields in _single_values(job_filter)}

    async def ask(name: str, **changes: object) -> list[Row]:
        rest = compile_filter(wider.model_copy(update=changes))
        params = {**rest.params, "tags": job_filter.tags_none, "sample": SAMPLE_JOBS}
        statement = run.statement(name).format(jobs=jobs, filter=rest.sql)
        return await run.rows_of(conn, statement, params)

    async def excludes_a_job(fields: dict[str, Any]) -> bool:
        if "is_workflow" in fields:
            return bool(await ask("advising/any_job", **fields))
        rest = compile_filter(wider)
        not_excluded = compile_filter(JobFilter.model_construct(exclude=[fields]))
        left_out = sql.SQL("{} AND NOT ({})").format(rest.sql, not_excluded.sql)
        statement = run.statement("advising/any_job").format(jobs=jobs, filter=left_out)
        return bool(await run.rows_of(conn, statement, rest.params | not_excluded.params))

    if job_filter.is_workflow is False:
        others["-is:workflow"] = {"is_workflow": True}
    try:
        async with bounded(conn, "checking the exclusions", "try again", max_ms=CHECK_MAX_MS):
            tags = await ask("advising/unused_tags") if job_filter.tags_none else []
            used = await ask("advising/some_tags") if tags else []
            terms = [term for term, fields in others.items() if not await excludes_a_job(fields)]
    except TooSlow:
        return IneffectiveExclusions(job_filter.tags_none or (), list(others), is_sure=False)
    return IneffectiveExclusions(
        [row["tag"] for row in tags], terms, await copies.suggestible(conn, used)
    )


def _shown(fields: dict[str, Any]) -> str:
    return f"-{write(masked_filter(fields, mask_for_logs()))}"


def _single_values(job_filter: JobFilter) -> Iterator[dict[str, Any]]:
    """Yield the exclusions, with one for each listed name, because any of them can be misspelt."""
    for part in job_filter.exclusions:
        yield from ({"kind": kind} for kind in part.kinds or ())
        yield from ({"queue": queue} for queue in part.queues or ())
        yield from ({"concurrency_key": key} for key in part.concurrency_keys or ())
        if not (part.kinds or part.queues or part.concurrency_keys):
            yield part.given()


def remarks(parts: Sequence[IneffectiveExclusions]) -> list[str]:
    """Return a sentence for each exclusion that has no effect in any database."""
    tags = sorted(set.intersection(*(set(part.tags) for part in parts))) if parts else []
    used_tags = [tag for part in parts for tag in part.known]
    terms = {word("-tag", tag): _meant(tag, used_tags) for tag in tags[:SHOWN_MAX_COUNT]}
    for term in parts[0].terms if parts else ():
        if all(term in part.terms for part in parts):
            terms[shortened(term, SHOWN_MAX_CHARS)] = None
    if not all(part.is_sure for part in parts):
        return [f"Checking that {term} excludes a job took too long." for term in terms]
    sentences = [
        f"{term} excludes nothing: the search selects the same jobs without it."
        + (f" Did you mean {meant!r}?" if meant else "")
        for term, meant in terms.items()
    ]
    more = len(tags) - SHOWN_MAX_COUNT
    return sentences + ([f"Other excluded tags that no job has: {more:,}."] if more > 0 else [])


def _meant(tag: str, used_tags: Sequence[str]) -> str | None:
    """Return a similar tag with the same digits, because tenant:41 isn't a typo of tenant:42."""
    digits = re.findall(r"\d", tag)
    return nearest(tag, (used for used in used_tags if re.findall(r"\d", used) == digits))
