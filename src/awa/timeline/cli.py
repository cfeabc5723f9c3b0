"""`awa events`: who changed what, when and why."""

from typing import Annotated, Any, Final

import typer

from awa.core.checks import PAGE_MAX_ROWS
from awa.core.formats.files import written
from awa.core.formats.tables import CSV, NDJSON, Format
from awa.core.units.formatting import with_zone
from awa.timeline import runs, service
from awa.timeline.runs import Run
from awa.timeline.service import Event, EventFilter
from awa.timeline.wording import TYPES, actor_words
from awa.toolkit.cli.fleet import DATABASE_COLUMN
from awa.toolkit.cli.output import Column, short_time
from awa.toolkit.cli.session import Session, hiding_secrets, run
from awa.toolkit.cli.values import wrong

_TIMES: Final = "2h (ago), 09:00, yesterday 22:00, or a date and time"
_EMPTY: Final = "No events found."
_COLUMNS: Final = (
    Column("when", "WHEN"),
    Column("who", "WHO", elastic=True, wrap=True),
    Column("what", "WHAT", elastic=True, wrap=True, min_width=38),  # fits the id of a rule
)


@hiding_secrets()
def events(
    context: typer.Context,
    *,
    since: Annotated[str | None, typer.Option(metavar="TIME", help=f"From {_TIMES}.")] = None,
    until: Annotated[str | None, typer.Option(metavar="TIME", help="Before this time.")] = None,
    actor: Annotated[str | None, typer.Option(metavar="NAME", help="Only by this actor.")] = None,
    queue: Annotated[
        str | None, typer.Option(metavar="NAME", help="Only about this queue.")
    ] = None,
    action: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help=f"Only this action (such as queue.paused) or type: {', '.join(TYPES)}.",
        ),
    ] = None,
    subject: Annotated[
        str | None, typer.Option(metavar="NAME", help="Only about this name or id.")
    ] = None,
    limit: Annotated[
        int, typer.Option(metavar="N", help="Maximum number of rows.", min=1, max=PAGE_MAX_ROWS)
    ] = 50,
    cursor: Annotated[str | None, typer.Option(help="The cursor of the previous page.")] = None,
    output: Annotated[
        str | None,
        typer.Option("--output", "-o", metavar="FILE", help="Export all: .csv or .ndjson."),
    ] = None,
) -> None:
    """List who changed what, when and why, newest first."""
    conditions = EventFilter.parse(
        since, until, actor=actor, queue=queue, action=action, subject=subject, zone=None
    )

    async def work(session: Session) -> None:
        out = session.out
        databases = session.databases
        if output is not None:
            session.if_interrupted = f"Interrupted. {output} was not written."
            blocks = await service.export(databases, conditions, _format_of(output))
            with written(output, "output") as file:
                async for block in blocks:
                    file.write(block)
            out.result({"file": output}, f"Exported the events to {output}.")
            return
        if out.as_json:
            rows, more = await service.page(databases, conditions, limit=limit, cursor=cursor)
            out.page(rows, _COLUMNS, empty=_EMPTY, more=more)
            return
        listing = await runs.page(databases, conditions, limit=limit, cursor=cursor)
        bounds = (("From", conditions.since), ("Before", conditions.until))
        for words, at in bounds:
            if at is not None:
                out.say(f"{words} {with_zone(at.astimezone())}.", style="dim")
        rows_shown = [
            _run_row(line) if isinstance(line, Run) else _row(line) for line in listing.lines
        ]
        columns = (DATABASE_COLUMN, *_COLUMNS) if session.is_fleet else _COLUMNS
        out.page(rows_shown, columns, empty=_EMPTY, more=listing.next_cursor)
        if omitted := listing.jobs_omitted_before:
            out.say(
                f"This page leaves out any changes of single jobs before {short_time(omitted)}."
            )
        if any(isinstance(line, Run) for line in listing.lines):
            out.say("To list each change of a single job, add --action job.", style="dim")

    run(context, work)


def _format_of(file: str) -> Format:
    form = {"csv": CSV, "ndjson": NDJSON, "jsonl": NDJSON}.get(file.rpartition(".")[2].lower())
    if form is None:
        raise wrong("--output", f"--output is {file!r}, which doesn't end in .csv or .ndjson")
    return form


def _run_row(folded: Run) -> dict[str, Any]:
    description = f"{folded.description} since {short_time(folded.first_at)}"
    summary: Event = folded.events[0] | {"description": description, "reason": folded.reason}
    return _row(summary) | {"database": folded.databases}


def _row(event: Event) -> dict[str, Any]:
    reason = f" (“{event['reason']}”)" if event["reason"] else ""
    return {
        "database": event.get("database"),
        "when": short_time(event["at"]),
        "who": actor_words(event),
        "what": event["description"] + reason,
    }
