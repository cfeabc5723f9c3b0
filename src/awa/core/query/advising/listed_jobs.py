"""Compare the values of a filter's list with the jobs of one database, within a time limit.

The values themselves are searched first, because that is cheap. Only those without a job are then
compared with the letters and digits of every job's value.
"""

import math
import re
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from time import monotonic
from typing import Final

import orjson
from psycopg import sql
from psycopg.types.json import Jsonb

from awa.core.checks import JOB_ID_MAX
from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection
from awa.core.errors import TooSlow
from awa.core.query.access import refuse_hidden_fields
from awa.core.query.filter import JobFilter
from awa.core.query.finding import progress, suspects
from awa.core.query.finding.walk import NARROW_HINT, next_range
from awa.core.query.listed import VALUE_MAX_CHARS, ArgsIn
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import hidden_from_filters
from awa.core.query.sql import ARG_KEY, Predicate, compile_filter

SEARCH_MAX_MS: Final = 10_000
RANGE_MAX_MS: Final = 60_000
RANGE_FIRST_ROWS: Final = 5_000
RANGE_MAX_ROWS: Final = 200_000
RANGE_GROWTH: Final = 4
VALUE_MAX_WORDS: Final = 10
# With more texts, parsing the arguments is faster than searching them for each.
PATTERNS_MAX_COUNT: Final = 20

_ASCII_OTHERS: Final = re.compile(r"[^0-9a-z]+")
_BETWEEN_WORDS: Final = re.compile(r"[\s,;:=|]+")
_GROUPED_NUMBER: Final = re.compile(r"\d{1,3}([,\s]\d{3})+")
_IDENTIFIER: Final = re.compile(r"[\d@_]")


@dataclass(slots=True)
class Comparison:
    """The values that no job has, and what jobs have instead."""

    missing: list[str]
    similar: dict[str, list[str]] = field(default_factory=dict)
    """The jobs' values that resemble each missing value, or one of its words."""
    is_complete: bool = True
    """False if jobs that weren't searched may have a missing value."""
    has_all_similar: bool = True
    """False if jobs that weren't searched may have a similar value."""


@dataclass(frozen=True, slots=True)
class KnownJobs:
    """The jobs that a search has found already. Their values needn't be searched again."""

    ids: Sequence[int] = ()
    is_all: bool = False
    """True if no other job matches."""


NOT_SEARCHED: Final = KnownJobs()


def letters_and_digits(value: str) -> str:
    """Return what a near match has in common with a value: `1001` for `#1,001`."""
    if value.isascii():
        return _ASCII_OTHERS.sub("", value.lower())
    folded = unicodedata.normalize("NFKC", value).casefold()
    return "".join(char for char in folded if unicodedata.category(char)[0] in "LMN")


def key_of(job_filter: JobFilter) -> sql.Composable:
    """Return the text of the job `j` that the filter's list is compared with."""
    return sql.SQL("j.id::text" if job_filter.args_in is None else ARG_KEY)


def only_ids(job_filter: JobFilter) -> JobFilter:
    """Return the filter's list of ids, without its other terms."""
    return JobFilter.model_construct(ids=job_filter.ids, ids_in=job_filter.ids_in)


def has_two_lists(job_filter: JobFilter) -> bool:
    """Return whether a filter has a list of values and a list of ids."""
    return job_filter.args_in is not None and only_ids(job_filter).has_list


def main_list(job_filter: JobFilter) -> JobFilter:
    """Return the filter, or only its ids if they outnumber its values. Stored lists are long.

    A file of misses has room for one list, and `arg:tenant=acme` beside ten ids is a condition.
    """
    if job_filter.args_in is None or "list" in job_filter.args_in:
        return job_filter
    is_longer = job_filter.ids_in or len(job_filter.ids or ()) > len(job_filter.args_in["values"])
    return only_ids(job_filter) if is_longer else job_filter


def in_any_state(job_filter: JobFilter) -> JobFilter:
    """Return the filter for the jobs that keep a value from being reported as `no_job`."""
    if job_filter.args_in is None:
        return only_ids(job_filter)
    return job_filter.model_copy(update={"state": None, "states": None})


