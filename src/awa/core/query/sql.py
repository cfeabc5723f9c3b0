"""Compile filters to SQL.

List, preview, scan and recheck use the same conditions, so an operation changes the jobs that were
shown. `fields.py` has the conditions. Values are passed as parameters (`f_...`).
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Self

from psycopg import sql

from awa.core.errors import invalid_field
from awa.core.query.access import refuse_hidden_fields
from awa.core.query.field import Cost, FilterField, Trait
from awa.core.query.fields import (
    ARG_KEY,
    FIELDS,
    HAS_ERROR_AT,
    IN_LIST,
    LAST_RUNTIME,
    OF_RELEASE,
    fields_with,
)
from awa.core.query.filter import COMPARING_FIELDS, JobFilter, is_by_id
from awa.core.query.listed import ArgsIn
from awa.core.query.paths import METADATA_FIELDS, NESTED, each_path, stored_path
from awa.core.query.text_hints import SEARCHED_MAX_VALUES, TextHint
from awa.core.query.ties import TIES, for_chunk
from awa.core.states import JobState

__all__ = ["ARG_KEY", "Predicate", "Split", "compile_filter"]


@dataclass(frozen=True, slots=True)
class Predicate:
    """A filter as SQL for the alias `j`, with its parameters and the condition of each field."""

    sql: sql.Composable
    params: dict[str, Any]
    conditions: dict[str, FilterField]

    @property
    def cost(self) -> Cost:
        """Return `index` if at least one field reduces the rows to read."""
        return (
            "index" if any(field.cost == "index" for field in self.conditions.values()) else "scan"
        )


# The place of a job is enough to evaluate these, without its row.
PLACE_FIELDS: Final = frozenset({"ids", "queue", "queues", "priority", "state", "states"})

# A deferred job that became due since the scan is available now, and still selected.
_PROMOTED: Final = "j.state IN ($value, 'available')"
_RELEASE_OF_ROW: Final = OF_RELEASE.format(f"coalesce(j.runtime_id, {LAST_RUNTIME})")
# Two conditions, because only one without a look-up is checked before `awa.jobs` reads the claim.
_RELEASE_OF_MANY: Final = (
    "(j.state <> 'completed' OR j.id <@ (SELECT awa.completed_in_release($value)))"
    f" AND (j.state = 'completed' OR {FIELDS['release'].sql})"
)
# `awa.jobs` would look up the closure of each completed job, so their ids are collected once.
_ENDED_OF_MANY: Final = (
    "CASE WHEN j.state = 'completed'"
    " THEN j.id <@ (SELECT awa.completed_in_period({period})) ELSE {of_row} END"
)
_PERIODS: Final = {
    "finalized_at_gte": "tstzrange($value, NULL)",
    "finalized_at_lt": "tstzrange(NULL, $value)",
}
ERRORED_FIELDS: Final = frozenset({"errored_at_gte", "errored_at_lt"})
_ERRORED_BETWEEN: Final = HAS_ERROR_AT.format(
    "<@ tstzrange(%(f_errored_at_gte)s, %(f_errored_at_lt)s)"
)
# A look-up for each job is slow in the ring, so lists, counts and scans collect the ids once.
_WITH_KEY: Final = (
    "j.id <@ (SELECT range_agg(int8range(j.job_id, j.job_id + 1))"
    " FROM awa.keyed_jobs({}) j WHERE {{0}})"
)
_KEY_OF_MANY: Final = (
    f"(CASE WHEN j.state = 'completed' THEN {_WITH_KEY.format('true')}"
    f" ELSE {_WITH_KEY.format('false')} END) IS TRUE"
)
_KEY_OF_FEW: Final = "(SELECT {0} FROM awa.stored_keys(j.id) j) IS TRUE"
# Suggested retries have these terms, and a call of `awa.ties_among` for each job is much slower.
_INLINED_TIES: Final = frozenset({"copied", "overtaken"})
_DEFERRED: Final = frozenset({JobState.SCHEDULED, JobState.RETRYABLE})

# A nested value comes before a key with a dot, so only the jobs without one have to be left out.
_NESTED_VALUE: Final = f"(j.metadata #>> $path::text[] IS NOT NULL AND {FIELDS['metadata_in'].sql})"
_AS_KEYS: Final = "jsonb_object(awa.list_keys({0}), awa.list_keys({0}))"
# Values that may be secret, and how a statement reads them from the operation %(id)s instead.
_STORED: Final = {
    "%(f_args_contains)s": "o.filter -> 'args_contains'",
    "awa.json_predicate(%(f_args_match)s)": "awa.json_predicate(o.filter ->> 'args_match')",
    "%(f_args_in)s::jsonb": _AS_KEYS.format("o.filter -> 'args_in' -> 'values'"),
    "%(f_error_contains)s": "o.filter ->> 'error_contains'",
    "%(f_anywhere)s": "o.filter ->> 'anywhere'",
}


def compile_filter(
    job_filter: JobFilter,
    *,
    recheck: bool = False,
    ids: bool = True,
    stored: bool = False,
    whole_rows: bool = False,
    reads_all: bool = False,
    reads_few: bool = False,
    has_keys: bool = False,
) -> Predicate:
    """Compile a filter. With `recheck`, deferred jobs that became due since the scan still match.

    `ids=False` omits the ids, for statements that only see jobs of that set. Otherwise, 100,000 ids
    would be sent with every chunk. `stored` is for `run.together`, which puts values into the
    statement's text, and so into the server's log. With `whole_rows`, the alias has all columns of
    `awa.jobs`, which saves look-ups. `reads_all` is for statements that walk through all jobs, and
    `reads_few` for those that see only what a prefilter has left. With `has_keys`, the alias
    has the column `concurrency_key`.
    """
    refuse_hidden_fields(job_filter)
    # See `near_matches.settle`.
    if job_filter.near_matches == "accept" and job_filter.args_in is not None:
        hint = "spell the values exactly as they appear in the jobs"
        raise invalid_field(
            "near_matches", "accept works only in job lists and operations", hint=hint
        )
    if job_filter.matches_nothing():
        nothing = FilterField("false", columns=[], index="no id was given, so nothing matches")
        return Predicate(sql.SQL(nothing.sql), {}, {"ids": nothing})
    fields = {name: value for name, value in job_filter.given().items() if ids or name != "ids"}
    sql_of = partial(
        _sql_of_field, reads_all=reads_all, reads_few=recheck or reads_few, has_keys=has_keys
    )
    texts, params = _conditions(fields, "o.filter" if stored else None, sql_of)
    if recheck and job_filter.state in _DEFERRED:
        texts["state"] = _with_parameter(_PROMOTED, "state")
    if recheck and _DEFERRED.intersection(job_filter.states or ()):
        params["f_states"] = [*fields["states"], JobState.AVAILABLE]
    if recheck and JobState.RUNNING in (job_filter.states or ()):  # the attempt may have failed
        params["f_states"] = [*fields["states"], JobState.AVAILABLE, JobState.RETRYABLE]
    if whole_rows and job_filter.release is not None:
        release = _RELEASE_OF_MANY if reads_all else _RELEASE_OF_ROW
        texts["release"] = _with_parameter(release, "release")
    for name in texts.keys() & {"ties", "ties_none"}:
        texts[name], params[f"f_{name}"] = _tie_conditions(name, fields[name], texts[name])
        if stored:
            texts[name] = for_chunk(texts[name])
    for name in () if job_filter.large_args else texts.keys() & COMPARING_FIELDS:
        texts[name] = f"CASE WHEN awa.args_are_small(j.args) THEN {texts[name]} ELSE false END"
    negations = Counter[str]()
    for at, excluded in enumerate(job_filter.exclusions):
        source = f"o.filter -> 'exclude' -> {at}" if stored else None
        text, values = _negated(excluded, source, sql_of, parses_large=bool(job_filter.large_args))
        # Numbered per field, so that a part of the filter has the same names for its parameters.
        for name, value in values.items():
            negations[name] += 1
            numbered = f"not{negations[name]}_{name}"
            text = text.replace(f"%({name})s", f"%({numbered})s")
            params[numbered] = value
        texts[f"not{at}"] = text
    # The texts are constants; values are parameters.
    joined = sql.SQL(" AND ").join(map(sql.SQL, ["true", *texts.values()]))
    return Predicate(joined, params, {name: FIELDS[name] for name in fields})


def compile_selection(job_filter: JobFilter) -> Predicate:
    """Compile a filter for the statements that read all its jobs from `suspects.relation_for`."""
    return compile_filter(
        job_filter,
        whole_rows=True,
        reads_all=not is_by_id(job_filter),
        reads_few=job_filter.operation_id is not None,
    )


def _sql_of_field(name: str, *, reads_all: bool, reads_few: bool, has_keys: bool) -> str:
    """Return a field's condition in the form that suits the number of jobs that are read."""
    field = FIELDS[name]
    if Trait.KEY in field.traits and not has_keys:
        return (_KEY_OF_FEW if reads_few else _KEY_OF_MANY).format(field.sql)
    if reads_all and name in _PERIODS:
        return _ENDED_OF_MANY.format(period=_PERIODS[name], of_row=field.sql)
    return field.sql


