"""The endpoint that sets a schedule. Its body joins the models of two features."""

from fastapi import Request
from pydantic import Field, StrictInt, StrictStr

from awa.core.errors import invalid_field
from awa.core.json import with_long_integers
from awa.cron import dynamic
from awa.cron.api import SCHEDULE, ScheduleName
from awa.cron.schedule import make_schedule
from awa.cron.service import CronJob
from awa.jobs.api.models import NewJob
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import changing
from awa.toolkit.http.openapi import like, shown
from awa.toolkit.http.route import api_router

router = api_router("/api/cron", "schedules")


class NewSchedule(NewJob):
    """The times of a schedule, and its job without `run_at`."""

    model_config = shown({"cron_expr": "0 9 * * MON", "kind": "report", "args": {"customer": 42}})

    cron_expr: StrictStr = Field(description="An expression, or an interval such as @every 90m.")
    timezone: StrictStr = "UTC"
    missed: StrictStr = Field("coalesce", description="coalesce or catch_up")
    jitter: StrictInt = Field(
        0, description="Delay each tick by a fixed offset of up to this many seconds."
    )
    start: StrictStr | None = Field(None, description="The earliest tick. Intervals count from it.")
    end: StrictStr | None = Field(None, description="There is no tick after this time.")


@router.put("/{name:name}", summary="Set", **like(SCHEDULE | {"app": ""}, 409, 413, 415))
@needs(Right.CHANGE)
async def set_schedule(request: Request, name: ScheduleName, body: NewSchedule) -> CronJob:
    """Create or replace a schedule. Returns 409 if a program declares one of this name."""
    options = body.model_dump(exclude={"args"}, exclude_none=True)
    times = {field: options.pop(field) for field in ("cron_expr", "timezone", "missed", "jitter")}
    times |= {field: options.pop(field, None) for field in ("start", "end")}
    if "kind" not in options:
        raise invalid_field("kind", "is missing")
    schedule = make_schedule(name, args=with_long_integers(body.args), options=options, **times)
    async with changing(request) as conn:
        return await dynamic.store_by_kind(conn, schedule, options)
