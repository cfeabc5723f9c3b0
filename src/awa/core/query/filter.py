"""Filters select jobs. All fields are optional, and a job must match every one given.

A filter decides which jobs an operation changes, so it is strict: unknown fields, wrong types,
nulls, datetimes without an offset and reversed bounds are errors. `ids: []` matches nothing, and
doesn't count as a filter where one is required.

This module has the type of each field, and `fields.py` has its meaning.
"""

import json
import re
from collections.abc import Mapping, Set
from datetime import datetime
from functools import partial
from typing import Annotated, Any, ClassVar, Final, Literal, Self
from uuid import UUID

import orjson
from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    GetPydanticSchema,
    WithJsonSchema,
    model_validator,
)
from pydantic import ValidationError as PydanticError
from pydantic_core import PydanticCustomError, core_schema

from awa.core.checks import (
    CONCURRENCY_KEY_MAX_CHARS,
    FILTER_IDS_MAX_COUNT,
    JOB_ID_MAX,
    KIND_MAX_CHARS,
    PRIORITY_FIRST,
    PRIORITY_LAST,
    QUEUE_NAME_MAX_CHARS,
    RELEASE_MAX_CHARS,
    TAG_MAX_CHARS,
)
from awa.core.errors import FieldProblem, ValidationError, invalid_fields, shortened
from awa.core.json import has_nul
from awa.core.jsonb import restore_floats, shortest_form
from awa.core.pydantic_errors import checked_by, field_problems, refused
from awa.core.query import listed
from awa.core.query.json_path import check_predicate
from awa.core.query.paths import METADATA_FIELDS
from awa.core.query.ties import TIES
from awa.core.states import JobState
from awa.core.units.times import InvalidTime, read_time
from awa.core.warning_codes import Code, Coded

NAMES_MAX_COUNT: Final = 1_000
ERROR_CONTAINS_MAX_CHARS: Final = 1_000
ARGS_CONTAINS_MAX_BYTES: Final = 64 * 1024
# Lower than the depth to which secrets are masked (`awa.core.query.redaction.masking.DEPTH_MAX`).
ARGS_CONTAINS_MAX_LEVELS: Final = 64
ATTEMPT_MAX: Final = 32_767
EXCLUSIONS_MAX_COUNT: Final = 20
COMPARING_FIELDS: Final = ("args_contains", "args_match", "args_in")
"""The fields that can't be evaluated for some arguments."""
LARGE_ARGS_WARNING: Final = Coded(
    Code.LARGE_ARGS,
    "If any jobs have arguments above 1 MiB (256 KiB compressed), they are left out. To check "
    'them, add large:include to the search, or "large_args": "include" to the filter.',
)
REVERSED_BOUNDS: Final = "the bounds are reversed: {low} must be below {high}"
NOT_IN_EXCLUSIONS: Final = {
    "exclude": "exclusions can't be nested",
    "tag": "to exclude tags, use tags_none",
    "tags_any": "to exclude tags, use tags_none",
    "tags_all": "to exclude tags, use tags_none",
    "tags_none": "to require one of the tags, use tags_any",
    "is_workflow": "use is_workflow outside of exclude",
    "ties": "to exclude ties, use ties_none",
    "ties_none": "to require ties, use ties",
    "large_args": "an option of the search can't be negated",
    "near_matches": "an option of the search can't be negated",
}
TIMES: Final = {
    "created": "created_at",
    "run": "run_at",
    "ended": "finalized_at",
    "failed": "failed_at",
    "errored": "errored_at",
    "dead": "dlq_at",
    "running": "running_since",
}
"""The times that have the bounds `_gte` and `_lt`, by their word in a search."""


def _clean_text(value: object) -> object:
    """Reject text that PostgreSQL can't store. Other types are left to the type check."""
    if isinstance(value, str):
        if not value.strip():
            raise refused("must not be empty")
        if re.search(r"[\x00\ud800-\udfff]", value):
            raise refused("must not contain NUL characters or lone surrogates")
    return value


def aware_datetime(value: object) -> datetime:
    """Read a time for pydantic."""
    try:
        return read_time(value)
    except InvalidTime as error:
        raise refused(str(error)) from None


def _state(value: object) -> object:
    if isinstance(value, str) and (name := value.strip().lower()) in list(JobState):
        return JobState(name)
    raise refused(f"expected one of {', '.join(JobState)}, got {value!r}")