async def values_of(conn: Connection, job_filter: JobFilter) -> list[str]:
    """Return the distinct values of a filter's list, or else its ids."""
    if job_filter.args_in is not None and "values" in job_filter.args_in:
        return list(job_filter.args_in.listed)
    if job_filter.args_in is None and job_filter.ids is not None:
        return list(map(str, dict.fromkeys(job_filter.ids)))
    name = job_filter.ids_in if job_filter.args_in is None else job_filter.args_in["list"]
    values: list[str] = await run.value(conn, "query/listed_values", {"name": name})
    return values


async def check_list(conn: Connection, job_filter: JobFilter) -> None:
    """Raise Forbidden for a hidden argument, and ValidationError for an unknown list."""
    refuse_hidden_fields(job_filter)
    if names := job_filter.stored_lists():
        await run.row(conn, "awa.check_lists", {"filter": Jsonb(names)})


async def compare(
    conn: Connection,
    job_filter: JobFilter,
    values: Sequence[str],
    max_ms: int | None = None,
    *,
    known_jobs: KnownJobs = NOT_SEARCHED,
    must_complete: bool = False,
    listed: JobFilter | None = None,
) -> Comparison:
    """Look for these values of a checked list among the jobs that match the rest of the filter.

    Each of the two searches may take `max_ms`. With `must_complete`, the search for the values
    themselves goes on to its end, or raises TooSlow. `listed` chooses one of two lists.
    """
    listed = listed or job_filter
    max_ms = SEARCH_MAX_MS if max_ms is None else max_ms
    search = _Search(conn, job_filter, listed, values)
    await search.among(known_jobs.ids)
    is_complete = known_jobs.is_all or await search.exact(math.inf if must_complete else max_ms)
    if not search.missing or listed.args_in is None:
        return Comparison(search.missing, is_complete=is_complete)
    has_all_similar = await search.similar(max_ms)  # which finds equal values too
    similar = await _similar_by_value(conn, job_filter, search.missing, search.keys)
    return Comparison(search.missing, similar, is_complete or has_all_similar, has_all_similar)


async def _similar_by_value(
    conn: Connection, job_filter: JobFilter, missing: Sequence[str], keys: Mapping[str, int]
) -> dict[str, list[str]]:
    """Return for each missing value the keys that resemble it, and that the list doesn't have."""
    listed = set(await values_of(conn, job_filter))
    mask = hidden_from_filters.get()
    by_form = defaultdict[str, list[str]](list)
    named = replace(mask, is_by_name_only=False, shows_positional=True)
    secrets = await copies.secrets_of(conn, keys.values(), named)
    for key, job_id in sorted(keys.items()):
        is_copy = secrets.hide_in(job_id, key) != named.text(key)
        # The letters and digits of a hidden value must not confirm a guess.
        if not (is_copy or mask.value({"value": key})[1]):
            by_form[letters_and_digits(key)].append(key)
    by_form.pop("", None)
    similar = {}
    for value in missing:
        full_form, *words = _forms(value)
        candidates = by_form.get(full_form) or [
            key for word in words for key in by_form.get(word, ())
        ]
        if unselected := [key for key in dict.fromkeys(candidates) if key not in listed]:
            similar[value] = unselected
    return similar


def merged(parts: Iterable[Comparison], *, is_complete: bool = True) -> Comparison:
    """Return the comparison of a fleet: the values that are missing in all of its databases."""
    first, *others = parts = list(parts)
    everywhere = set(first.missing).intersection(*(part.missing for part in others))
    missing = [value for value in first.missing if value in everywhere]
    similar = {
        value: sorted(keys)
        for value in missing
        if (keys := {key for part in parts for key in part.similar.get(value, ())})
    }
    is_complete = is_complete and all(part.is_complete for part in parts)
    has_all_similar = all(part.has_all_similar for part in parts)
    return Comparison(missing, similar, is_complete or not missing, has_all_similar or not missing)


def _forms(value: str) -> list[str]:
    """Return the letters and digits of a value, and then of its words that may be values too."""
    words = [] if _GROUPED_NUMBER.fullmatch(value) else _BETWEEN_WORDS.split(value)
    words = list(filter(_IDENTIFIER.search, words))[:VALUE_MAX_WORDS] if len(words) > 1 else []
    return [letters_and_digits(text) for text in (value, *words)]


