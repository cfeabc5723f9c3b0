"""Compile a filter for `awa.stored_jobs`, which is read without looking up the state of each job.

The current row of every matching job passes the prefilter. A few other rows pass too, so the
condition of `sql.py` still decides. See docs/internals/search.md.
"""

import re
from collections.abc import Iterator
from decimal import Decimal
from itertools import islice
from typing import Any, Final

from psycopg import sql

from awa.core.db import run
from awa.core.query.field import Trait
from awa.core.query.fields import FIELDS, IN_LIST, fields_with
from awa.core.query.filter import COMPARING_FIELDS, JobFilter
from awa.core.query.listed import ArgsIn, key_of_json, length_of
from awa.core.query.paths import METADATA_FIELDS, each_path, stored_path
from awa.core.query.sql import ERRORED_FIELDS, LANE_FIELDS, RAW_FIELDS, Predicate, compile_filter
from awa.core.query.text_hints import (
    HAS_HUGE_NUMBER,
    IS_ENCODED,
    IS_PLAIN,
    MAY_BE_UNREADABLE,
    SEARCHED_MAX_VALUES,
    TextHint,
)
from awa.core.query.ties import CANVAS, TIES

# Each statement reads a stored list up to this length, instead of probing it for each row.
LOADED_MAX_VALUES: Final = 10_000
# Each dot doubles the ways to read a path of the metadata, so longer paths get no hint.
HINTED_MAX_DOTS: Final = 3

_KEYS: Final = fields_with(Trait.KEY)
_ENDED: Final = frozenset({"finalized_at_gte", "finalized_at_lt"})
# No claim or end changes what these fields read.
_STABLE: Final = RAW_FIELDS | LANE_FIELDS | _KEYS | {"ids"}
# A stored row is enough for the usual conditions of these fields, so they can be negated.
_NEGATABLE: Final = FIELDS.keys() - _KEYS - _ENDED - {"release", "anywhere"}

_ARGS: Final = "j.args::text"
# The numbers that `awa.list_key` may write differently.
_IS_RESPELT: Final = (
    "part LIKE ANY ('{%%.%%,%%e%%,%%E%%,-0}') AND part ~ '^-?[0-9]+[.eE][-+0-9eE]+$|^-0$'"
)
_METHOD: Final = re.compile(r"\.\s*\w+\s*\(")
_RANGE: Final = "int8range(%(from_id)s::bigint, %(before_id)s::bigint)"


def compile_prefilter(job_filter: JobFilter, *, with_unchecked: bool = False) -> Predicate:
    """Compile the prefilter for the rows in a range of ids: `from_id` to `before_id` (null: all).

    `with_unchecked` also passes the jobs whose arguments the filter can't evaluate.
    """
    exact = compile_filter(job_filter)
    if job_filter.matches_nothing():
        return exact
    builder = _Builder(job_filter, dict(exact.params))
    names = [name for name in job_filter.given() if name not in (*COMPARING_FIELDS, "exclude")]
    stable = [builder.field(name) for name in names if name in _STABLE - ERRORED_FIELDS]
    if ERRORED_FIELDS.intersection(names):
        stable.append(builder.errored())
    by_state = [builder.field(name) for name in names if name not in _STABLE | _ENDED]
    if _ENDED.intersection(names):
        by_state.insert(0, builder.ended())
    if job_filter.exclude:
        by_state.append(builder.exclusions(with_unchecked=with_unchecked))
    conditions = [
        *stable,
        builder.arguments(with_unchecked=with_unchecked),
        f"({' AND '.join(['true', *by_state])} OR j.is_unsure)",
    ]
    return Predicate(sql.SQL(" AND ".join(conditions)), builder.params, exact.conditions)


