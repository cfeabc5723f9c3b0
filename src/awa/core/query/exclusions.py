"""Find the exclusions of a filter that exclude nothing, such as `-tag:VIP` for the tag vip.

Other misspelt names select too few jobs. This one selects too many.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow, nearest
from awa.core.query.filter import JobFilter
from awa.core.query.search_words import word
from awa.core.query.sql import compile_filter

CHECK_MAX_MS: Final = 2_000
SAMPLE_JOBS: Final = 10_000
SHOWN_MAX_COUNT: Final = 10


@dataclass(frozen=True, slots=True)
class Idle:
    """The exclusions that have no effect in one database, and the tags that its jobs do have."""

    tags: Sequence[str] = ()
    workflows: bool = False
    known: Sequence[str] = ()
    is_sure: bool = True


def has_any(given: JobFilter) -> bool:
    """Return whether a filter excludes something."""
    return bool(given.tags_none) or given.is_workflow is False


async def find(conn: Connection, given: JobFilter) -> Idle:
    """Look for jobs that match the rest of the filter, and that an exclusion leaves out."""
    if not has_any(given):
        return Idle()

    async def ask(name: str, **changes: object) -> list[Row]:
        rest = compile_filter(given.model_copy(update={"tags_none": None, **changes}))
        params = {**rest.params, "tags": given.tags_none, "sample": SAMPLE_JOBS}
        return await run.rows_of(conn, run.statement(name).format(filter=rest.sql), params)

    try:
        async with bounded(conn, "checking the exclusions", "try again", max_ms=CHECK_MAX_MS):
            tags = await ask("query/unused_tags") if given.tags_none else []
            known = await ask("query/some_tags") if tags else []
            none = given.is_workflow is False and not await ask("query/any_job", is_workflow=True)
    except TooSlow:
        return Idle(given.tags_none or (), given.is_workflow is False, is_sure=False)
    return Idle([row["tag"] for row in tags], none, [row["tag"] for row in known])


def remarks(parts: Sequence[Idle]) -> list[str]:
    """Return a sentence for each exclusion that has no effect in any database."""
    tags = sorted(set.intersection(*(set(part.tags) for part in parts))) if parts else []
    known = [tag for part in parts for tag in part.known]
    terms = {word("-tag", tag): nearest(tag, known) for tag in tags[:SHOWN_MAX_COUNT]}
    if parts and all(part.workflows for part in parts):
        terms["-is:workflow"] = None
    if not all(part.is_sure for part in parts):
        return [f"Checking that {term} excludes a job took too long." for term in terms]
    found = [
        f"{term} excludes nothing: the search selects the same jobs without it."
        + (f" Did you mean {meant!r}?" if meant else "")
        for term, meant in terms.items()
    ]
    more = len(tags) - SHOWN_MAX_COUNT
    return found + ([f"Other excluded tags that no job has: {more:,}."] if more > 0 else [])
