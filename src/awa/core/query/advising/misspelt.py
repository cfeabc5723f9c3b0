"""Refuse a change whose exclusion is probably misspelt, such as `-kind:pasword` or `-tag:VIP`.

The change would reach the jobs that the term was to spare. A name is refused only if no database
has seen it, and the filter selects a similar one. If that can't be established in time, or a
database is missing, the change only gets the remark of `exclusions.py`.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, NamedTuple

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection
from awa.core.errors import TooSlow, ValidationError, invalid_field
from awa.core.fleet.gather import Databases, gather
from awa.core.query.access import refuse_hidden_fields
from awa.core.query.advising.exclusions import has_job
from awa.core.query.filter import JobFilter
from awa.core.query.finding.suspects import narrow
from awa.core.query.paths import FIELD_OF_SOURCE
from awa.core.query.redaction import copies
from awa.core.query.redaction.logged import mask_for_logs
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.searching.search_text import write

CHECK_MAX_MS: Final = 5_000
SHOWN_MAX_CHARS: Final = 300
_NAME_FIELDS: Final = frozenset({"kind", "kinds", "kind_prefix", "queue", "queues"})
# The fields for one name and for several, by the nouns of `misspelt_names.sql` that have no path.
_FIELDS: Final = {
    "kind": ("kind", "kinds"),
    "queue": ("queue", "queues"),
    "key": ("concurrency_key", "concurrency_keys"),
    "release": ("release",),
    "dlq": ("dlq_reason",),
    "awaits": ("awaits",),
}
_NOUNS_IN_WORDS: Final = {"dlq": "reason", "awaits": "signal"}


class _Typo(NamedTuple):
    noun: str
    typed: str
    meant: str


async def refuse(
    target: Connection | Databases, job_filter: JobFilter, *, is_rule: bool = False
) -> None:
    """Raise ValidationError for a misspelt exclusion, unless the filter ignores near matches.

    A rule also selects later jobs, so a similar kind or queue that has no job yet counts for it.
    """
    if not (job_filter.exclude or job_filter.tags_none) or job_filter.near_matches == "ignore":
        return
    refuse_hidden_fields(job_filter)
    fields = job_filter.to_json()
    excluded = {"filter": Jsonb({name: fields.get(name) for name in ("exclude", "tags_none")})}
    suspects = sorted(set.intersection(*await _ask(target, partial(_suspects, excluded))))
    for noun in dict(suspects):
        typed = [name for its_noun, name in suspects if its_noun == noun]
        find = partial(_similar_names, is_rule=is_rule) if noun in _NAME_FIELDS else _similar_values
        typos = set.union(*await _ask(target, partial(find, job_filter, noun, typed)))
        if typos and noun not in _NAME_FIELDS:  # only now is the whole store worth reading
            typos = set.intersection(*await _ask(target, partial(_unseen, noun, typos)))
        if typos:
            raise _refusal(job_filter, min(typos))


async def _ask[T](
    target: Connection | Databases, read: Callable[[Connection], Awaitable[set[T]]]
) -> list[set[T]]:
    """Return the result of each database. It is empty for one that is too slow or unreachable."""

    async def in_time(_: str, conn: Connection) -> set[T]:
        try:
            async with bounded(conn, "checking the exclusions", "try again", max_ms=CHECK_MAX_MS):
                return await read(conn)
        except TooSlow:
            return set()

    gathered = await gather(target, in_time)
    return [*gathered.results.values(), *(set() for _ in gathered.errors)]


async def _suspects(params: dict[str, Any], conn: Connection) -> set[tuple[str, str]]:
    rows = await run.rows(conn, "advising/unseen_exclusions", params)
    return {(row["noun"], row["name"]) for row in rows}


async def _unseen(noun: str, typos: set[_Typo], conn: Connection) -> set[_Typo]:
    params = {"noun": noun, "typed": [typo.typed for typo in typos], "max_values": None}
    unseen = await run.value(conn, "awa.unseen_values", params)
    return {typo for typo in typos if typo.typed in unseen}


async def _similar_names(
    job_filter: JobFilter, noun: str, typed: list[str], conn: Connection, *, is_rule: bool
) -> set[_Typo]:
    """Return the first similar kind or queue that the filter selects."""
    params = {"filter": Jsonb(job_filter.only(_NAME_FIELDS).to_json()), "noun": noun}
    for name in typed:
        for row in await run.rows(conn, "advising/similar_names", params | {"name": name}):
            named = {noun: row["name"]}
            if await has_job(conn, job_filter.model_copy(update=named)):
                return {_Typo(noun, name, row["name"])}
            if is_rule and not await has_job(conn, JobFilter.parse(named)):
                return {_Typo(noun, name, row["name"])}
    return set()


async def _similar_values(
    job_filter: JobFilter, noun: str, typed: list[str], conn: Connection
) -> set[_Typo]:
    """Return the similar values of selected jobs, unless they repeat one of the job's secrets."""
    narrowed = await narrow(conn, job_filter)
    jobs, predicate = narrowed.jobs, narrowed.predicate
    statement = run.statement("advising/similar_values").format(jobs=jobs, filter=predicate.sql)
    rows = await run.rows_of(conn, statement, predicate.params | {"noun": noun, "typed": typed})
    shown = await copies.suggestible(conn, rows)
    typos = (_Typo(noun, row["typed"], row["name"]) for row in rows)
    return {typo for typo in typos if typo.meant in shown or not _term(typo)}


