"""The HTTP API of rules."""

from typing import Annotated, Any

from fastapi import Query, Request, Response
from pydantic import AliasChoices, BaseModel, Field, StrictBool, StrictStr

from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.query.access import as_permitted
from awa.core.query.filter import JobFilter
from awa.rules import service
from awa.rules.defining.actions import ACTIONS
from awa.rules.reading.read import StoredRule
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served, with_etag
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import off_loop
from awa.toolkit.http.openapi import example, like, page_of, problems, shown
from awa.toolkit.http.responses import page_response
from awa.toolkit.http.route import Cursor, Limit, OperationId, api_router
from awa.toolkit.http.shares import Use

router = api_router("/api/rules", "rules")

FIELDS_MAX_COUNT = 100
_REQUEST: dict[str, Any] = {"action": "hold", "spec": {}, "filter": {"kind": "send_invoice"}}
_DESCRIBED = _REQUEST | {"description": "Hold jobs of the kind send_invoice"}
_RULE: dict[str, Any] = {
    "id": "0d8f2f8e-4a39-4a7c-9a53-0a4e7b1c9f10",
    **_DESCRIBED,
    "name": None,
    "state": "active",
    "reason": "bad deploy",
    "created_by": "deploy",
    "created_at": "2026-06-01T09:30:00Z",
    "expires_at": "2026-06-02T09:30:00Z",
    "swept_at": "2026-06-01T09:30:02Z",
    "ended_at": None,
    "ended_by": None,
    "ended_reason": None,
    "released_by": None,
    "affected": 4700,
    "held": 4700,
    "unevaluated": 0,
    "conflicts": 0,
    "value_states": {},
}
_JOB = {"job_id": 41007, "at": "2026-06-01T09:30:01Z", "outcome": "held", "problem": None}
_EXPIRY = 'a time with a UTC offset, a duration such as "2h", or "never"'


class RulePreviewRequest(BaseModel):
    """The action and the filter of a rule."""

    model_config = shown(_REQUEST)

    action: StrictStr = Field(json_schema_extra={"enum": list(ACTIONS)})
    spec: dict[str, Any] = Field(default_factory=dict, max_length=FIELDS_MAX_COUNT)
    filter: dict[str, Any] = Field(
        default_factory=dict,
        max_length=FIELDS_MAX_COUNT,
        description="as for an operation, without ids, states, and fields about ended jobs",
    )
    allow_all: StrictBool = Field(
        default=False,
        validation_alias=AliasChoices("all", "allow_all"),
        description="confirms an empty filter, which matches every job",
    )


class RuleRequest(RulePreviewRequest):
    """The rule to create."""

    reason: StrictStr | None = None
    expires_at: StrictStr | None = Field(
        default=None,
        description=f"{_EXPIRY}; null: never, but in 24 hours for an action that changes jobs",
    )


class RuleChange(BaseModel):
    """The new values of a rule. Omitted fields keep their values."""

    model_config = shown({"expires_at": "48h"})

    spec: dict[str, Any] | None = Field(
        default=None,
        max_length=FIELDS_MAX_COUNT,
        description="only for limit, fair and breaker; `cost` stays unless it is given or null",
    )
    expires_at: StrictStr | None = Field(default=None, description=_EXPIRY)
    reason: StrictStr | None = None


@router.post(
    "/preview",
    summary="Preview a rule",
    **like(_DESCRIBED | {"total_matched": 4700, "running": 3, "groups": [], "warnings": []}),
)
@needs(Right.PREVIEW)
async def preview_rule(request: Request, body: RulePreviewRequest) -> service.RulePreview:
    """Count and sample the waiting jobs that a rule would apply to, and count the running ones."""
    job_filter = await off_loop(request, lambda: as_permitted(JobFilter.parse(body.filter)))
    databases = target_of(request, Use.SEARCH)
    settings = served(request).settings
    return await service.preview(databases, body.action, body.spec, job_filter, settings=settings)


@router.post(
    "",
    summary="Create",
    status_code=201,
    response_model=dict[str, Any],
    responses=problems(409) | {201: example(_RULE | {"unconfirmed": []})[200]},
)
@needs(Right.CHANGE)
async def create_rule(request: Request, body: RuleRequest) -> StoredRule:
    """Create a rule. After the response, no matching job starts against it, except on the workers
    in `unconfirmed`. Returns 409 if 50 rules are active.
    """
    job_filter = await off_loop(request, lambda: as_permitted(JobFilter.parse(body.filter)))
    return await service.create(
        target_of(request, Use.URGENT),
        body.action,
        body.spec,
        job_filter,
        actor=actor_of(request).name,
        reason=body.reason,
        expires_at=body.expires_at,
        allow_all=body.allow_all,
        settings=served(request).settings,
    )


@router.get("", summary="List", response_model=page_of("RulePage", _RULE, "Rules, newest first."))
@needs(Right.READ)
async def list_rules(
    request: Request,
    ended: Annotated[bool, Query(description="include the rules that have ended")] = False,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> Response:
    """List the rules in force, newest first."""
    page = await service.page(target_of(request), ended=ended, limit=limit, cursor=cursor)
    return page_response(request, page)


@router.get("/{id}", summary="Get", **like(_RULE, 404))
@needs(Right.READ)
async def get_rule(request: Request, id: OperationId) -> Response:
    """Return a rule with the numbers of its jobs, the values that it is in force for, and its
    events.
    """
    return with_etag(request, await service.get(target_of(request), id))


@router.get(
    "/{id}/jobs",
    summary="List the jobs of a rule",
    response_model=page_of("RuleJobPage", _JOB, "The jobs of a rule, by id."),
    responses=problems(404),
)
@needs(Right.READ)
async def list_rule_jobs(
    request: Request, id: OperationId, limit: Limit = PAGE_DEFAULT_ROWS, cursor: Cursor = None
) -> Response:
    """List the jobs that a rule has affected or couldn't evaluate."""
    page = await service.jobs_page(target_of(request), id, limit=limit, cursor=cursor)
    return page_response(request, page)


@router.patch("/{id}", summary="Change the expiry or a limit", **like(_RULE, 404, 409))
@needs(Right.CHANGE)
async def change_rule(request: Request, id: OperationId, body: RuleChange) -> StoredRule:
    """Change an active rule. Returns 409 if it has ended."""
    return await service.change(
        target_of(request, Use.URGENT),
        id,
        actor=actor_of(request).name,
        settings=served(request).settings,
        **body.model_dump(),
    )


@router.delete("/{id}", summary="End", **like(_RULE, 404))
@needs(Right.CHANGE)
async def end_rule(
    request: Request,
    id: OperationId,
    spread_seconds: Annotated[
        float | None, Query(description="release the held jobs evenly over this period")
    ] = None,
    reason: str | None = None,
) -> StoredRule:
    """End a rule, and release the jobs that it holds. The rule stays on record."""
    return await service.end(
        target_of(request, Use.URGENT),
        id,
        spread_seconds=spread_seconds,
        actor=actor_of(request).name,
        reason=reason,
    )
