"""The meaning of each filter field in SQL, searches, rules, HTTP, the timeline and erasures.

After a change, `make schema` renews the SQL that is derived from this file.
"""

import re
from functools import partial
from typing import Any, Final

from psycopg.types.json import Jsonb

from awa.core.query.field import FilterField, Trait, Word
from awa.core.query.text_hints import IS_PLAIN
from awa.core.query.ties import COLUMNS as TIE_COLUMNS
from awa.core.query.ties import columns_of

_LISTED_KEY: Final = "awa.listed_key(j.args, %(f_args_in_path)s)"
# The call is slow, because it catches errors. Plain arguments need it only for an object, an array,
# or a number that may have another spelling.
ARG_KEY: Final = (
    f"CASE WHEN {IS_PLAIN} THEN (SELECT CASE WHEN ascii(part) IN (91, 123)"
    f" OR part ~ '^-?[0-9]+[.eE]|^-0$' THEN {_LISTED_KEY} ELSE part END"
    " FROM (SELECT j.args #>> string_to_array(%(f_args_in_path)s, '.') AS part OFFSET 0) p)"
    f" ELSE {_LISTED_KEY} END"
)
"""The text of a job that `args_in` compares."""
# A probe per job. For EXISTS, the planner may read the whole list for each chunk.
IN_LIST: Final = (
    "(SELECT true FROM awa.list_values v WHERE v.list = $value AND v.value = {}) IS TRUE"
)
LAST_RUNTIME: Final = (
    "(SELECT a.runtime_id FROM awa.last_attempt(j.id, j.state, j.attempt, j.errors) a)"
)
# IS TRUE keeps the planner from making a join, which would come before cheaper conditions.
OF_RELEASE: Final = (
    "({} IN (SELECT t.id FROM awa.known_runtimes t WHERE t.release = $value)) IS TRUE"
)
HAS_ERROR_AT: Final = (
    "j.errors <> '[]' AND EXISTS (SELECT FROM jsonb_array_elements(j.errors) e"
    " WHERE (e ->> 'at')::timestamptz {})"
)
"""The condition for a job with an error whose time passes a comparison."""
# A scalar subquery, because for EXISTS the planner may read all dead letters for each chunk.
_OF_LETTER: Final = "(SELECT q.{} FROM awa.dlq_entries q WHERE q.job_id = j.id)"

_CHAIN: Final = "(SELECT awa.operation_chain($value))::uuid[]"
# A probe per job. The item of a copy has the id of its original. Null if the record was purged.
_OF_OPERATION: Final = (
    f"CASE WHEN {_CHAIN} IS NOT NULL THEN EXISTS (SELECT FROM (SELECT unnest({_CHAIN})) part(id),"
    " (SELECT unnest(ARRAY[j.id, awa.original_of(j.metadata)])) listed(id),"
    " awa.item_of(part.id, listed.id) item"
    " WHERE item.state = 'processed' AND item.changed_id = j.id OFFSET 0) END"
)

_TIES: Final = f"awa.ties_among($value::text[], {columns_of('j')})"

_ONLY_EXISTING: Final = "selects only jobs that exist now"
_WHEN_DUE: Final = "has no meaning in a rule, which applies to each job when it is about to start"
_ENDED: Final = "selects jobs that have ended"
_READS_ERRORS: Final = "reads the errors of each job that matches the other fields"
_PARSES: Final = (
    "parses the arguments of each job that matches the other fields, unless they are large"
)

_KIND: Final = Trait.PUBLIC | Trait.SCOPE | Trait.SCHEDULES | Trait.RAW
_QUEUE: Final = Trait.PUBLIC | Trait.SCOPE | Trait.SCHEDULES | Trait.OWN_MATCH
_TAG: Final = Trait.PERSONAL | Trait.SCOPE | Trait.SCHEDULES | Trait.RAW
_ARGS: Final = _TAG | Trait.ARGS | Trait.OWN_MATCH

