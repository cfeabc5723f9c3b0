"""Refuse a change whose excluded kind or queue is probably misspelt, such as `-kind:pasword`.

The change would reach the jobs that the term was to spare. A name is refused only if no database
has seen it, and the filter selects a similar one. If that can't be established in time, or a
database is missing, the change only gets the remark of `exclusions.py`.
"""

from functools import partial
from typing import Any, Final, NamedTuple

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection
from awa.core.errors import TooSlow, ValidationError, invalid_field
from awa.core.fleet.gather import Databases, gather
from awa.core.query.filter import JobFilter
from awa.core.query.finding.suspects import relation_for
from awa.core.query.redaction.logged import mask_for_logs
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.searching.search_text import write
from awa.core.query.searching.search_words import word
from awa.core.query.sql import compile_filter

CHECK_MAX_MS: Final = 5_000
SHOWN_MAX_CHARS: Final = 300
_NAME_FIELDS: Final = frozenset({"kind", "kinds", "kind_prefix", "queue", "queues"})


class _Name(NamedTuple):
    noun: str
    name: str


async def refuse(
    target: Connection | Databases, job_filter: JobFilter, *, is_rule: bool = False
) -> None:
    """Raise ValidationError for a misspelt exclusion.

    A rule also selects later jobs, so a similar name that has no job yet counts for it.
    """
    if not job_filter.only(_NAME_FIELDS).exclude:
        return
    unseen = await gather(target, partial(_unseen, job_filter))
    if unseen.errors:
        return
    for typed in sorted(set.intersection(*unseen.results.values())):
        similar = await gather(target, partial(_selected_instead, job_filter, typed, is_rule))
        if meant := next(filter(None, similar.results.values()), None):
            raise _refusal(job_filter, typed, meant, is_rule=is_rule)


async def _unseen(job_filter: JobFilter, _: str, conn: Connection) -> set[_Name]:
    try:
        async with bounded(conn, "checking the exclusions", "try again", max_ms=CHECK_MAX_MS):
            rows = await run.rows(conn, "advising/unseen_exclusions", _names_of(job_filter))
    except TooSlow:
        return set()
    return {_Name(**row) for row in rows}


async def _selected_instead(
    job_filter: JobFilter, typed: _Name, is_rule: bool, _: str, conn: Connection
) -> str | None:
    """Return a similar name that the filter selects in one database."""
    params = _names_of(job_filter) | typed._asdict()
    try:
        async with bounded(conn, "checking the exclusions", "try again", max_ms=CHECK_MAX_MS):
            for row in await run.rows(conn, "advising/similar_names", params):
                named = {typed.noun: row["name"]}
                if await _has_job(conn, job_filter.model_copy(update=named)):
                    return str(row["name"])
                if is_rule and not await _has_job(conn, JobFilter.parse(named)):
                    return str(row["name"])
    except TooSlow:
        return None
    return None


def _names_of(job_filter: JobFilter) -> dict[str, Any]:
    return {"filter": Jsonb(job_filter.only(_NAME_FIELDS).to_json())}


async def _has_job(conn: Connection, job_filter: JobFilter) -> bool:
    predicate = compile_filter(job_filter)
    jobs = relation_for(job_filter)
    statement = run.statement("advising/any_job").format(jobs=jobs, filter=predicate.sql)
    return bool(await run.rows_of(conn, statement, predicate.params))


def _refusal(job_filter: JobFilter, typed: _Name, meant: str, *, is_rule: bool) -> ValidationError:
    noun, name = typed
    corrected = _search_with(job_filter, typed, meant) or f"-{word(noun, meant)} instead"
    dropped = _search_with(job_filter, typed, None)
    including = f"write {dropped}" if dropped else f"remove {name!r} from the search"
    message = (
        f"Awa has never seen the excluded {noun} {name!r}, but the search selects the similar "
        f"{meant!r}; to spare those jobs, write {corrected}; to include them, {including}"
    )
    for_new_name = f"if {name!r} is new, first start its worker, or enqueue one of its jobs"
    return invalid_field("filter", message, hint=for_new_name if is_rule else None)


def _search_with(job_filter: JobFilter, typed: _Name, replacement: str | None) -> str:
    """Return the search with another excluded name or none. Empty if it can't be shown."""
    noun, name = typed
    fields = job_filter.to_json()
    if masked_filter(fields, mask_for_logs()) != fields:
        return ""
    exclusions = []
    for part in fields.pop("exclude"):
        names = [part[noun]] if noun in part else part.get(f"{noun}s", ())
        if name not in names:
            exclusions.append(part)
        elif kept := list(filter(None, (replacement if one == name else one for one in names))):
            exclusions.append({noun: kept[0]} if len(kept) == 1 else {f"{noun}s": kept})
    text = write(fields | {"exclude": exclusions} if exclusions else fields)
    return text if len(text) <= SHOWN_MAX_CHARS else ""
