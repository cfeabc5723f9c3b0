"""The HTTP API of releases."""

from typing import Annotated, Any

from fastapi import Path, Query, Request, Response

from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.releases import service
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.openapi import NO_REASON, Reason, fields_of, page_of, problems, shown
from awa.toolkit.http.responses import page_response
from awa.toolkit.http.route import Limit, api_router
from awa.toolkit.http.shares import Use

router = api_router("/api/releases", "releases")

ReleaseName = Annotated[str, Path(examples=["1.5.0"])]

_RELEASE: dict[str, Any] = {
    "release": "1.5.0",
    "deployed_at": "2026-06-01T09:00:00Z",
    "last_seen_at": "2026-06-01T09:30:00Z",
    "workers": 4,
    "crashes": 0,
    "queues": ["billing"],
    "paused": True,
    "paused_by": "on-call",
    "paused_at": "2026-06-01T09:29:00Z",
    "paused_reason": "wrong totals",
}


class Release(fields_of(service.Release, optional=["paused"])):  # type: ignore[misc]
    """A release. `paused` is null if a database of the fleet can't be reached."""

    model_config = shown(_RELEASE, extra="allow")


@router.get("", summary="List", response_model=page_of("ReleasePage", _RELEASE, "Releases."))
@needs(Right.READ)
async def list_releases(request: Request, limit: Limit = PAGE_DEFAULT_ROWS) -> Response:
    """List the releases that run or are paused, and then the others, latest deploy first."""
    stale_after_s = served(request).settings.stale_after_s
    async with target_of(request) as target:
        releases = await service.list_releases(target, limit, stale_after_s=stale_after_s)
        return page_response(request, (releases, None))


@router.post(
    "/{release:name}/pause", summary="Pause", response_model=Release, responses=problems(404)
)
@needs(Right.CHANGE)
async def pause_release(
    request: Request,
    release: ReleaseName,
    body: Reason = NO_REASON,
    allow_unknown: Annotated[bool, Query(description="also if no worker has reported it")] = False,
) -> service.Release:
    """Stop the workers of a release from claiming jobs. Jobs that they have started finish."""
    async with target_of(request, Use.URGENT) as target:
        actor = actor_of(request).name
        return await service.pause(
            target,
            release,
            actor,
            body.reason,
            allow_unknown=allow_unknown,
            stale_after_s=served(request).settings.stale_after_s,
        )


@router.post(
    "/{release:name}/resume", summary="Resume", response_model=Release, responses=problems(404)
)
@needs(Right.CHANGE)
async def resume_release(
    request: Request, release: ReleaseName, body: Reason = NO_REASON
) -> service.Release:
    """Let the workers of a release claim jobs again."""
    async with target_of(request, Use.CHANGE) as target:
        return await service.resume(
            target, release, body.reason, stale_after_s=served(request).settings.stale_after_s
        )
