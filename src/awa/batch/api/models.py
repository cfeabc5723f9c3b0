"""Requests and responses about batch operations. These models check requests and describe them in
OpenAPI.

`filter` and `spec` are plain objects here. The code that checks them is the same for every
interface, and the schema of `spec` comes from the operation kinds.
"""

import re
from collections.abc import Mapping
from datetime import datetime
from typing import Annotated, Any, Literal, cast

from pydantic import (
    AliasChoices,
    AwareDatetime,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    StrictBool,
    StrictInt,
    StrictStr,
    create_model,
)

from awa.batch import rows
from awa.batch.kinds.base import KINDS, UNDO, Kind
from awa.batch.operation import OperationState
from awa.batch.request.options import OPTIONS, SubmitOptions
from awa.batch.request.trial import JOBS_DEFAULT, MIN_SUCCESS_DEFAULT, SAMPLE_MAX_JOBS
from awa.core.query.filter import aware_datetime
from awa.core.states import JobState
from awa.toolkit.http.openapi import fields_of, shown

_FILTER: dict[str, Any] = {"queue": "email", "tag": "customer:acme"}

# Limits the fields of a filter or spec. Reporting a hundred thousand unknown fields would take
# seconds.
FIELDS_MAX_COUNT = 100


def _unless_unix_time(value: object) -> object:
    """Leave a Unix time to pydantic. Eight digits in a text are a date, and fewer are a mistake."""
    is_text = isinstance(value, str) and not re.fullmatch(r"\d{9,}(\.\d+)?", value)
    return aware_datetime(value) if is_text else value


MomentOrUnixTime = Annotated[AwareDatetime, BeforeValidator(_unless_unix_time)]


def _request(kind: type[Kind]) -> dict[str, Any]:
    """Return an example of a request."""
    state = next(state.value for state in JobState if state in kind.eligible)
    return {"op_kind": kind.name, "filter": {**_FILTER, "state": state}, "spec": kind.example()}


def _describe_kinds(schema: dict[str, Any]) -> None:
    """Add the kinds that are known when the OpenAPI page is requested."""
    schema["examples"] = [_request(kind) for kind in KINDS.values()]
    schema["properties"]["op_kind"]["enum"] = sorted(KINDS)
    schema["properties"]["spec"] = {
        "description": "the parameters of the operation; its fields depend on `op_kind`",
        "anyOf": [kind.model_json_schema() for kind in KINDS.values()],
    }


_REQUEST = _request(next(iter(KINDS.values())))
_OPERATION: dict[str, Any] = {
    "id": "0d8f2f8e-4a39-4a7c-9a53-0a4e7b1c9f10",
    **_REQUEST,
    "state": "running",
    "submitted_by": "deploy",
    "submitted_at": "2026-06-01T09:30:00Z",
    "started_at": "2026-06-01T09:30:01Z",
    "finalized_at": None,
    "cursor": {"job_id": 41007},
    "total_matched": 47000,
    "processed": 12000,
    "skipped": 31,
    "errored": 0,
    "confirmed": 47000,
    "arrived_later": 212,
    "still_running": 0,
    "reselected": 0,
    "previewed": 47000,
    "left_before_scan": 0,
    "remaining": None,
    "unchecked": 0,
    "remains": None,
    "last_error": None,
    "runner_instance": "6a1c7f5e-7a0e-4a35-8ad0-1c0b7a1f3f2b",
    "retention_until": None,
    "undo_until": None,
    "updated_at": "2026-06-01T09:30:09Z",
    "reason": "mail provider is down",
    "undo_of": None,
    "continues": None,
    "undos": [],
}
_UNDO: dict[str, Any] = {
    **_OPERATION,
    "id": "7c1be0a2-51d5-4f0e-8f0f-2b6c3d9a1e44",
    "op_kind": UNDO,
    "filter": {},
    "spec": {"operation_id": _OPERATION["id"], "op_kind": _OPERATION["op_kind"]},
    "reason": "wrong queue",
    "undo_of": _OPERATION["id"],
}


class PreviewRequest(BaseModel):
    """The operation to preview."""

    model_config = ConfigDict(extra="forbid", json_schema_extra=_describe_kinds)

    op_kind: StrictStr
    filter: dict[str, Any] = Field(
        default_factory=dict,
        max_length=FIELDS_MAX_COUNT,
        description="selects jobs: kind, queue, ids, tag, state, created_at_gte, created_at_lt, "
        "…; all fields are optional, and a job must match all given fields",
    )
    spec: dict[str, Any] = Field(default_factory=dict, max_length=FIELDS_MAX_COUNT)
    allow_all: StrictBool = Field(
        default=False,
        validation_alias=AliasChoices("all", "allow_all"),
        description="confirms an empty filter, which matches every job",
    )


class Trial(BaseModel):
    """The size of a sample, and the share of it that must succeed."""

    model_config = ConfigDict(extra="forbid", strict=True)

    jobs: int = Field(default=JOBS_DEFAULT, ge=1, le=SAMPLE_MAX_JOBS)
    min_success: float = Field(default=MIN_SUCCESS_DEFAULT, ge=0, le=1)


_JSON_TYPES: dict[Any, Any] = {
    int: StrictInt,
    int | None: StrictInt | None,
    str | None: StrictStr | None,
    bool | None: StrictBool | None,
    datetime | None: MomentOrUnixTime | None,
    Mapping[str, float] | None: Trial | None,
}


