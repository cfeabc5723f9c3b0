"""Requests and responses about batch operations. These models check requests and describe them in
OpenAPI.

`filter` and `spec` are plain objects here. The code that checks them is the same for every
interface, and the schema of `spec` comes from the operation kinds.
"""

import re
from datetime import datetime
from typing import Annotated, Any, Literal, cast
from uuid import UUID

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
)

from awa.batch.kinds.base import KINDS, UNDO, Kind
from awa.batch.operation import OperationState, SubmitOptions
from awa.batch.trial import JOBS_DEFAULT, MIN_SUCCESS_DEFAULT, SAMPLE_MAX_JOBS
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.query.filter import aware_datetime
from awa.core.states import JobState
from awa.toolkit.http.openapi import shown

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
    "last_error": None,
    "runner_instance": "6a1c7f5e-7a0e-4a35-8ad0-1c0b7a1f3f2b",
    "retention_until": None,
    "updated_at": "2026-06-01T09:30:09Z",
    "reason": "mail provider is down",
    "undo_of": None,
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


class Options(BaseModel):
    """How an operation runs."""

    reason: StrictStr | None = Field(
        default=None, description="free text, stored with the operation"
    )
    idempotency_key: StrictStr | None = Field(
        default=None,
        description="another submission with the same key returns the first operation",
    )
    priority: StrictInt = Field(
        default=PRIORITY_DEFAULT, description="priority of the operation itself, 1 (first) to 4"
    )
    max_rows_per_second: StrictInt | None = Field(
        default=None, description="maximum number of jobs per second; null: no limit"
    )
    not_before: MomentOrUnixTime | None = Field(
        default=None, description="earliest start, with a UTC offset"
    )
    max_jobs: StrictInt | None = Field(
        default=None, description="maximum number of jobs; the scan stops there"
    )
    plan_token: StrictStr | None = Field(
        default=None,
        description="from a preview; the submission is rejected if the number of jobs has changed "
        "too much",
    )

    def options(self) -> SubmitOptions:
        """Return the options as `submit` and `undo` take them."""
        return cast("SubmitOptions", self.model_dump(include=set(Options.model_fields)))


class Trial(BaseModel):
    """The size of a sample, and the share of it that must succeed."""

    model_config = ConfigDict(extra="forbid", strict=True)

    jobs: int = Field(default=JOBS_DEFAULT, ge=1, le=SAMPLE_MAX_JOBS)
    min_success: float = Field(default=MIN_SUCCESS_DEFAULT, ge=0, le=1)


class SubmitRequest(PreviewRequest, Options):
    """The operation to submit."""

    hold_jobs: StrictBool = Field(
        default=False,
        description="matching jobs don't start until the operation has reached them or has ended",
    )
    trial: Trial | None = Field(
        default=None,
        description="changes a sample first, and continues only if enough of its jobs succeed",
    )

    def options(self) -> SubmitOptions:
        """Return the options as `submit` takes them."""
        trial = None if self.trial is None else self.trial.model_dump()
        options = super().options()
        options.update({"hold_jobs": self.hold_jobs, "trial": trial})
        return options


class UndoRequest(Options):
    """Undo an operation. All fields are optional."""

    model_config = shown({"reason": "wrong queue"})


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


class Estimate(BaseModel):
    """How long an operation takes."""

    duration_s: float
    rate_per_s: float
    measured: bool = Field(
        description="whether the rate was measured with an earlier operation of this kind"
    )


class Preview(BaseModel):
    """The jobs that an operation would change now. They aren't locked, so this can change."""

    model_config = ConfigDict(
        extra="allow",
        json_schema_extra={
            "examples": [
                {
                    "total_matched": 47000,
                    "noop": 0,
                    "sample": [
                        {"id": 123, "kind": "send_email", "queue": "email", "state": "available"}
                    ],
                    "breakdown": {"queue": {"email": 47000}, "state": {"available": 47000}},
                    "ineligible": {"running": 50},
                    "warnings": [],
                    "estimate": {"duration_s": 2.35, "rate_per_s": 20000.0, "measured": False},
                    "plan_token": "awa1.eyJrIjoibW92ZV9xdWV1ZSJ9.c2lnbmVk",
                    "plan_expires_at": "2026-06-01T10:30:00Z",
                }
            ]
        },
    )

    total_matched: int = Field(description="jobs that match the filter and can be changed")
    noop: int = Field(description="matched jobs that already have the requested values")
    sample: list[SampleJob] = Field(description="the first matched jobs, ordered by id")
    breakdown: dict[str, dict[str, int]] = Field(
        description="all matched jobs by queue, kind, state and priority"
    )
    ineligible: dict[str, int] | None = Field(
        description="jobs that match but can't be changed, by state; null if counting takes too "
        "long"
    )
    unmatched: dict[str, Any] | None = Field(
        default=None,
        description="with a list of values or ids: those that select no job, by reason",
    )
    estimate: Estimate = Field(description="how long the operation takes")
    warnings: list[str] = Field(
        description="what to know before submitting, such as changes that can't be undone"
    )
    plan_token: str | None = Field(
        description="for submit; null where the database role may not submit"
    )
    plan_expires_at: datetime | None = Field(description="when the token expires")


class Operation(BaseModel):
    """A batch operation, with the column names of the table."""

    model_config = ConfigDict(extra="allow", json_schema_extra={"examples": [_OPERATION, _UNDO]})

    id: UUID
    op_kind: str
    filter: dict[str, Any]
    spec: dict[str, Any]
    state: OperationState
    submitted_by: str | None
    submitted_at: datetime
    started_at: datetime | None
    finalized_at: datetime | None
    cursor: dict[str, Any] | None
    total_matched: int | None = Field(description="null until the scan has ended")
    processed: int
    skipped: int
    errored: int
    last_error: str | None
    runner_instance: UUID | None
    retention_until: datetime | None
    updated_at: datetime
    undo_of: UUID | None = Field(description="the operation that this one undoes")
    throttle: dict[str, str] | None = Field(
        default=None,
        description="set while the dispatch guard acts: `action` (slowed or held), `signal`, "
        "`reason` and `since`",
    )
    trial: dict[str, Any] | None = Field(
        default=None, description="its `state`, the ids of the `sample`, and their results"
    )
    approval: dict[str, Any] | None = Field(
        default=None, description="under an approval policy: its `state`, the `jobs`, and `why`"
    )


class OperationPage(BaseModel):
    """A page of operations, newest first."""

    model_config = shown({"items": [_OPERATION], "next_cursor": None})

    items: list[Operation]
    next_cursor: str | None = Field(
        description="pass it as `cursor` to get the next page; null on the last page"
    )


class Hold(BaseModel):
    """Whether all operations are held, and then by whom, since when and why."""

    model_config = shown(
        {
            "held": True,
            "held_at": "2026-06-01T09:30:00Z",
            "held_by": "deploy",
            "reason": "the replica falls behind",
        }
    ) | ConfigDict(extra="allow")

    held: bool
    held_at: datetime | None
    held_by: str | None
    reason: str | None


class Purged(BaseModel):
    """The result of a purge."""

    model_config = shown({"operations": 12, "items": 47000, "more": False})

    operations: int
    items: int
    more: bool = Field(
        description="true if more operations ended before this time; repeat the request"
    )