def _tie(value: object) -> object:
    if isinstance(value, str) and value in TIES:
        return value
    raise refused(f"expected one of {', '.join(TIES)}, got {value!r}")


def _operation_id(value: object) -> str:
    """Return a whole id with its hyphens, or the digits of a short one."""
    digits = str(value).replace("-", "").lower() if isinstance(value, str | UUID) else ""
    if re.fullmatch(r"[0-9a-f]{32}", digits):
        return str(UUID(digits))
    if re.fullmatch(r"[0-9a-f]{4,31}", digits):
        return digits
    expected = "the id of one operation, or at least its first four characters"
    raise refused(f"expected {expected}, got {shortened(repr(value), 80)}")


def _json_container(value: object) -> object:
    if not isinstance(value, dict | list):
        raise refused(f"expected a JSON object or list, got {type(value).__name__}")
    try:
        value = restore_floats(value)
        text = json.dumps(shortest_form(value), allow_nan=False, ensure_ascii=False).encode()
        orjson.dumps(value)  # rejects other integers beyond 64 bits, and keys that aren't text
    except (TypeError, ValueError, RecursionError) as problem:
        raise refused(f"is not valid JSON: {problem}") from None
    if has_nul(text):
        raise refused("must not contain NUL characters")
    if len(text) > ARGS_CONTAINS_MAX_BYTES:
        raise refused(f"at most {ARGS_CONTAINS_MAX_BYTES} bytes of JSON")
    level: list[Any] = [value]
    for _ in range(ARGS_CONTAINS_MAX_LEVELS):
        parts = (node.values() if isinstance(node, dict) else node for node in level)
        level = [child for part in parts for child in part if isinstance(child, dict | list)]
    if level:
        raise refused(f"is nested deeper than {ARGS_CONTAINS_MAX_LEVELS} levels")
    return value


def _exclusion(value: object) -> dict[str, Any]:
    """Return the checked fields of a filter whose jobs are left out."""
    if not isinstance(value, Mapping) or not value:
        raise refused('expected a filter with one field, such as {"kind": "send"}')
    if wrong := value.keys() & NOT_IN_EXCLUSIONS.keys():
        raise refused(NOT_IN_EXCLUSIONS[min(wrong)])
    try:
        excluded = JobFilter.parse(value)
    except ValidationError as invalid:
        raise refused("; ".join(f"{p.field}: {p.message}" for p in invalid.fields)) from None
    is_one_attempt = (
        excluded.attempt_gte is not None and excluded.attempt_lt == excluded.attempt_gte + 1
    )
    max_fields = 2 if is_one_attempt else 1
    if len(value) > max_fields:  # a search negates single terms
        raise refused("expected one field; to exclude by several, list a filter for each")
    if any(isinstance(getattr(excluded, name), list) for name in METADATA_FIELDS):
        raise refused("expected one path; to exclude by several, list a filter for each")
    listed_values = [*(excluded.ids or ()), *(excluded.args_in or {}).get("values", ())]
    if excluded.stored_lists() or len(listed_values) > NAMES_MAX_COUNT:
        raise refused(
            f"at most {NAMES_MAX_COUNT:,} values can be excluded, and no uploaded list; "
            "tag these jobs, and exclude the tag"
        )
    return excluded.given()


Kind = Annotated[str, Field(max_length=KIND_MAX_CHARS), BeforeValidator(_clean_text)]
Queue = Annotated[str, Field(max_length=QUEUE_NAME_MAX_CHARS), BeforeValidator(_clean_text)]
Tag = Annotated[str, Field(max_length=TAG_MAX_CHARS), BeforeValidator(_clean_text)]
Key = Annotated[str, Field(max_length=CONCURRENCY_KEY_MAX_CHARS), BeforeValidator(_clean_text)]
Release = Annotated[str, Field(max_length=RELEASE_MAX_CHARS), BeforeValidator(_clean_text)]
Needle = Annotated[str, Field(max_length=ERROR_CONTAINS_MAX_CHARS), BeforeValidator(_clean_text)]
JobId = Annotated[int, Field(ge=1, le=JOB_ID_MAX)]
OperationId = Annotated[str, BeforeValidator(_operation_id)]
Priority = Annotated[int, Field(ge=PRIORITY_FIRST, le=PRIORITY_LAST)]
Attempt = Annotated[int, Field(ge=0, le=ATTEMPT_MAX)]
# If freezegun has replaced `datetime` when this module loads, pydantic doesn't recognize the class.
_AS_DATETIME: Final = GetPydanticSchema(lambda _type, _handler: core_schema.datetime_schema())
Moment = Annotated[datetime, _AS_DATETIME, BeforeValidator(aware_datetime)]
State = Annotated[JobState, BeforeValidator(_state)]
ArgsIn = Annotated[Any, BeforeValidator(listed.check_args_in), WithJsonSchema(listed.SCHEMA)]
ContextIn = Annotated[
    Any,
    BeforeValidator(partial(listed.check_metadata_in, "context")),
    WithJsonSchema(listed.METADATA_SCHEMA),
]
MetadataIn = Annotated[
    Any,
    BeforeValidator(partial(listed.check_metadata_in, "meta")),
    WithJsonSchema(listed.METADATA_SCHEMA),
]
TieName = Annotated[
    str, BeforeValidator(_tie), WithJsonSchema({"type": "string", "enum": list(TIES)})
]
Exclusion = Annotated[
    Any, BeforeValidator(_exclusion), WithJsonSchema({"type": "object", "minProperties": 1})
]
Names = Field(default=None, min_length=1, max_length=NAMES_MAX_COUNT)