class _Builder:
    """Writes the conditions of a prefilter, and collects their parameters."""

    def __init__(self, job_filter: JobFilter, params: dict[str, Any]) -> None:
        self._filter = job_filter
        self.params = params

    def field(self, name: str) -> str:
        """Return the condition of a field that doesn't compare the arguments."""
        value = getattr(self._filter, name)
        field = FIELDS[name]
        exact = field.sql.replace("$value", f"%(f_{name})s")
        match name:
            case "anywhere":
                return _in_turn(self._may_mention(value), exact)
            case "ids_in":
                return _in_stored_list("j.id::text", value).replace("$value", "%(f_ids_in)s")
            case "context_in" | "metadata_in":
                source = METADATA_FIELDS[name]
                hints = [self._metadata_hint(source, listed) for listed in each_path(value)]
                return _in_turn(*hints, self._exact(**{name: value}))
            case "release":
                return _of_release(exact)
            case "ties":
                return " AND ".join(["true", *map(_has_tie, value)])
            case "ties_none":
                return f"({' OR '.join(['false', *map(_has_tie, value)])}) IS NOT TRUE"
        if field.hint:
            return _in_turn(field.hint.replace("$value", f"%(f_{name})s"), exact)
        return exact

    def errored(self) -> str:
        """Return the condition for both bounds of the time of an error."""
        return self._exact(**{name: getattr(self._filter, name) for name in ERRORED_FIELDS})

    def ended(self) -> str:
        """Return the condition for both bounds of the time at which a job ended."""
        since = self._bind(self._filter.finalized_at_gte or "-infinity") + "::timestamptz"
        until = self._bind(self._filter.finalized_at_lt or "infinity") + "::timestamptz"
        return (
            f"(j.finalized_at >= {since} AND j.finalized_at < {until} OR j.place = 'lanes'"
            f" AND j.lane_seq <@ (SELECT awa.positions_ended({_RANGE}, {since}, {until})))"
        )

    def exclusions(self, *, with_unchecked: bool) -> str:
        """Return the condition for the exclusions that a stored row can decide."""
        names = _NEGATABLE - set(COMPARING_FIELDS) if with_unchecked else _NEGATABLE
        return self._exact(exclude=self._filter.only(names).exclude)

    def arguments(self, *, with_unchecked: bool) -> str:
        """Return the condition of all fields that compare the arguments."""
        job_filter = self._filter
        fields = {
            name: value for name, value in job_filter.given().items() if name in COMPARING_FIELDS
        }
        if not fields or (
            with_unchecked and any(part.args_match for part in job_filter.exclusions)
        ):
            return "true"
        may_read = "true" if job_filter.large_args else "awa.args_are_small(j.args)"
        hints = [may_read, *self._list_hints(), *self._containment_hints()]
        exact = self._exact(**fields)
        if not with_unchecked:
            return _in_turn(*hints, self._path_hint("IS TRUE"), exact)
        path = self._bind(job_filter.args_match)
        unchecked = (
            f"awa.args_are_unchecked(j.args, awa.json_predicate({path}),"
            f" {job_filter.large_args is not None})"
        )
        if job_filter.args_match:
            may_pass = f"NOT {may_read} OR {IS_ENCODED} OR {self._path_hint('IS NOT FALSE')}"
            return _in_turn(may_pass, f"{exact} OR {unchecked}")
        return f"({_in_turn(*hints, exact)} OR {_in_turn(MAY_BE_UNREADABLE, unchecked)})"

    def _metadata_hint(self, source: str, listed: ArgsIn) -> str:
        if listed["path"].count(".") > HINTED_MAX_DOTS:
            return "true"
        *root, _ = stored_path(source, "").split(".")
        texts = ", ".join(
            f"j.metadata #>> {self._bind([*root, *keys])}::text[]"
            for keys in _readings(listed["path"].split("."))
        )
        # The spellings of one value, such as 17 and 17.0, only differ after the point.
        starts = self._bind([key.partition(".")[0] for key in listed.listed])
        return f"split_part(coalesce({texts}), '.', 1) = ANY ({starts}::text[])"

    def _list_hints(self) -> list[str]:
        if (listed := self._filter.args_in) is None:
            return []
        is_listed = (
            _in_stored_list("part", listed["list"]) if "list" in listed else "$value::jsonb ? part"
        )
        at_path = self._at_path(
            listed["path"].split("."), is_listed.replace("$value", "%(f_args_in)s")
        )
        if "list" in listed or listed.count > SEARCHED_MAX_VALUES:
            return [at_path]
        hint = TextHint(listed.listed, self._bind)
        return [hint.rough(_ARGS), at_path, hint.fine(_ARGS)]

    def _containment_hints(self) -> Iterator[str]:
        for path, text in islice(_scalars(self._filter.args_contains, []), SEARCHED_MAX_VALUES):
            hint = TextHint([text], self._bind)
            yield hint.rough(_ARGS)
            if path:
                yield self._at_path(path, f"part = {self._bind(text)}")
            yield hint.fine(_ARGS)

    def _at_path(self, path: list[str], condition: str) -> str:
        """Test the text `part` at a path. That is much faster without a handler for errors."""
        return (
            f"CASE WHEN {IS_PLAIN} THEN (SELECT {condition} OR {_IS_RESPELT}"
            f" FROM (SELECT j.args #>> {self._bind(path)}::text[] AS part OFFSET 0) p)"
            " ELSE true END"
        )

    def _path_hint(self, test: str) -> str:
        predicate = self._filter.args_match
        if predicate is None or _METHOD.search(predicate):  # methods can raise errors
            return "true"
        return (
            f"CASE WHEN {IS_PLAIN} AND NOT {HAS_HUGE_NUMBER} THEN jsonb_path_match_tz("
            f"j.args::jsonb, awa.json_predicate(%(f_args_match)s), silent => true) {test}"
            " ELSE true END"
        )

    def _may_mention(self, value: str) -> str:
        hint = TextHint([value], self._bind, as_word=True)
        return _fragment(
            "query/may_mention",
            args=hint.both(_ARGS),
            errors=hint.both("j.errors::text"),
            canvas=hint.both(f"({CANVAS})"),
            tags=hint.both("array_to_string(j.tags, ' ')"),
            metadata=hint.both("j.metadata::text"),
            doc=hint.both("r.doc::text"),
            # This encoding keeps only ASCII as it is.
            bytes=hint.both("encode(r.bytes, 'escape')") if value.isascii() else "true",
        )

    def _exact(self, **fields: Any) -> str:
        part = JobFilter.model_construct(large_args=self._filter.large_args, **fields)
        predicate = compile_filter(part)
        self.params |= predicate.params
        return predicate.sql.as_string()

    def _bind(self, value: Any) -> str:
        name = f"hint_{len(self.params)}"
        self.params[name] = value
        return f"%({name})s"