def _tie_conditions(name: str, ties: Sequence[str], of_any: str) -> tuple[str, list[str]]:
    """Return the condition of `ties` or `ties_none`, and the ties that are left to `of_any`."""
    test = "IS TRUE" if name == "ties" else "IS NOT TRUE"
    others = [tie for tie in ties if tie not in _INLINED_TIES]
    texts = [f"({TIES[tie].sql}) {test}" for tie in ties if tie in _INLINED_TIES]
    if others or not texts:
        texts.append(of_any)
    return " AND ".join(texts), others


def _conditions(
    fields: dict[str, Any], source: str | None, sql_of: Callable[[str], str]
) -> tuple[dict[str, str], dict[str, Any]]:
    """Return the condition of each field, and the parameters. `source` is the stored filter."""
    texts: dict[str, str] = {}
    params: dict[str, Any] = {}
    for name, value in fields.items():
        if name == "exclude":
            continue
        if name in METADATA_FIELDS:
            texts[name], path_params = _path_conditions(name, value, source)
            params |= path_params
            continue
        field = FIELDS[name]
        text = sql_of(name)
        if name == "args_in":
            text = IN_LIST.format(ARG_KEY) if "list" in value else text
            params["f_args_in_path"] = value["path"]
            if source is None and 0 < len(value.get("values", ())) <= SEARCHED_MAX_VALUES:
                text = f"CASE WHEN {_text_hint(value, params)} THEN {text} ELSE false END"
        texts[name] = _with_stored_values(_with_parameter(text, name), source)
        params[f"f_{name}"] = field.parameter(value) if field.parameter else value
    # Separate conditions would match a job with one error before the period, and one after it.
    if fields.keys() >= ERRORED_FIELDS:
        texts["errored_at_gte"] = _ERRORED_BETWEEN
        del texts["errored_at_lt"]
    return texts, params