def _refusal(job_filter: JobFilter, typo: _Typo) -> ValidationError:
    hint = 'if the exclusion is right, add near:ignore to the search (or "near_matches": "ignore")'
    if not (term := _term(typo)):
        return invalid_field(
            "filter",
            f"Awa has never seen the hidden value that is excluded for {typo.noun}, but the search "
            "selects a similar one; to spare those jobs, correct the value; to include them, "
            "remove it from the search",
            hint=hint,
        )
    noun = "value" if ":" in typo.noun else _NOUNS_IN_WORDS.get(typo.noun, typo.noun)
    corrected = _search_with(job_filter, typo, [typo.meant]) or f"{term} instead"
    dropped = _search_with(job_filter, typo, [])
    including = f"write {dropped}" if dropped else f"remove {typo.typed!r} from the search"
    message = (
        f"Awa has never seen the excluded {noun} {typo.typed!r}, but the search selects the "
        f"similar {typo.meant!r}; to spare those jobs, write {corrected}; to include them, "
        f"{including}"
    )
    return invalid_field("filter", message, hint=hint)


def _term(typo: _Typo) -> str:
    """Return the term that excludes the value that was meant. Empty if that value is hidden."""
    if typo.noun == "tag":
        return _shown({"tags_none": [typo.meant]})
    return _shown({"exclude": [_exclusion(typo.noun, [typo.meant])]})


def _exclusion(noun: str, names: list[Any]) -> dict[str, Any]:
    source, _, path = noun.partition(":")
    if path:
        return {FIELD_OF_SOURCE[source]: {"path": path, "values": names}}
    return {_FIELDS[noun][0]: names[0]} if len(names) == 1 else {_FIELDS[noun][1]: names}


def _names_in(part: dict[str, Any], noun: str) -> list[Any]:
    """Return what an exclusion lists for a noun. The reverse of `_exclusion`."""
    source, _, path = noun.partition(":")
    if path:
        listed = part.get(FIELD_OF_SOURCE[source], {})
        return listed.get("values", []) if listed.get("path") == path else []
    given = (part[field] for field in _FIELDS.get(noun, ()) if field in part)
    names: str | list[str] = next(given, [])
    return [names] if isinstance(names, str) else names


def _search_with(job_filter: JobFilter, typo: _Typo, replacement: list[str]) -> str:
    """Return the search with another excluded name or none. Empty if it can't be shown."""

    def replaced(names: list[Any]) -> list[Any]:
        return [new for name in names for new in (replacement if name == typo.typed else [name])]

    given = job_filter.to_json()
    fields: dict[str, Any] = given | {"exclude": []}
    if typo.noun == "tag":
        fields["tags_none"] = replaced(given["tags_none"])
    for part in given.get("exclude", ()):
        if typo.typed not in (names := _names_in(part, typo.noun)):
            fields["exclude"].append(part)
        elif kept := replaced(names):
            fields["exclude"].append(_exclusion(typo.noun, kept))
    fields = {name: value for name, value in fields.items() if value != [] or name == "ids"}
    text = "" if fields == given else _shown(fields)  # `args:` has no list of names to correct
    return text if len(text) <= SHOWN_MAX_CHARS else ""


def _shown(fields: dict[str, Any]) -> str:
    """Return a filter as a search. Empty if it has a hidden value."""
    return write(fields) if masked_filter(fields, mask_for_logs()) == fields else ""