class _Search:
    """Reads jobs, newest first, until no value is `missing`. `keys` are the similar values."""

    def __init__(
        self, conn: Connection, job_filter: JobFilter, listed: JobFilter, values: Sequence[str]
    ) -> None:
        self.keys: dict[str, int] = {}  # each with the id of a job
        self.missing = list(values)
        self._conn = conn
        self._filter = job_filter
        self._listed = listed
        self._path = {"f_args_in_path": job_filter.args_in and job_filter.args_in["path"]}
        self._searched_forms: Collection[str] = ()

    async def among(self, ids: Sequence[int]) -> None:
        """Read the keys of these jobs."""
        if ids:
            async with bounded(self._conn, "reading these jobs", NARROW_HINT, max_ms=RANGE_MAX_MS):
                await self._read_keys(self._filter, ids)

    async def exact(self, max_ms: float) -> bool:
        """Search for the missing values. Returns False if the time was up."""
        return await self._walk(self._filter, self._has_missing_value, max_ms)

    async def similar(self, max_ms: float) -> bool:
        """Search for the letters and digits of missing values. Returns False if the time was up."""
        rest = self._filter.model_copy(update={"args_in": None})
        forms = dict.fromkeys(form for value in self.missing for form in _forms(value))
        searched = list(forms) if len(forms) <= PATTERNS_MAX_COUNT else [""]
        params = {
            "large_args": bool(self._filter.large_args),
            "patterns": [f"%{'%'.join(form)}%" for form in searched],
            "wanted": orjson.dumps(forms).decode(),
            "max_chars": VALUE_MAX_CHARS,
        }
        of_rest = compile_prefilter(rest)
        is_similar = run.statement("query/may_be_similar").format(key=key_of(self._listed))
        prefilter = replace(
            of_rest,
            sql=sql.SQL("{} AND {}").format(of_rest.sql, is_similar),
            params=of_rest.params | self._path | params,
        )
        self._searched_forms = forms
        return await self._walk(rest, lambda: prefilter, max_ms)

    def _has_missing_value(self) -> Predicate:
        if self._listed.args_in is None:
            return compile_prefilter(self._filter)
        missing = ArgsIn(path=self._listed.args_in["path"], values=self.missing)
        return compile_prefilter(self._filter.model_copy(update={"args_in": missing}))

    async def _walk(
        self, job_filter: JobFilter, prefilter: Callable[[], Predicate], max_ms: float
    ) -> bool:
        """Read one range of ids after the other. Returns False if the time was up."""
        below_id = JOB_ID_MAX
        rows = RANGE_FIRST_ROWS
        until_s = monotonic() + max_ms / 1000
        while self.missing and below_id > 1:
            left_ms = int(min((until_s - monotonic()) * 1000, RANGE_MAX_MS))
            if left_ms <= 0:
                return False
            try:
                async with bounded(self._conn, "searching all jobs", NARROW_HINT, max_ms=left_ms):
                    below_id = await self._read_range(job_filter, prefilter(), below_id, rows)
            except TooSlow:
                if math.isinf(max_ms):
                    raise
                return False
            progress.advance(rows)
            rows = min(rows * RANGE_GROWTH, RANGE_MAX_ROWS)
        return True

    async def _read_range(
        self, job_filter: JobFilter, prefilter: Predicate, below_id: int, rows: int
    ) -> int:
        """Read the keys of the matching jobs among the next rows. Returns the range's lowest id."""
        places = suspects.tables_of(job_filter)
        from_id = 1
        if job_filter.ids is None:
            _, from_id = await next_range(self._conn, places, below_id, rows)
        if ids := await suspects.in_range(self._conn, prefilter, from_id, below_id, places=places):
            await self._read_keys(job_filter, ids)
        return from_id

    async def _read_keys(self, job_filter: JobFilter, ids: Sequence[int]) -> None:
        predicate = compile_filter(job_filter.model_copy(update={"ids": list(ids)}))
        statement = run.statement("query/listed_keys").format(
            key=key_of(self._listed), filter=predicate.sql
        )
        rows = await run.rows_of(self._conn, statement, predicate.params | self._path)
        keys = {row["value"]: row["job_id"] for row in rows if row["value"] is not None}
        self.keys |= {
            key: keys[key] for key in keys if letters_and_digits(key) in self._searched_forms
        }
        self.missing = [value for value in self.missing if value not in keys]