def _text_hint(args_in: ArgsIn, params: dict[str, Any]) -> str:
    """Return a condition that rules out most jobs without parsing them, and add its parameter."""

    def bind(patterns: list[str]) -> str:
        params["f_args_in_hint"] = patterns
        return "%(f_args_in_hint)s"

    return TextHint(args_in.listed, bind).rough("j.args::text")


def _path_conditions(name: str, value: Any, source: str | None) -> tuple[str, dict[str, Any]]:
    """Return the condition for all paths of `context_in` or `metadata_in`, and its parameters."""
    texts = []
    params: dict[str, Any] = {}
    for at, listed in enumerate(each_path(value)):
        parameter = f"f_{name}_{at}"
        params[parameter] = listed.as_keys
        params[f"{parameter}_path"] = stored_path(METADATA_FIELDS[name], listed["path"]).split(".")
        values = f"%({parameter})s"
        if source is not None:
            # For a JSON path, a single object is also a list of one.
            stored = f"jsonb_path_query_first(o.filter -> '{name}', '$[{at}].values')"
            values = _from_operation(_AS_KEYS.format(stored), source)
        text = _NESTED_VALUE if NESTED in listed else FIELDS[name].sql
        texts.append(text.replace("$path", f"%({parameter}_path)s").replace("$value", values))
    return " AND ".join(texts), params


