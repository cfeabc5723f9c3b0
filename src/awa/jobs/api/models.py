"""The request and response models of jobs, and the filter of a request.

A filter can be given as fields, as one JSON object and as a search. All are combined, but a field
may be given only once.
"""

import types
import typing
from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import reduce
from inspect import Parameter, Signature
from operator import or_
from typing import Annotated, Any, Final, Self, get_args, get_origin

from fastapi import Query, Request
from pydantic import (
    BaseModel,
    Field,
    StrictBool,
    StrictFloat,
    StrictInt,
    StrictStr,
    TypeAdapter,
    create_model,
    model_validator,
)

from awa.core.errors import FieldProblem, Forbidden, ValidationError, invalid_fields
from awa.core.json import loads_strictly
from awa.core.options import JobOptions, UniqueOpts, options_of
from awa.core.query import operations
from awa.core.query.advising import near_matches
from awa.core.query.field import Trait
from awa.core.query.fields import FIELDS
from awa.core.query.filter import JobFilter, Moment
from awa.core.query.redaction.masking import NO_MASK, Mask
from awa.core.query.searching.search import SEARCH_MAX_CHARS, parse
from awa.core.states import JobState
from awa.jobs import fleet, read
from awa.toolkit.fleet import Target
from awa.toolkit.http.context import actor_of
from awa.toolkit.http.openapi import COUNT, JOB, fields_of, shown
from awa.toolkit.http.route import mask_of
from awa.toolkit.http.tokens import Role

ENQUEUE_MAX_JOBS = 1_000

_NEW: dict[str, Any] = {
    "kind": "send_email",
    "args": {"to": "ada@example.com"},
    "queue": "email",
    "priority": 2,
    "tags": ["customer:acme"],
}


def _options_of(definition: type) -> type[BaseModel]:
    """Return a model with a field for each option. `check_options` checks their values."""
    fields: dict[str, Any] = {
        name: (_json_type(hint) | None, Field(default=None, description=option.help))
        for name, (hint, option) in options_of(definition).items()
    }
    return create_model(definition.__name__, **fields)


def _json_type(hint: Any) -> Any:
    """Return the type of the JSON value, without conversions, for the type of a Python value."""
    if hint in _JSON_TYPES:
        return _JSON_TYPES[hint]
    match get_origin(hint):
        case typing.Literal:
            return StrictStr
        case typing.Union:
            return reduce(or_, map(_json_type, get_args(hint)))
    return dict[str, Any] if get_origin(hint) is Mapping else _Texts


_Texts = Annotated[list[StrictStr], Field(fail_fast=True)]
_JSON_TYPES: Final[dict[Any, Any]] = {
    types.NoneType: types.NoneType,
    bool: StrictBool,
    int: StrictInt,
    float: StrictFloat,
    str: StrictStr,
    timedelta: StrictStr,
    int | timedelta: StrictInt,
    datetime: Moment,
}


class NewUnique(_options_of(UniqueOpts)):  # type: ignore[misc]
    """Which jobs are duplicates, and what happens to them."""

    model_config = shown({"by_args": ["order"], "on_conflict": "ignore"}, {"key": "invoice-7"})


_JSON_TYPES[UniqueOpts] = NewUnique


class NewJob(_options_of(JobOptions)):  # type: ignore[misc]
    """A job to insert."""

    model_config = shown(_NEW)

    args: dict[str, Any] = Field(default_factory=dict, description="The handler's arguments.")


class JobToEnqueue(NewJob):
    """A job to insert. The options that it lacks come from its task."""

    task_options: StrictBool | None = Field(
        default=None, description="false ignores the task's options, such as its queue or debounce."
    )


class Enqueue(JobToEnqueue):
    """One job, or several as `jobs`. Either all are inserted or none."""

    model_config = shown(_NEW, {"jobs": [_NEW, {**_NEW, "priority": 1}]})

    jobs: list[JobToEnqueue] | None = Field(default=None, min_length=1, max_length=ENQUEUE_MAX_JOBS)
    key: StrictStr | StrictInt | None = Field(
        default=None, description="In a fleet, the key that selects the database of all these jobs."
    )

    @model_validator(mode="after")
    def _one_or_several(self) -> Self:
        alone = self.model_fields_set - {"jobs", "key", "task_options"}
        if self.jobs is not None and alone:
            raise ValueError(
                f"pass either `jobs` or a single job, not both ({', '.join(sorted(alone))})"
            )
        return self


class JobChange(BaseModel):
    """A new priority, queue or due time for a waiting job, or an edit of its arguments."""

    model_config = shown({"priority": 1}, {"queue": "escalations", "priority": 1})

    priority: StrictInt | None = Field(default=None, description="1 (first) to 4")
    queue: StrictStr | None = None
    run_at: Moment | None = Field(default=None, description="with a UTC offset")
    args: dict[str, Any] | None = Field(
        default=None,
        description="any of set, remove and rename, as in the spec of edit_args",
        examples=[{"set": {"bucket": "new"}}],
    )


class ShownJob(fields_of(read.JobColumns)):  # type: ignore[misc]
    """A job with hidden secrets."""

    model_config = shown(JOB, extra="allow")

    state: JobState


class JobPage(BaseModel):
    """A page of jobs, newest first."""

    model_config = shown({"items": [JOB], "next_cursor": "NDEwMDc"})

    items: list[ShownJob]
    next_cursor: str | None = Field(
        description="pass it as `cursor` to get the next page; null on the last page. A page can "
        "be short or empty and still have a next one, because the search stops after a time limit"
    )
    hints: list[str] = Field(
        [], description="only if nothing matches: how far back the search could look, and advice"
    )