def _options(*omitted: str) -> Any:
    """Return a base class with a field for each option of an operation."""
    fields: dict[str, Any] = {
        name: (_JSON_TYPES[hint], Field(default=option.default, description=option.help))
        for name, (hint, option) in OPTIONS.items()
        if name not in omitted
    }
    return create_model("Options", __base__=_Options, **fields)


class _Options(BaseModel):
    def options(self) -> SubmitOptions:
        """Return the options that the request has set."""
        return cast("SubmitOptions", self.model_dump(include=self.model_fields_set & set(OPTIONS)))


class SubmitRequest(PreviewRequest, _options()):  # type: ignore[misc]
    """The operation to submit."""


class ContinueRequest(_options()):  # type: ignore[misc]
    """Continue an operation. A field replaces the option that the continuation would keep."""

    model_config = shown({"max_rows_per_second": 500})


class UndoRequest(_options("hold_jobs", "trial")):  # type: ignore[misc]
    """Undo an operation. All fields are optional. A preview reads `filter` and `also_ran`."""

    model_config = shown({"reason": "wrong queue"}, {"filter": {"kind": "remind"}})

    filter: dict[str, Any] = Field(
        default_factory=dict,
        max_length=FIELDS_MAX_COUNT,
        description="selects among the changed jobs, by their current values",
    )
    also_ran: StrictBool = Field(
        default=False, description="after a move: also return jobs that have run and wait again"
    )


class MissingRequest(BaseModel):
    """Submit the missing parts of an operation."""

    model_config = shown({"plan_token": None})

    plan_token: StrictStr | None = Field(
        default=None, description="from the preview of these parts"
    )


class OperationChange(BaseModel):
    """A new state, a new rate or priority, or both. Omitted fields don't change."""

    model_config = shown(
        {"state": "paused", "reason": "workers fall behind"}, {"max_rows_per_second": 500}
    )

    state: Literal["paused", "running", "cancelling"] | None = Field(
        default=None,
        description="paused: pause after the current chunk; "
        "running: resume; cancelling: cancel after the current chunk",
    )
    max_rows_per_second: StrictInt | None = Field(
        default=None,
        description="a higher limit applies at once, a lower one after the current chunk; null: "
        "no limit",
    )
    priority: StrictInt | None = Field(default=None, description="1 (first) to 4")
    reason: StrictStr | None = None


class SampleJob(BaseModel):
    """A job as a preview shows it."""

    model_config = ConfigDict(extra="allow")

    id: int
    kind: str
    queue: str
    state: str


class Estimate(fields_of(rows.Estimate)):  # type: ignore[misc]
    """How long an operation takes."""


_Preview = fields_of(
    rows.PreviewSummary,
    optional=["unmatched", "descendants", "unchecked"],
    sample=list[SampleJob],
    estimate=Estimate,
)
_Operation = fields_of(
    rows.OperationSummary,
    optional=[
        "continues",
        "throttle",
        "waits_for",
        "trial",
        "approval",
        "confirmed",
        "arrived_later",
        "still_running",
        "reselected",
        "previewed",
        "left_before_scan",
        "remaining",
        "unchecked",
        "remains",
        "undo_until",
    ],
    state=OperationState,
)


class Preview(_Preview):  # type: ignore[misc, valid-type]
    """The jobs that an operation would change now. They aren't locked, so this can change."""

    model_config = shown(
        {
            "total_matched": 47000,
            "noop": 0,
            "skipped": 0,
            "consequences": [],
            "descendants": None,
            "unchecked": 0,
            "prefetched": 0,
            "reselected": 0,
            "sample": [{"id": 123, "kind": "send_email", "queue": "email", "state": "available"}],
            "breakdown": {"queue": {"email": 47000}, "state": {"available": 47000}},
            "moves": [
                {"from_queue": "email", "to_queue": "escalations", "jobs": 47000, "differences": []}
            ],
            "times": {
                side: [{"when": "now", "jobs": 47000, "first_at": None, "last_at": None}]
                for side in ("before", "after")
            },
            "ineligible": {"running": 50},
            "uncounted_states": [],
            "warnings": [],
            "estimate": {"duration_s": 2.35, "rate_per_s": 20000.0, "measured": False},
            "plan_token": "awa1.eyJrIjoibW92ZV9xdWV1ZSJ9.c2lnbmVk",
            "plan_expires_at": "2026-06-01T10:30:00Z",
        },
        extra="allow",
    )


class Operation(_Operation):  # type: ignore[misc, valid-type]
    """A batch operation, with the column names of the table."""

    model_config = shown(_OPERATION, _UNDO, extra="allow")


class OperationPage(BaseModel):
    """A page of operations, newest first."""

    model_config = shown({"items": [_OPERATION], "next_cursor": None})

    items: list[Operation]
    next_cursor: str | None = Field(
        description="pass it as `cursor` to get the next page; null on the last page"
    )


class Hold(fields_of(rows.Hold, ["only_in"])):  # type: ignore[misc]
    """Whether all operations are held, and then by whom, since when and why."""

    model_config = shown(
        {
            "held": True,
            "held_at": "2026-06-01T09:30:00Z",
            "held_by": "deploy",
            "reason": "the replica falls behind",
        },
        extra="allow",
    )


class Purged(BaseModel):
    """The result of a purge."""

    model_config = shown({"operations": 12, "items": 47000, "more": False})

    operations: int
    items: int
    more: bool = Field(
        description="true if more operations ended before this time; repeat the request"
    )