# Shared defaults of related fields.
_kind = partial(FilterField, columns=["kind"], traits=_KIND | Trait.IN_URL, rule_type="text")
_tag = partial(
    FilterField, columns=["tags"], traits=_TAG | Trait.IN_URL, rule_type="text", topic="tag"
)
_tags = partial(FilterField, columns=["tags"], traits=_TAG, rule_type="text[]", topic="tag")
_ids = partial(
    FilterField, columns=["id"], traits=Trait.OWN_MATCH, refusal=_ONLY_EXISTING, topic="id"
)
_args = partial(FilterField, columns=["args"], traits=_ARGS, topic="arguments", scan=_PARSES)
_error = partial(
    FilterField,
    columns=["errors"],
    hint="j.errors -> 0 IS NOT NULL",
    rule_type="text",
    topic="error",
    scan=_READS_ERRORS,
)
_ties = partial(
    FilterField,
    columns=[*TIE_COLUMNS, "concurrency_key"],
    traits=Trait.PUBLIC | Trait.TIES,
    rule_type="text[]",
    topic="ties",
)
_key = partial(
    FilterField,
    columns=["concurrency_key"],
    traits=Trait.PERSONAL | Trait.SCOPE | Trait.KEY | Trait.IN_URL,
    rule_type="text",
    topic="concurrency key",
    scan="reads the keys of all jobs once",
)
_attempt = partial(
    FilterField,
    columns=["attempt"],
    traits=Trait.IN_URL,
    rule_type="int",
    topic="number of attempts",
)


def _time(
    name: str, sql: str, verb: str, term: str, *, singular: str = "", **more: Any
) -> dict[str, FilterField]:
    """Return both bounds of a time. `sql` has a gap for the comparison."""
    return {
        f"{name}_{suffix}": FilterField(
            sql.format(f"{operator} $value"),
            f"{verb} {{}}",
            f"{term}:{operator}{{}}",
            singular=f"{singular or verb} {{}}",
            **more,
        )
        for suffix, operator in (("gte", ">="), ("lt", "<"))
    }


def _in_metadata(name: str, term: Word, topic: str) -> dict[str, FilterField]:
    """Return a field that compares a value of the metadata, as `args_in` compares an argument.

    `sql.py` repeats the condition for each path of the field, and fills in `$path`.
    """
    field = FilterField(
        "$value::jsonb ? awa.metadata_key(j.metadata, $path::text[])",
        term=term,
        traits=Trait.PERSONAL | Trait.SCOPE | Trait.SCHEDULES,
        columns=["metadata"],
        rule_type="jsonb",
        rule_sql=f"awa.metadata_verdict('{term.name}', $value, j.metadata)",
        topic=topic,
    )
    return {name: field}


def _patterns(text: str) -> list[str]:
    return [f"%{word}%" for word in re.sub(r"[\\%_]", r"\\\g<0>", text).split()]


_stored_time = partial(_time, traits=Trait.RAW | Trait.IN_URL, rule_type="timestamptz")