def _negated(
    excluded: JobFilter, source: str | None, sql_of: Callable[[str], str], *, parses_large: bool
) -> tuple[str, dict[str, Any]]:
    """Return the condition for jobs that surely don't match, and its parameters."""
    texts, params = _conditions(excluded.given(), source, sql_of)
    for name in texts.keys() & COMPARING_FIELDS:
        path = "awa.json_predicate(%(f_args_match)s)" if name == "args_match" else "NULL"
        unsure = (
            f"awa.args_are_unchecked(j.args, {_with_stored_values(path, source)}, {parses_large})"
        )
        texts[name] = f"CASE WHEN {unsure} THEN true ELSE {texts[name]} END"
    if excluded.operation_id is not None:  # null after a purge: any job may have been changed
        return f"({texts['operation_id']}) IS FALSE", params
    return f"({' AND '.join(texts.values())}) IS NOT TRUE", params


def _with_parameter(text: str, name: str) -> str:
    return text.replace("$value", f"%(f_{name})s")


def _with_stored_values(text: str, source: str | None) -> str:
    if source is None:
        return text
    for sent, read in _STORED.items():
        text = text.replace(sent, _from_operation(read, source))
    return text


def _from_operation(read: str, source: str) -> str:
    value = read.replace("o.filter", source)
    return f"(SELECT {value} FROM awa.batch_operations o WHERE o.id = %(id)s)"


LANE_FIELDS = frozenset({"queue", "queues", "priority"})
RAW_FIELDS = fields_with(Trait.RAW)


@dataclass(frozen=True, slots=True)
class Split:
    """A filter split into conditions on lanes and conditions on rows. The state is left out. `raw`
    is a part of `rows`.
    """

    places: Predicate
    rows: Predicate
    raw: Predicate
    queues: list[str] | None
    priority: int | None

    @classmethod
    def of(cls, job_filter: JobFilter) -> Self:
        """Split a filter."""
        lane: dict[str, Any] = {}
        row: dict[str, Any] = {}
        for name, value in job_filter.given().items():
            if name != "state":
                (lane if name in LANE_FIELDS else row)[name] = value
        return cls(
            _compiled(lane),
            _compiled(row),
            _compiled({name: row[name] for name in row.keys() & RAW_FIELDS}),
            _queues(job_filter.queue, job_filter.queues),
            job_filter.priority,
        )

    @property
    def lanes(self) -> dict[str, Any]:
        """Return the parameters of `awa.lane_backlog_of`."""
        return {"lane_queues": self.queues, "lane_priority": self.priority}

    @property
    def params(self) -> dict[str, Any]:
        """Return the parameters of both parts."""
        return {**self.places.params, **self.rows.params, **self.lanes}


def compile_lanes(job_filter: JobFilter) -> Predicate:
    """Compile the conditions of a filter on its jobs' lanes."""
    return _compiled({name: getattr(job_filter, name) for name in LANE_FIELDS})


def _queues(queue: str | None, queues: Sequence[str] | None) -> list[str] | None:
    if queue is None:
        return None if queues is None else list(queues)
    return [queue] if queues is None or queue in queues else []


def _compiled(fields: dict[str, Any]) -> Predicate:
    # The values are from a valid filter.
    return compile_filter(JobFilter.model_construct(_fields_set=set(fields), **fields))