_DETAIL: dict[str, Any] = {
    **JOB,
    "masked": True,
    "events": [
        {"at": "2026-06-01T09:30:00Z", "what": "enqueued", "text": "Enqueued", "future": False}
    ],
    "operations": [],
    "runtime": None,
    "origin": {
        "release": "1.5.0",
        "parents": [{"id": 41002, "kind": "close_order", "state": "completed"}],
        "copies": [],
        "kept_until": None,
        "logs_url": None,
    },
    "callbacks": [],
    "unique": {
        "by": ["kind", "arguments"],
        "states": ["scheduled", "available", "running", "retryable", "waiting_external"],
        "held": True,
        "holder": 41007,
        "description": "it holds its unique key",
    },
    "concurrency": {"key": "•••", "limit": 2, "used": 2, "admitted": False},
    "actions": {
        "cancel": None,
        "retry": "it is already available",
        "set_priority": None,
        "move": None,
        "reschedule": None,
    },
}


class JobDetail(fields_of(read.JobDetail, ["job"]), ShownJob):  # type: ignore[misc]
    """A job with its history."""

    model_config = shown(_DETAIL, extra="allow")

    result: Any = Field(None, description="what the handler returned; null once it has expired")


class EnqueuedJobs(BaseModel):
    """The new jobs, in the order given."""

    model_config = shown({"items": [JOB]})

    items: list[ShownJob]


class Counted(BaseModel):
    """A number of jobs."""

    model_config = shown(COUNT)

    jobs: int
    exact: bool
    bound: str = Field(
        description="exact, at_least (counting stopped there) or about (an estimate)"
    )


FILTER_MAX_CHARS: Final = 8 * 1024
IDS_MAX: Final = 1_000

Text = Annotated[str | None, Query(max_length=1_000)]
FilterJson = Annotated[
    str | None,
    Query(
        alias="filter",
        max_length=FILTER_MAX_CHARS,
        description="the whole filter as JSON, for fields that are lists or objects",
        examples=['{"tags_any": ["customer:acme"], "state": "available"}'],
    ),
]
SearchLine = Annotated[
    str | None,
    Query(
        max_length=SEARCH_MAX_CHARS,
        description="the filter in the search syntax of the console",
        examples=["queue:email tag:customer:acme age:>1h"],
    ),
]
Reveal = Annotated[bool, Query(description="include hidden values; requires the role admin")]


def mask_unless(request: Request, reveal: bool, verb: str) -> Mask:
    """Return the mask of a request. Raises Forbidden if somebody but an admin asks for none."""
    if reveal and actor_of(request).role < Role.ADMIN:
        raise Forbidden(
            f"only admins can {verb} hidden values",
            hint="omit reveal, or use a token with the role admin",
            details={"reason": "role"},
        )
    request.state.awa_reveals = reveal
    return NO_MASK if reveal else mask_of(request)


def _hint(schema: Mapping[str, Any]) -> Any:
    """Return the type of a query parameter for the JSON schema of its field."""
    value, _null = schema["anyOf"]
    if value.get("type") != "integer":
        return Text
    return Annotated[int | None, Query(ge=value.get("minimum"), le=value.get("maximum"))]


_INTEGER: Final = TypeAdapter(int)  # as FastAPI has checked the parameter
_IN_URL: Final = {
    name: _hint(schema)
    for name, schema in JobFilter.model_json_schema()["properties"].items()
    if Trait.IN_URL in FIELDS[name].traits
}


def filter_fields(**_: object) -> None:
    """Document the filter's parameters. `from_query` reads them from the request."""


vars(filter_fields)["__signature__"] = Signature(
    [
        Parameter(name, Parameter.KEYWORD_ONLY, default=None, annotation=hint)
        for name, hint in (_IN_URL | {"filter_json": FilterJson, "q": SearchLine}).items()
    ]
)


async def from_query(request: Request, target: Target) -> JobFilter:
    """Return the filter of a request, by the clock of its databases. Raises ValidationError."""
    query = request.query_params
    now = await fleet.clock(target)
    searched = parse(query["q"], now=now).filter.given() if "q" in query else {}
    fields: dict[str, Any] = {}
    doubled: list[str] = []
    for part in (_simple(query), _json(query.get("filter")), searched):
        doubled += [name for name in part if name in fields]
        fields |= part
    if doubled:
        raise invalid_fields(
            "filter",
            [FieldProblem(name, "is given twice with different values") for name in doubled],
        )
    job_filter = await operations.resolved(target, JobFilter.parse(fields))
    is_settled = job_filter.near_matches != "accept"
    return job_filter if is_settled else (await near_matches.accept(target, job_filter)).filter


def _simple(query: Mapping[str, str]) -> dict[str, Any]:
    """Return the parameters that are fields of the filter."""
    return {
        name: query[name] if hint is Text else _INTEGER.validate_python(query[name])
        for name, hint in _IN_URL.items()
        if name in query
    }


def _json(text: str | None) -> dict[str, Any]:
    if text is None:
        return {}
    try:
        fields = loads_strictly(text)
    except ValueError as problem:
        raise _refused(f"is not JSON: {problem}") from None
    if not isinstance(fields, dict):
        raise _refused(f"expected an object, got {type(fields).__name__}")
    ids = fields.get("ids")
    if isinstance(ids, list) and len(ids) > IDS_MAX:
        raise _refused(f"at most {IDS_MAX} ids here, got {len(ids)}")
    return fields


def _refused(message: str) -> ValidationError:
    return invalid_fields("query", [FieldProblem("filter", message)])
