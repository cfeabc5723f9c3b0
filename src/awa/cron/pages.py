"""The console pages of schedules."""

from fastapi import APIRouter, Request, Response

from awa.cron import service
from awa.toolkit.console.pages import PageRoute, go
from awa.toolkit.console.render import render
from awa.toolkit.console.sorting import page_rows
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading
from awa.toolkit.http.forms import read_form

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/cron")
@needs(Right.READ)
async def schedules(request: Request, cursor: str | None = None, retired: str = "") -> Response:
    """Show the list. `retired` includes schedules that no program declares any more."""
    async with reading(request) as conn:
        rows, next_cursor = await service.page(
            conn, limit=page_rows(request), cursor=cursor, retired=bool(retired)
        )
    return render(
        request,
        "cron/cron.html",
        rows=rows,
        cursor=cursor,
        next_cursor=next_cursor,
        retired="1" if retired else "",
    )


@router.get("/cron/schedule")
@needs(Right.READ)
async def schedule(request: Request, name: str) -> Response:
    """Show a schedule with its next runs and its last job."""
    async with reading(request) as conn:
        row = await service.get(conn, name)
    return render(request, "cron/schedule.html", row=row)


@router.post("/cron/trigger")
@needs(Right.CHANGE)
async def trigger(request: Request) -> Response:
    """Enqueue its job now."""
    name = (await read_form(request)).one("name")
    async with changing(request) as conn:
        job = await service.trigger(conn, name)
    notices = {
        "ignored": f"This job holds the unique key, so the schedule {name} enqueued no new job.",
        "replaced": f"This job holds the unique key and was updated from the schedule {name}.",
    }
    notice = notices.get(str(job.insertion), f"The schedule {name} was triggered manually.")
    return go(request, "/jobs/{}", job.id, notice=notice)


@router.post("/cron/pause")
@needs(Right.CHANGE)
async def pause(request: Request) -> Response:
    """Pause it."""
    name = (await read_form(request)).one("name")
    async with changing(request) as conn:
        await service.pause(conn, name, actor_of(request).name)
    return go(request, "/cron", notice=f"The schedule {name} is paused.")


@router.post("/cron/remove")
@needs(Right.ADMIN)
async def remove(request: Request) -> Response:
    """Delete it, if it is retired."""
    name = (await read_form(request)).one("name")
    async with changing(request) as conn:
        await service.remove(conn, name)
    return go(request, "/cron", notice=f"The schedule {name} was removed.")


@router.post("/cron/resume")
@needs(Right.CHANGE)
async def resume(request: Request) -> Response:
    """Resume it."""
    name = (await read_form(request)).one("name")
    async with changing(request) as conn:
        await service.resume(conn, name)
    return go(request, "/cron", notice=f"The schedule {name} is resumed.")