class JobFilter(BaseModel):
    """Conditions that select jobs. Every field is optional, and a job must match all given fields.

    Methods that take a filter also accept a mapping, such as `{"queue": "mail", "tag": "acme"}`.
    `JobFilter.parse` validates such a mapping. Times need a time zone.

    A field that is None sets no condition. Because that can hide a missing value, bulk operations,
    rules and their previews raise `ValidationError` if you pass None explicitly.

    Attributes:
        ids: The job has one of these IDs. An empty list matches no job.
        ids_in: The job's ID is in the stored list with this name.
        kind: The job has this kind.
        kinds: The job has one of these kinds.
        kind_prefix: The job's kind starts with this text.
        queue: The job is in this queue.
        queues: The job is in one of these queues.
        state: The job is in this state.
        states: The job is in one of these states.
        priority: The job has this priority, from 1 to 4.
        tag: The job has this tag.
        tag_prefix: One of the job's tags starts with this text.
        tags_any: The job has at least one of these tags.
        tags_all: The job has all of these tags.
        tags_none: The job has none of these tags.
        text: Each word occurs in the kind, the queue or a tag, ignoring case.
        created_at_gte: The job was enqueued at or after this time.
        created_at_lt: The job was enqueued before this time.
        run_at_gte: The job is due at or after this time.
        run_at_lt: The job is due before this time.
        running_since_gte: The job's running attempt began at or after this time.
        running_since_lt: The job's running attempt began before this time.
        finalized_at_gte: The job ended at or after this time.
        finalized_at_lt: The job ended before this time.
        failed_at_gte: The job is failed or retryable, and last failed at or after this time.
        failed_at_lt: The job is failed or retryable, and last failed before this time.
        errored_at_gte: One of the job's stored errors occurred at or after this time.
        errored_at_lt: One of the job's stored errors occurred before this time. With
            `errored_at_gte`, the same error must lie within both bounds.
        attempt_gte: The job has had at least this many attempts.
        attempt_lt: The job has had fewer than this many attempts.
        error_contains: One of the job's errors, written as "Type: message", contains this text.
        error_fingerprint: The job's last error has this fingerprint, which similar errors share.
        dlq_reason: The job became a dead letter for this reason.
        dlq_at_gte: The job became a dead letter at or after this time.
        dlq_at_lt: The job became a dead letter before this time.
        args_contains: The arguments contain this JSON, such as `{"customer": "acme"}`.
        args_match: The arguments satisfy this SQL/JSON path predicate, such as `$.amount > 100`.
        args_in: An argument has one of these values: `{"path": "order.id", "values": [7, 8]}`.
        context_in: A value of `job.context` is one of these: `{"path": "tenant", "values": ["a"]}`.
            In a list of such objects, all must match.
        metadata_in: A value of the metadata is one of these: `{"path": "run.id", "values": [7]}`.
            In a list of such objects, all must match.
        near_matches: Whether to "accept" or "ignore" values that almost match the values of
            `args_in`. "ignore" also confirms exclusions that seem to be misspelt.
        large_args: With "include", conditions on arguments also check arguments above 1 MiB (256
            KiB compressed). By default, those jobs are left out.
        anywhere: This value occurs as a whole word in an argument, result, error, tag, context or
            metadata, ignoring case.
        concurrency_key: The job has this concurrency key.
        concurrency_keys: The job has one of these concurrency keys.
        concurrency_key_prefix: The job's concurrency key starts with this text.
        is_workflow: Whether the job is a workflow.
        workflow_id: The job is a descendant of this workflow.
        awaits: The job is a workflow that is waiting for the signal with this name.
        parent_id: The job was enqueued by the handler of the job with this ID.
        release: The job's last attempt ran on this release.
        operation_id: The job was changed by this bulk operation.
        ties: The job has all of these ties, which are constraints such as "held".
        ties_none: The job has none of these ties.
        exclude: The job matches none of these filters, which have one field each.
    """

    model_config: ClassVar[ConfigDict] = ConfigDict(extra="forbid", strict=True, frozen=True)

    kind: Kind | None = None
    queue: Queue | None = None
    ids: list[JobId] | None = Field(default=None, max_length=FILTER_IDS_MAX_COUNT, fail_fast=True)
    tag: Tag | None = None
    state: State | None = None
    created_at_gte: Moment | None = None
    created_at_lt: Moment | None = None

    kinds: list[Kind] | None = Names
    kind_prefix: Kind | None = None
    queues: list[Queue] | None = Names
    priority: Priority | None = None
    tags_any: list[Tag] | None = Names
    tags_all: list[Tag] | None = Names
    tags_none: list[Tag] | None = Names
    attempt_gte: Attempt | None = None
    attempt_lt: Attempt | None = None
    run_at_gte: Moment | None = None
    run_at_lt: Moment | None = None
    finalized_at_gte: Moment | None = None
    finalized_at_lt: Moment | None = None
    error_contains: Needle | None = None
    args_contains: Annotated[Any, BeforeValidator(_json_container)] = None
    args_match: Annotated[Needle, checked_by(check_predicate)] | None = None
    args_in: ArgsIn = None
    context_in: ContextIn = None
    metadata_in: MetadataIn = None
    ids_in: Annotated[str, Field(pattern=listed.NAME_PATTERN)] | None = None
    large_args: Literal["include"] | None = None
    near_matches: Literal["accept", "ignore"] | None = None
    states: list[State] | None = Names
    tag_prefix: Tag | None = None
    text: Needle | None = None
    error_fingerprint: Needle | None = None
    failed_at_gte: Moment | None = None
    failed_at_lt: Moment | None = None
    errored_at_gte: Moment | None = None
    errored_at_lt: Moment | None = None
    dlq_reason: Needle | None = None
    dlq_at_gte: Moment | None = None
    dlq_at_lt: Moment | None = None
    workflow_id: JobId | None = None
    is_workflow: bool | None = None
    awaits: Kind | None = None
    anywhere: Needle | None = None
    release: Release | None = None
    parent_id: JobId | None = None
    operation_id: OperationId | None = None
    running_since_gte: Moment | None = None
    running_since_lt: Moment | None = None
    concurrency_key: Key | None = None
    concurrency_keys: list[Key] | None = Names
    concurrency_key_prefix: Key | None = None
    ties: list[TieName] | None = Names
    ties_none: list[TieName] | None = Names
    exclude: list[Exclusion] | None = Field(
        default=None, min_length=1, max_length=EXCLUSIONS_MAX_COUNT
    )

    @model_validator(mode="after")
    def _bounds_in_order(self) -> Self:
        for name in ("attempt", *TIMES.values()):
            low = getattr(self, f"{name}_gte")
            high = getattr(self, f"{name}_lt")
            if low is not None and high is not None and low >= high:
                raise PydanticCustomError(
                    "awa_bounds",
                    REVERSED_BOUNDS,
                    {"field": f"{name}_gte", "low": f"{name}_gte", "high": f"{name}_lt"},
                )
        return self

    @classmethod
    def parse(cls, given: JobFilter | Mapping[str, Any] | None) -> Self:
        """Validate a mapping, and return it as a filter.

        Args:
            given: A mapping of field names to values, an existing filter, or None for no
                conditions.

        Returns:
            The filter.

        Raises:
            ValidationError: If a field is unknown, None or invalid. Its `fields` lists the
                problems.
        """
        if isinstance(given, cls):
            return given
        if given is None:
            return cls()
        if not isinstance(given, Mapping):
            received = type(given).__name__
            if received in ("list", "tuple", "set"):
                received += '; to select jobs by their ids, write {"ids": [1, 2]}'
            raise invalid_fields(
                "filter", [FieldProblem("filter", f"expected an object, got {received}")]
            )
        nulls = [
            FieldProblem(name, "must not be null; leave the field out")
            for name, value in given.items()
            if value is None and name in cls.model_fields
        ]
        if nulls:
            raise invalid_fields("filter", nulls)
        try:
            return cls.model_validate(dict(given))
        except PydanticError as problem:
            raise invalid_fields(
                "filter", field_problems(problem.errors(), cls.model_fields)
            ) from None

    def given(self) -> dict[str, Any]:
        """Return the given fields by name, in the order of their declaration."""
        return {
            name: value
            for name in type(self).model_fields
            if (value := getattr(self, name)) is not None
        }

    @property
    def exclusions(self) -> list[JobFilter]:
        """The filters in `exclude`. A job that matches any of them is left out."""
        return [JobFilter.model_construct(**fields) for fields in self.exclude or ()]

    @property
    def predicates(self) -> list[str]:
        """The values of `args_match`, also in exclusions."""
        return [part.args_match for part in (self, *self.exclusions) if part.args_match]

    def only(self, names: Set[str]) -> JobFilter:
        """Return a wider filter: these fields, and the exclusions that have no other fields."""
        fields = {name: value for name, value in self.given().items() if name in names}
        fields.pop("exclude", None)
        if exclude := [part for part in self.exclude or () if part.keys() <= names]:
            fields["exclude"] = exclude
        return JobFilter.model_construct(**fields)

    @property
    def implied_state(self) -> JobState | None:
        """The `state`, or the only one that the other fields allow."""
        is_running = (self.running_since_gte, self.running_since_lt) != (None, None)
        return self.state or (JobState.RUNNING if is_running else None)

    @property
    def reads_args(self) -> bool:
        """True if the arguments of each job have to be parsed, which is slow."""
        return self.compares_args or any(part.anywhere for part in (self, *self.exclusions))

    @property
    def compares_args(self) -> bool:
        """True if the filter has a condition that can't be evaluated for some arguments."""
        parts = (self, *self.exclusions)
        return any(getattr(part, name) is not None for part in parts for name in COMPARING_FIELDS)

    @property
    def has_list(self) -> bool:
        """True if jobs are selected by a list of values or ids."""
        return (self.args_in, self.ids, self.ids_in) != (None, None, None)

    def stored_lists(self) -> dict[str, Any]:
        """Return the fields that refer to a stored list."""
        fields = {"ids_in": self.ids_in} if self.ids_in else {}
        return fields | {"args_in": self.args_in} if "list" in (self.args_in or ()) else fields

    def warnings(self) -> list[str]:
        """Return what a preview or a submission should point out about this filter."""
        if self.large_args or not self.compares_args:
            return []
        empty = Coded(
            Code.EMPTY_ARGS, "args_contains is empty, so it doesn't narrow the selection."
        )
        return [
            *([empty] if self.args_contains == {} else []),
            LARGE_ARGS_WARNING,
        ]

    def is_empty(self) -> bool:
        """Return whether the filter selects all jobs. `ids: []` counts as empty too."""
        return not self.ids and self.given().keys() <= {"ids", "large_args", "near_matches"}

    def matches_nothing(self) -> bool:
        """Return whether the filter contains `ids: []`."""
        return self.ids == []

    def to_json(self) -> dict[str, Any]:
        """Return the given fields as plain JSON values."""
        return {
            name: value.isoformat() if isinstance(value, datetime) else value
            for name, value in self.given().items()
        } | ({"exclude": [part.to_json() for part in self.exclusions]} if self.exclude else {})


def filter_values(job_filter: JobFilter, name: str) -> list[Any]:
    """Return the values of a field, also in exclusions."""
    parts = (job_filter, *job_filter.exclusions)
    return [value for part in parts if (value := getattr(part, name)) is not None]


def operation_ids(job_filter: JobFilter) -> list[str]:
    """Return the values of `operation_id`, also in exclusions."""
    return filter_values(job_filter, "operation_id")


def reads_documents(job_filter: JobFilter) -> bool:
    """Return whether the filter looks into the arguments or the metadata of each job."""
    return job_filter.reads_args or any(filter_values(job_filter, name) for name in METADATA_FIELDS)


def is_by_id(job_filter: JobFilter) -> bool:
    """Return whether the jobs can be looked up by their ids, so that no others have to be read."""
    return job_filter.ids is not None or job_filter.operation_id is not None
