"""`awa cron …`: list, show, pause, resume, trigger and remove schedules."""

from typing import Annotated, Any, Final

import typer

from awa.cron.client import CronMethods
from awa.cron.schedule import check_schedule_name
from awa.cron.service import CronJob
from awa.toolkit.cli.flags import Limit
from awa.toolkit.cli.output import Column
from awa.toolkit.cli.session import Scope, Session, in_session

app = typer.Typer(help="List, pause and trigger schedules.", no_args_is_help=True)


def _check_name(name: str) -> str:
    return check_schedule_name(name)


ScheduleName = Annotated[
    str, typer.Argument(metavar="NAME", help="The schedule's name.", callback=_check_name)
]
Reason = Annotated[str | None, typer.Option(help="Why, shown in the timeline.")]

_COLUMNS: Final = (
    Column("name", "NAME", plain=True, elastic=True),
    Column("cron_expr", "WHEN", plain=True),
    Column("timezone", "ZONE", plain=True),
    Column("next", "NEXT (LOCAL TIME)"),
    Column("queue", "QUEUE", plain=True),
    Column("last", "LAST JOB"),
    Column("state", ""),
)


@app.command("list")
@in_session(CronMethods)
async def list_schedules(
    session: Session[CronMethods],
    *,
    everything: Annotated[
        bool,
        typer.Option("--all", help="Include retired schedules, which no running program declares."),
    ] = False,
    limit: Limit = 100,
) -> None:
    """List schedules with their next run and the state of their last job."""
    rows = await session.client.list_cron_jobs(retired=everything, limit=limit)
    shown = rows if session.out.as_json else [_line(row) for row in rows]
    session.out.listing(
        shown, _COLUMNS, empty="No schedules. Programs declare them with client.periodic(…)."
    )


@app.command("show")
@in_session(CronMethods)
async def show(session: Session[CronMethods], name: ScheduleName) -> None:
    """Show a schedule with its next runs."""
    session.out.record(await session.client.get_cron_job(name))


@app.command("trigger")
@in_session(CronMethods, Scope.CHOSEN)
async def trigger(session: Session[CronMethods], name: ScheduleName, reason: Reason = None) -> None:
    """Enqueue a schedule's job now. This doesn't change its times, and a paused schedule stays
    paused.
    """
    job = await session.client.trigger_cron_job(name, reason=reason)
    document = {"name": name, "job_id": job.id, "queue": job.queue, "insertion": job.insertion}
    words = {
        "inserted": f"Enqueued job {job.id} of the schedule {name} into {job.queue}.",
        "replaced": f"Job {job.id} holds the unique key and was updated.",
        "ignored": f"Job {job.id} holds the unique key and was not changed.",
    }
    session.out.result(document, words[str(job.insertion)])


@app.command("pause")
@in_session(CronMethods)
async def pause(
    session: Session[CronMethods],
    name: ScheduleName,
    by: Annotated[
        str | None, typer.Option("--by", help="Who paused it, shown in the list.")
    ] = None,
    reason: Reason = None,
) -> None:
    """Pause a schedule. Jobs that it has enqueued still run."""
    row = await session.client.pause_cron_job(name, paused_by=by, reason=reason)
    session.out.result(row, f"The schedule {name} is paused.")


@app.command("resume")
@in_session(CronMethods)
async def resume(session: Session[CronMethods], name: ScheduleName, reason: Reason = None) -> None:
    """Resume a paused schedule. Missed runs are skipped."""
    row = await session.client.resume_cron_job(name, reason=reason)
    session.out.result(row, f"The schedule {name} is not paused.")


@app.command("remove")
@in_session(CronMethods)
async def remove(session: Session[CronMethods], name: ScheduleName, reason: Reason = None) -> None:
    """Delete a retired schedule with its arguments. Its jobs stay."""
    row = await session.client.remove_cron_job(name, reason=reason)
    session.out.result(row, f"Removed the schedule {name}.")


def _line(row: CronJob) -> dict[str, Any]:
    """Return the row of a table."""
    state = "" if row["state"] == "active" else row["state"]
    if row["versions"] > 1:
        state = f"workers declare {row['versions']} versions"
    if row["paused_by"]:
        state = f"paused by {row['paused_by']}"
    if row["last_error"]:
        state = f"stopped: {row['last_error']}"
    last = f"{row['last_job_id']} {row['last_job_state'] or 'removed'}"
    following = row["next_fires"][0] if row["next_fires"] else "never"
    return {**row, "next": following, "last": last if row["last_job_id"] else "", "state": state}