def _in_turn(*conditions: str) -> str:
    """Join conditions so that PostgreSQL checks them in this order."""
    *hints, last = conditions
    refusals = " ".join(f"WHEN ({hint}) IS NOT TRUE THEN false" for hint in hints)
    return f"CASE {refusals} ELSE {last} END"


def _readings(names: list[str]) -> Iterator[list[str]]:
    """Yield each way to join names into keys, in the order in which `awa.value_at` tries them."""
    for length in range(1, len(names)):
        for inner_keys in _readings(names[length:]):
            yield [".".join(names[:length]), *inner_keys]
    yield [".".join(names)]


def _in_stored_list(text: str, name: str) -> str:
    if length_of(name) > LOADED_MAX_VALUES:
        return IN_LIST.format(text)
    return _fragment("query/stored_list_keys", list="$value") + f" ? {text}"


def _fragment(name: str, **holes: str) -> str:
    parts = {hole: sql.SQL(text) for hole, text in holes.items()}
    return run.statement(name).format(**parts).as_string()


def _of_release(exact: str) -> str:
    runtimes = "ARRAY(SELECT t.id FROM awa.known_runtimes t WHERE t.release = %(f_release)s)"
    return (
        f"CASE WHEN j.place = 'lanes' AND j.state = 'completed'"
        f" THEN j.runtime_id = ANY ({runtimes})"
        f" OR j.lane_seq <@ (SELECT awa.positions_claimed({_RANGE}, {runtimes}))"
        f" WHEN j.attempt > 0 OR j.errors <> '[]' THEN {exact} ELSE false END"
    )


def _has_tie(name: str) -> str:
    """Return the condition of a tie for a stored row, which has the job's keys."""
    condition = TIES[name].sql.replace("(awa.stored_keys(j.id)).", "j.")
    if name == "held":
        return _in_turn("EXISTS (SELECT FROM awa.active_rules)", condition)
    return f"({condition})"


def _scalars(value: Any, path: list[str] | None) -> Iterator[tuple[list[str] | None, str]]:
    """Yield the texts of the values in a document. Those in arrays have no fixed path."""
    match value:
        case dict():
            for key, inner in value.items():
                yield from _scalars(inner, None if path is None else [*path, key])
        case list():
            for inner in value:
                yield from _scalars(inner, None)
        case str():
            yield path, value
        case bool():
            yield path, str(value).lower()
        case int() | float():
            digits = format(Decimal(repr(value or 0)), "f")
            yield path, key_of_json(digits) if "." in digits else digits
