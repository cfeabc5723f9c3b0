"""`awa cron …`: list, show, set, pause, resume, change, trigger, backfill and remove schedules."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Any, Final

import typer

from awa.core.command import Command
from awa.core.errors import AwaError, ValidationError
from awa.core.json import with_long_integers
from awa.core.query.searching.search_words import instant
from awa.core.units.formatting import quantity
from awa.cron import backfill as backfills
from awa.cron import bulk_changes, dynamic, history, service, waiting_jobs, wording
from awa.cron.bulk_changes import Action, Change, CronChange
from awa.cron.history import SHOWN_TICKS, CronHistory
from awa.cron.schedule import check_schedule_name, make_schedule
from awa.cron.service import CronJob
from awa.cron.times import local_time, pause_time
from awa.toolkit.cli.flags import Limit, OnlyPreview, Yes
from awa.toolkit.cli.output import Column, Output, confirm
from awa.toolkit.cli.session import Session, in_session, require_choice, run, run_in_turn
from awa.toolkit.cli.values import json_object, wrong

app = typer.Typer(help="List, pause, trigger and backfill schedules.", no_args_is_help=True)


def _check_name(name: str) -> str:
    return check_schedule_name(name)


ScheduleName = Annotated[
    str, typer.Argument(metavar="NAME", help="The schedule's name.", callback=_check_name)
]
OptionalName = Annotated[
    str | None,
    typer.Argument(metavar="[NAME]", help="One schedule. For many, use --kind or --search."),
]
Kind = Annotated[str | None, typer.Option(help="Only schedules whose jobs have this kind.")]
Search = Annotated[str | None, typer.Option(help="A part of the name.")]
Reason = Annotated[str | None, typer.Option(help="Why, shown in the timeline.")]

_COLUMNS: Final = (
    Column("name", "NAME", plain=True),
    Column("cron_expr", "WHEN", plain=True),
    Column("timezone", "ZONE", plain=True, minor=True),
    Column("next", "NEXT (LOCAL TIME)", optional=True),
    Column("queue", "QUEUE", plain=True, minor=True),
    Column("last", "LAST JOB", optional=True),
    Column("state", "", elastic=True, wrap=True),
)
_TICK_COLUMNS: Final = (
    Column("time", "TICK"),
    Column("state", "RESULT"),
    Column("job_id", "JOB", right=True, plain=True),
    Column("note", "", elastic=True, wrap=True),
)
_SAMPLE_COLUMNS: Final = (
    Column("name", "NAME", plain=True),
    Column("kind", "KIND", plain=True),
    Column("queue", "QUEUE", plain=True, minor=True),
)
_TIME: Final = "a time, a date, or an age such as 3d. The default zone is the schedule's."
_OPTIONS = {"since": "--from", "until": "--to", "before": "--before", "ticks": "--ticks"}
_OPTIONS |= {
    name: f"--{name}".replace("_", "-")
    for name in ("kind", "search", "to_kind", "to_queue", "paused_since")
}


@app.command("list")
@in_session
async def list_schedules(
    session: Session,
    *,
    everything: Annotated[
        bool,
        typer.Option("--all", help="Include retired schedules, which no running program declares."),
    ] = False,
    search: Search = None,
    kind: Kind = None,
    limit: Limit = 100,
) -> None:
    """List schedules with their next run and the state of their last job."""
    parts = await session.parts(
        service.page, retired=everything, limit=limit, search=search, kind=kind
    )
    for out, (rows, following) in parts:
        shown = rows if out.as_json else [_line(row) for row in rows]
        empty = "No schedules. Programs add them with client.periodic(…) or set_cron_job(…)."
        out.listing(shown, _COLUMNS, empty="No schedule matches." if search or kind else empty)
        out.warn(wording.warnings_of(rows))
        if following:
            out.say("There are more schedules. Use --search, or raise --limit.")


@app.command("set")
def set_schedule(
    context: typer.Context,
    name: ScheduleName,
    when: Annotated[str, typer.Argument(metavar="WHEN", help="Such as '0 9 * * MON'.")],
    *,
    kind: Annotated[str, typer.Option(help="The kind of its jobs.")],
    args: Annotated[
        str, typer.Option(metavar="JSON", help="The arguments as a JSON object, or @file.")
    ] = "{}",
    queue: Annotated[str | None, typer.Option(help="The queue. Default: the task's.")] = None,
    options: Annotated[
        str, typer.Option(metavar="JSON", help="Other job options, such as priority or tags.")
    ] = "{}",
    timezone: Annotated[str, typer.Option(help="Such as Europe/Berlin.")] = "UTC",
    missed: Annotated[str, typer.Option(help="coalesce or catch_up.")] = "coalesce",
    jitter: Annotated[
        int, typer.Option(help="Delay runs by a fixed offset of up to this many seconds.")
    ] = 0,
    start: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="The earliest tick, with its offset. Intervals count from it."
        ),
    ] = None,
    end: Annotated[
        str | None, typer.Option(metavar="TIME", help="The latest time of a tick.")
    ] = None,
) -> None:
    """Create or replace a dynamic schedule. It stays until you remove it."""
    job_options = json_object(options, "--options")
    if twice := sorted(job_options.keys() & {"kind", "queue"}):
        raise wrong("--options", f"--options can't contain {twice[0]}", f"use --{twice[0]}")
    job_options |= {"kind": kind} | ({} if queue is None else {"queue": queue})
    values = with_long_integers(json_object(args, "--args"))
    schedule = make_schedule(
        name,
        when,
        values,
        timezone=timezone,
        missed=missed,
        jitter=jitter,
        start=start,
        end=end,
        options=job_options,
    )
    require_choice(context, allow_all=False)

    async def work(session: Session) -> None:
        for out, row in await session.parts(dynamic.store_by_kind, schedule, job_options):
            out.result(row, wording.schedule_words(row)[0])

    run(context, work)


@app.command("show")
def show(
    context: typer.Context,
    name: ScheduleName,
    ticks: Annotated[int, typer.Option(help="Maximum number of ticks.")] = SHOWN_TICKS,
    before: Annotated[
        str | None, typer.Option(metavar="TIME", help=f"Only ticks before {_TIME}")
    ] = None,
) -> None:
    """Show a schedule, and whether its last ticks have run, have failed or were missed."""

    async def work(session: Session) -> None:
        with _named_as_options(session):
            parts = await session.parts(history.get, name, ticks=ticks, before=before)
        for out, row in parts:
            _show(out, row)

    run(context, work)


def _show(out: Output, row: CronHistory) -> None:
    if out.as_json:
        out.json(row)
        return
    for sentence in wording.schedule_words(row):
        out.say(sentence)
    out.say("")
    zone = row["timezone"]
    lines = [
        {**tick, "time": local_time(tick["tick"], zone), "note": wording.tick_note(tick)}
        for tick in row["ticks"]
    ]
    since = local_time(row["recorded_since"], zone)
    out.listing(lines, _TICK_COLUMNS, empty=f"No ticks to show. Its records begin at {since}.")
    if row["has_older_ticks"]:
        out.more("--before", shlex.quote(str(lines[-1]["time"])))
    _offer_backfill(out, row)


@app.command("backfill")
def backfill(
    context: typer.Context,
    name: ScheduleName,
    *,
    since: Annotated[str, typer.Option("--from", metavar="TIME", help=f"The start: {_TIME}")],
    until: Annotated[
        str | None,
        typer.Option(
            "--to", metavar="TIME", help="The end, now by default. A date includes its day."
        ),
    ] = None,
    reason: Reason = None,
    only_preview: OnlyPreview = False,
    yes: Yes = False,
) -> None:
    """Enqueue a job for each tick that a schedule has missed. It shows the ticks and asks first.

    The range includes both ends. No tick is enqueued twice, so you can repeat the command.
    """

    async def work(session: Session) -> None:
        out = session.out
        with _named_as_options(session):
            plan = await session.call(backfills.preview, name, since, until)
        out.say(wording.preview_words(plan))
        for line in wording.preview_lines(plan):
            out.say(f"  {line}")
        out.warn(plan.get("warnings", ()))
        if only_preview or not plan["ticks"]:
            if out.as_json:
                out.json(plan)
            return
        if not yes:
            jobs = quantity(len(plan["ticks"]))
            confirm(
                out, f"Enqueue {jobs} of the kind {plan['kind']} into the queue {plan['queue']}?"
            )
        session.if_interrupted = "Interrupted. Run the command again to see what is left."
        # Use the previewed range, which leaves out ticks that were missed after the preview.
        result = await session.call(
            backfills.backfill, name, plan["since"], plan["until"], reason=reason
        )
        if out.as_json:
            out.json(result | {"warnings": plan["warnings"]} if "warnings" in plan else result)
        out.say(wording.backfill_words(result))

    run_in_turn(context, work)


@app.command("trigger")
def trigger(context: typer.Context, name: ScheduleName, reason: Reason = None) -> None:
    """Enqueue a schedule's job now. This doesn't change its times, and a paused schedule stays
    paused.
    """
    require_choice(context)

    async def work(session: Session) -> None:
        for out, job in await session.parts(service.trigger, name, reason=reason):
            words = {
                "inserted": f"Enqueued job {job.id} of the schedule {name} into {job.queue}.",
                "replaced": f"Job {job.id} holds the unique key and was updated.",
                "ignored": f"Job {job.id} holds the unique key and was not changed.",
            }
            result = {"name": name, "job_id": job.id, "queue": job.queue}
            out.result(result | {"insertion": job.insertion}, words[str(job.insertion)])

    run(context, work)


@app.command("pause")
def pause(
    context: typer.Context,
    name: OptionalName = None,
    *,
    kind: Kind = None,
    search: Search = None,
    by: Annotated[
        str | None, typer.Option("--by", help="Who paused it, shown in the list.")
    ] = None,
    reason: Reason = None,
    only_preview: OnlyPreview = False,
    yes: Yes = False,
) -> None:
    """Pause a schedule, or many after a preview. Jobs that they have enqueued still run."""
    if (schedule := _one_name(name, kind, search, only_preview)) is None:
        return _change_many(
            context, "pause", kind, search, by=by, reason=reason, only_preview=only_preview, yes=yes
        )

    async def work(session: Session) -> None:
        for out, row in await session.parts(service.pause, schedule, by, reason=reason):
            out.result(row, f"The schedule {schedule} is paused.")
            out.say(waiting_jobs.command_advice(row["kind"]))

    return run(context, work)


@app.command("resume")
def resume(
    context: typer.Context,
    name: OptionalName = None,
    *,
    kind: Kind = None,
    search: Search = None,
    paused_since: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Only schedules paused since then, such as 09:00 or 2h."),
    ] = None,
    reason: Reason = None,
    only_preview: OnlyPreview = False,
    yes: Yes = False,
) -> None:
    """Resume a schedule, or many after a preview. To run missed ticks, use backfill."""
    if name is not None and paused_since is not None:
        raise wrong("NAME", "NAME can't be combined with --paused-since", "leave out one of them")
    if (
        paused_since is not None
        or (schedule := _one_name(name, kind, search, only_preview)) is None
    ):
        return _change_many(
            context,
            "resume",
            kind,
            search,
            paused_since=paused_since,
            reason=reason,
            only_preview=only_preview,
            yes=yes,
        )

    async def work(session: Session) -> None:
        for out, (row, missed) in await session.parts(history.resume, schedule, reason=reason):
            out.result(row, f"The schedule {schedule} is resumed.")
            _offer_backfill(out, missed)

    return run(context, work)


@app.command("remove")
def remove(
    context: typer.Context,
    name: OptionalName = None,
    *,
    kind: Kind = None,
    search: Search = None,
    reason: Reason = None,
    only_preview: OnlyPreview = False,
    yes: Yes = False,
) -> None:
    """Delete a dynamic or retired schedule, but not its jobs.

    With --kind or --search, delete all matching dynamic schedules after a preview.
    """
    if (schedule := _one_name(name, kind, search, only_preview)) is None:
        return _change_many(
            context, "remove", kind, search, reason=reason, only_preview=only_preview, yes=yes
        )

    async def work(session: Session) -> None:
        for out, row in await session.parts(service.remove, schedule, reason=reason):
            out.result(row, f"Removed the schedule {schedule}.")
            out.say(waiting_jobs.command_advice(row["kind"]))

    return run(context, work)


@app.command("change")
def change_schedules(
    context: typer.Context,
    *,
    kind: Kind = None,
    search: Search = None,
    to_kind: Annotated[str | None, typer.Option(help="The new kind of their jobs.")] = None,
    to_queue: Annotated[str | None, typer.Option(help="The new queue of their jobs.")] = None,
    reason: Reason = None,
    only_preview: OnlyPreview = False,
    yes: Yes = False,
) -> None:
    """Change the kind or queue of dynamic schedules, after a preview."""
    _change_many(
        context,
        "change",
        kind,
        search,
        to_kind=to_kind,
        to_queue=to_queue,
        reason=reason,
        only_preview=only_preview,
        yes=yes,
    )


def _one_name(
    name: str | None, kind: str | None, search: str | None, only_preview: bool
) -> str | None:
    """Return the checked name, or None if the command is for many schedules."""
    is_selection = kind is not None or search is not None
    if name is None and not is_selection:
        raise wrong(
            "NAME", "no schedule is selected", "give a NAME, or --kind or --search for many"
        )
    if name is not None and (is_selection or only_preview):
        raise wrong(
            "NAME",
            "NAME can't be combined with --kind, --search or --preview",
            "leave out one of them",
        )
    return name if name is None else check_schedule_name(name)


def _change_many(
    context: typer.Context,
    action: Action,
    kind: str | None,
    search: str | None,
    *,
    to_kind: str | None = None,
    to_queue: str | None = None,
    paused_since: str | None = None,
    by: str | None = None,
    reason: str | None,
    only_preview: bool,
    yes: bool,
) -> None:
    """Show the count and a sample, ask, and change the schedules of all databases."""
    try:
        change = Change(action, kind, search, to_kind, to_queue, pause_time(paused_since, None))
    except ValidationError as error:
        raise _as_option(error) from None

    async def work(session: Session) -> None:
        out = session.out
        plan = await session.call(bulk_changes.apply, change, reason=reason, preview=True)
        out.say(wording.selected_words(change, plan))
        if plan["sample"] and not out.as_json:
            database = [Column("database", "DATABASE", plain=True)] if session.is_fleet else []
            out.listing(plan["sample"], [*database, *_SAMPLE_COLUMNS], empty="")
            if more := plan["count"] - len(plan["sample"]):
                out.say(f"… and {more:,} more.")
        warned = plan.get("warnings", ())
        out.warn(warned)
        if not only_preview and plan["count"]:
            if not yes:
                confirm(out, f"{wording.change_words(change, plan['count'])}?")
            session.if_interrupted = "Interrupted. Run the command again to see what is left."
            token = None if yes else plan["plan_token"]
            plan = await session.call(
                bulk_changes.apply, change, by=by, reason=reason, plan_token=token
            )
            out.say(wording.changed_words(change, plan))
            out.warn([warning for warning in plan.get("warnings", ()) if warning not in warned])
            if action == "pause":  # its only command is the one that reverses it
                out.say(waiting_jobs.search_advice(change.kind))
                _offer_resume(out, change, plan)
            elif action != "resume":
                out.say(waiting_jobs.command_advice(change.kind))
        if out.as_json:
            out.json(plan)

    run(context, work)


def _offer_resume(out: Output, change: Change, result: CronChange) -> None:
    """Print the command that ends this pause and later ones, but no earlier pause."""
    if "paused_since" not in result:
        return
    resume = Command.of("cron", "resume")
    for option, value in ("--kind", change.kind), ("--search", change.search):
        if value is not None:
            resume = resume.plus(option, value)
    out.say("To resume them, and any matching schedules that are paused later:")
    out.suggest("  ", resume.plus("--paused-since", instant(result["paused_since"])))


def _offer_backfill(out: Output, row: CronHistory) -> None:
    if (first := row["first_missed_at"]) is None or row["state"] == "retired":
        return
    out.say(f"{wording.missed_words(row)} To enqueue what it has missed:", style="yellow")
    since = local_time(first, row["timezone"])
    out.suggest("  ", Command.of("cron", "backfill", row["name"], "--from", since))


@contextmanager
def _named_as_options(session: Session) -> Iterator[None]:
    """Report an invalid argument of a service as the option that it came from."""
    try:
        yield
    except ValidationError as error:
        raise _as_option(error) from None
    session.errors = {name: _as_option(error) for name, error in session.errors.items()}


def _as_option(error: AwaError) -> AwaError:
    for problem in error.fields:
        if option := _OPTIONS.get(problem.field):
            return wrong(option, f"{option}: {problem.message}", error.hint)
    return error


def _line(row: CronJob) -> dict[str, Any]:
    """Return the row of a table."""
    state = "" if row["state"] == "active" else row["state"]
    if row["versions"] > 1:
        state = f"workers declare {row['versions']} versions"
    if wording.has_ended(row):
        state = state or "ended"
    if service.is_overdue(row):
        state = ", ".join(filter(None, ["overdue", state]))
    if row["paused_by"]:
        state = f"paused by {row['paused_by']}"
    if row["last_error"]:
        state = f"stopped: {row['last_error']}"
    last = f"{row['last_job_id']} {row['last_job_state'] or 'removed'}"
    following = row["next_fires"][0] if row["next_fires"] else "never"
    return {**row, "next": following, "last": last if row["last_job_id"] else "", "state": state}