# Claims check the fields in this order, so the common and cheap ones come first.
FIELDS: Final[dict[str, FilterField]] = {
    "kind": _kind("j.kind = $value", "of the kind {}", "kind:{}"),
    "tag": _tag("$value::text = ANY (j.tags)", "with the tag {}", "tag:{}"),
    "kinds": FilterField(
        "j.kind = ANY ($value::text[])",
        "of the kind {}",
        "kind:{}",
        _KIND,
        columns=["kind"],
        rule_type="text[]",
    ),
    "kind_prefix": _kind(
        "starts_with(j.kind, $value)", "of a kind that starts with {}", "kind:{}*"
    ),
    "queue": FilterField(
        "j.queue = $value",
        "in the queue {}",
        "queue:{}",
        _QUEUE | Trait.IN_URL,
        columns=["queue"],
        index="reads the lanes of this queue",
    ),
    "queues": FilterField(
        "j.queue = ANY ($value::text[])",
        "in the queue {}",
        "queue:{}",
        _QUEUE,
        columns=["queue"],
        index="reads the lanes of these queues",
    ),
    "state": FilterField(
        "j.state = $value",
        columns=["state"],
        term="state:{}",
        traits=Trait.PUBLIC | Trait.OWN_MATCH | Trait.IN_URL,
        refusal=_WHEN_DUE,
        index="reads only the tables for this state",
        parameter=str,
    ),
    "states": FilterField(
        "j.state = ANY ($value::text[])",
        columns=["state"],
        term="state:{}",
        traits=Trait.PUBLIC | Trait.OWN_MATCH,
        rule_type="text[]",
        refusal=_WHEN_DUE,
        index="reads only the tables for these states",
    ),
    "priority": FilterField(
        "j.priority = $value::smallint",
        "of priority {}",
        Word("priority", "number", "priority:2", "with this priority, from 1 (first) to 4"),
        Trait.SCOPE | Trait.IN_URL,
        columns=["priority"],
        rule_type="smallint",
        index="reads the lanes of this priority",
    ),
    "ids": _ids("j.id = ANY ($value::bigint[])", index="one look-up per id"),
    "ids_in": _ids(IN_LIST.format("j.id::text"), traits=Trait.RAW | Trait.OWN_MATCH),
    "tags_any": _tags("j.tags && $value::text[]", "with the tag {}", "tag:{}"),
    "tags_all": _tags("j.tags @> $value::text[]"),
    "tags_none": _tags(
        "NOT j.tags && $value::text[]", "without the tag {}", traits=_TAG | Trait.EXCLUDES
    ),
    "attempt_gte": _attempt("j.attempt >= $value", term="attempt:>={}"),
    "attempt_lt": _attempt("j.attempt < $value", term="attempt:<{}"),
    **_stored_time(
        "created_at", "j.created_at {}", "created", "created", columns=["created_at"], topic="age"
    ),
    **_stored_time("run_at", "j.run_at {}", "due", "run", columns=["run_at"], topic="due time"),
    **_time(
        "finalized_at",
        "j.finalized_at {}",
        "ended",
        "ended",
        columns=["finalized_at"],
        traits=Trait.NOT_WAITING | Trait.IN_URL,
        refusal=_ENDED,
        topic="time of ending",
        index="by the time at which jobs ended",
    ),
    **_time(
        "failed_at",
        "CASE j.state WHEN 'failed' THEN j.finalized_at"
        " WHEN 'retryable' THEN (j.errors -> -1 ->> 'at')::timestamptz END {}",
        "failed",
        "failed",
        columns=["state", "finalized_at", "errors"],
        traits=Trait.OWN_MATCH,
        rule_type="timestamptz",
        refusal=_WHEN_DUE,
        topic="time of failure",
    ),
    # If a filter has both bounds, `sql.py` applies them to the same error.
    **_time(
        "errored_at",
        HAS_ERROR_AT,
        "with an error",
        "errored",
        columns=["errors"],
        traits=Trait.RAW | Trait.OWN_MATCH | Trait.IN_URL,
        rule_type="timestamptz",
        refusal="isn't available in a rule; select failing jobs by their error or its cause",
        topic="time of an error",
        scan=_READS_ERRORS,
    ),
    **_time(
        "running_since",
        "j.state = 'running'"
        " AND (j.id IN (SELECT r.id FROM awa.running_jobs r WHERE r.attempted_at {})) IS TRUE",
        "that are running and started",
        "running",
        columns=["id", "state"],
        singular="that is running and started",
        traits=Trait.NOT_WAITING,
        refusal=_WHEN_DUE,
        topic="running time",
        index="running jobs",
    ),
    **_time(
        "dlq_at",
        f"j.state = 'failed' AND {_OF_LETTER.format('dlq_at')} {{}}",
        "that became dead letters",
        "dead",
        columns=["id", "state"],
        singular="that became a dead letter",
        traits=Trait.NOT_WAITING,
        refusal=_ENDED,
        topic="time in the dead letters",
        index="reads the failed jobs",
    ),
    "dlq_reason": FilterField(
        f"j.state = 'failed' AND {_OF_LETTER.format('reason')} = $value",
        "that are dead letters for the reason “{}”",
        Word("dlq", "text", "dlq:terminal_error", "that are dead letters for this reason"),
        Trait.NOT_WAITING | Trait.IN_URL,
        columns=["id", "state"],
        singular="that is a dead letter for the reason “{}”",
        refusal=_ENDED,
        topic="reason of the dead letter",
        index="reads the failed jobs",
        is_free_text=True,
    ),
    "error_contains": _error(
        "EXISTS (SELECT FROM jsonb_array_elements(j.errors) e"
        " WHERE strpos(concat_ws(': ', e ->> 'kind', e ->> 'error'), $value) > 0)",
        "with an error that contains “{}”",
        Word("error", "text", 'error:"timed out"', "with an error that contains this text"),
        Trait.PERSONAL | Trait.RAW | Trait.OWN_MATCH | Trait.IN_URL,
        is_free_text=True,
    ),
    # A dead letter also matches the fingerprint that an earlier version stored with it.
    "error_fingerprint": _error(
        f"j.errors <> '[]' AND ({_OF_LETTER.format('fingerprint')} = $value"
        " OR awa.error_fingerprint(j.errors -> -1) = $value)",
        "whose last error has the cause {}",
        Word("cause", "text", "cause:3f2a9c1b7d40", "whose last error has this fingerprint"),
        Trait.RAW | Trait.OWN_MATCH | Trait.IN_URL,
        columns=["id", "errors"],
    ),
    "args_contains": _args(
        "awa.args_contain(j.args, $value::jsonb)", rule_type="jsonb", parameter=Jsonb
    ),
    "args_match": _args(
        "awa.args_match(j.args, awa.json_predicate($value))",
        "whose arguments satisfy {}",
        Word("match", "text", 'match:"$.amount > 100"', "whose arguments satisfy this JSON path"),
        traits=_ARGS | Trait.IN_URL,
        rule_type="jsonpath",
        is_free_text=True,
    ),
    # Unlike an array, an object is searched quickly in every plan.
    "args_in": _args(
        f"$value::jsonb ? {ARG_KEY}",
        topic="a list of values",
        parameter=lambda value: value.get("list") or value.as_keys,
    ),
    **_in_metadata(
        "context_in",
        Word("context", "values", "context:tenant=acme", "whose context has one of these values"),
        "context",
    ),
    **_in_metadata(
        "metadata_in",
        Word("meta", "values", "meta:import.id=17,18", "whose metadata has one of these values"),
        "metadata",
    ),
    "large_args": FilterField(
        "true",
        "including those with large arguments",
        Word(
            "large", "text", "large:include", "also with large arguments, which args and match skip"
        ),
        Trait.SCOPE | Trait.RAW | Trait.OWN_MATCH,
        columns=[],
        singular="with arguments of any size",
        rule_type="text",
        topic="arguments",
        scan="also parses large arguments, which is slow",
    ),
    "near_matches": FilterField(
        "true",
        "with near matches set to {}",
        Word(
            "near",
            "text",
            "near:accept",
            "also if the value of arg: differs in case or punctuation",
        ),
        Trait.SCOPE | Trait.RAW | Trait.OWN_MATCH,
        columns=[],
        topic="a list of values",
    ),
    "workflow_id": FilterField(
        "j.id <@ (SELECT awa.descendants($value::bigint))",
        "that belong to workflow {}",
        Word(
            "workflow",
            "number",
            "workflow:123",
            "that this workflow or its descendants have started",
        ),
        Trait.SCOPE | Trait.RAW | Trait.OWN_MATCH,
        columns=["id"],
        singular="that belongs to workflow {}",
        rule_type="bigint",
        topic="workflow",
    ),
    "is_workflow": FilterField(
        "((j.metadata ? '_awa_workflow') IS TRUE) = $value",
        columns=["metadata"],
        traits=Trait.SCOPE,
        rule_type="boolean",
        topic="workflow",
    ),
    # A workflow that was cancelled during its wait still has it in its metadata.
    "awaits": FilterField(
        "(j.metadata -> '_awa_awaits' -> 'signals' ? $value::text"
        " AND j.state NOT IN ('completed', 'failed', 'cancelled')) IS TRUE",
        "that wait for the signal {}",
        Word("awaits", "text", "awaits:approved", "that are workflows waiting for this signal"),
        Trait.PERSONAL | Trait.IN_URL,
        columns=["metadata", "state"],
        singular="that waits for the signal {}",
        refusal=_WHEN_DUE,
        topic="an awaited signal",
    ),
    "ties": _ties(f"{_TIES} @> $value::text[]"),
    "ties_none": _ties(f"cardinality({_TIES}) = 0"),
    "parent_id": FilterField(
        "(coalesce(j.metadata -> '_awa_parent', j.metadata -> '_awa_enqueued_by')"
        " = to_jsonb($value::bigint)) IS TRUE",
        "that job {} has enqueued",
        Word("parent", "number", "parent:123", "that the handler of this job has enqueued"),
        columns=["metadata"],
        refusal="isn't available in a rule; select the jobs by their kind",
        topic="parent",
    ),
    "operation_id": FilterField(
        _OF_OPERATION,
        "that operation {} has changed or created",
        Word(
            "operation",
            "text",
            "operation:3f2a9c1b",
            "that this operation or its continuations have changed; for a rerun, the copies",
        ),
        Trait.PUBLIC | Trait.IN_URL,
        columns=["id", "metadata"],
        rule_type="text",
        refusal=_ONLY_EXISTING,
        topic="operation",
        index="one look-up per job of the operation",
    ),
    "release": FilterField(
        OF_RELEASE.format(LAST_RUNTIME),
        "whose last attempt ran on the release {}",
        Word("release", "text", "release:1.5.0", "whose last attempt ran on this release"),
        Trait.PUBLIC | Trait.IN_URL,
        columns=["id", "state", "attempt", "errors"],
        refusal="describes past attempts; to stop the workers of a release, "
        "use `awa release pause`",
        scan="looks up the last attempt of each job that matches the other fields",
    ),
    "tag_prefix": _tag(
        "EXISTS (SELECT FROM unnest(j.tags) t(tag) WHERE starts_with(t.tag, $value))",
        "with a tag that starts with {}",
        "tag:{}*",
        hint="strpos(array_to_string(j.tags, ' '), $value) > 0",
    ),
    "concurrency_key": _key("j.concurrency_key = $value", "with the concurrency key {}", "key:{}"),
    "concurrency_keys": _key(
        "j.concurrency_key = ANY ($value::text[])",
        "with the concurrency key {}",
        "key:{}",
        traits=Trait.PERSONAL | Trait.SCOPE | Trait.KEY,
        rule_type="text[]",
    ),
    "concurrency_key_prefix": _key(
        "starts_with(j.concurrency_key, $value)",
        "with a concurrency key that starts with {}",
        "key:{}*",
    ),
    # Of the values that it reads, operations edit only the arguments and the tags.
    "anywhere": FilterField(
        "(awa.row_mentions(j.args, j.errors, j.metadata, ARRAY[$value::text])"
        " OR awa.labels_mention(j.tags, j.metadata, ARRAY[$value::text])"
        " OR awa.records_mention(j.id, j.state, ARRAY[$value::text]))",
        "that mention “{}” anywhere",
        Word(
            "anywhere",
            "text",
            "anywhere:ada@example.org",
            "with this whole word in arguments, results, errors, tags or metadata; only for admins",
        ),
        Trait.PERSONAL | Trait.ARGS | Trait.SCHEDULES | Trait.IN_URL,
        columns=["args", "tags"],
        singular="that mentions “{}” anywhere",
        refusal="reads every value of a job, which would slow down each claim",
        topic="a value",
        scan="reads every value of each job that matches the other fields",
        is_free_text=True,
    ),
    "text": FilterField(
        "array_to_string(ARRAY[j.kind, j.queue] || j.tags, ' ') ILIKE ALL ($value::text[])",
        "with “{}” in their kind, queue or tags",
        Word("text", "text", "acme", "with this word anywhere in the kind, the queue or a tag"),
        Trait.PERSONAL | Trait.SCOPE | Trait.OWN_MATCH | Trait.IN_URL,
        columns=["kind", "queue", "tags"],
        singular="with “{}” in its kind, queue or tags",
        rule_type="text",
        topic="a search text",
        parameter=_patterns,
        is_free_text=True,
    ),
    # `sql.py` negates the conditions of the fields inside.
    "exclude": FilterField(
        "true", columns=[], traits=Trait.EXCLUDES | Trait.OWN_MATCH, topic="exclusions"
    ),
}


def fields_with(traits: Trait) -> frozenset[str]:
    """Return the names of the fields that have all of these traits."""
    return frozenset(name for name, field in FIELDS.items() if traits in field.traits)
