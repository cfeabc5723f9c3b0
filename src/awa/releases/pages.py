"""The console page of releases."""

from fastapi import APIRouter, Request, Response

from awa.core.db.run import Connection
from awa.releases import service
from awa.toolkit.console.pages import PageRoute, go
from awa.toolkit.console.render import render
from awa.toolkit.console.shown import refuse_another_pause
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import read_form
from awa.toolkit.http.shares import Use
from awa.toolkit.pauses import dropped_pause

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/releases")
@needs(Right.READ)
async def releases_page(request: Request) -> Response:
    """Show the releases."""
    async with target_of(request) as target:
        rows = await service.list_releases(
            target, stale_after_s=served(request).settings.stale_after_s
        )
    return render(request, "releases/releases.html", rows=rows)


@router.post("/releases/pause")
@needs(Right.CHANGE)
async def pause(request: Request) -> Response:
    """Pause the workers of a release."""
    form = await read_form(request)
    release = form.required("release")
    actor = actor_of(request).name
    async with target_of(request, Use.URGENT) as target:
        row = await service.pause(
            target,
            release,
            actor,
            form.get("reason"),
            stale_after_s=served(request).settings.stale_after_s,
        )
    notice = f"The workers of the release {release} claim no more jobs. Running jobs finish."
    if dropped_pause(row, actor, form.get("reason")):
        notice = ""
    return go(request, "/releases", notice="\n".join([notice, *row.get("warnings", ())]))


@router.post("/releases/resume")
@needs(Right.CHANGE)
async def resume(request: Request) -> Response:
    """Resume the workers of a release."""
    form = await read_form(request)
    release = form.required("release")

    async def check(conn: Connection) -> None:
        refuse_another_pause(form, await service.locked(conn, release))

    async with target_of(request, Use.CHANGE, check) as target:
        await service.resume(target, release, stale_after_s=served(request).settings.stale_after_s)
    return go(
        request, "/releases", notice=f"The workers of the release {release} claim jobs again."
    )
