"""`awa workflow show`: the history of a workflow, and what it waits for."""

from typing import Annotated, Any, Final

import typer

from awa import workflows
from awa.core.checks import PAGE_MAX_ROWS
from awa.core.command import Command
from awa.core.db.reading import omitting_large, snapshot
from awa.core.errors import shortened
from awa.core.query.advising import reruns
from awa.core.query.redaction.masking import hidden_in_output
from awa.core.states import state_in_words
from awa.core.units.formatting import plural, quantity
from awa.jobs import read, workflow_history
from awa.jobs.cli import live_status
from awa.toolkit.cli.output import Column, Output, short_time
from awa.toolkit.cli.session import Session, run

ERROR_MAX_CHARS: Final = 300

_COLUMNS: Final = (
    Column("at", "TIME"),
    Column("step", "STEP"),
    Column("event", "EVENT", elastic=True, wrap=True),
)


def show(
    context: typer.Context,
    job_id: Annotated[int, typer.Argument(metavar="ID", help="The workflow's job id.")],
    *,
    limit: Annotated[
        int, typer.Option(help="Maximum number of steps.", min=1, max=PAGE_MAX_ROWS)
    ] = workflows.PAGE_STEPS,
    cursor: Annotated[str | None, typer.Option(help="Cursor for the earlier steps.")] = None,
) -> None:
    """Show the history of a workflow with its latest steps, and what it waits for."""

    async def work(session: Session) -> None:
        mask = hidden_in_output.get()
        async with session.connection() as conn, snapshot(conn), omitting_large(conn):
            workflow = await workflows.get(conn, job_id, limit=limit, cursor=cursor, mask=mask)
            events = (await read.detail(conn, job_id, mask=mask))["events"]
        history = workflow_history.entries(workflow, events)
        if session.out.as_json:
            session.out.json({**workflow, "history": [entry._asdict() for entry in history]})
            return
        obstacle = None
        if workflow["state"] == "available":
            async with session.connection() as conn:
                situation = await live_status.read(conn, job_id, with_stack=False)
            obstacle = live_status.about_obstacle(job_id, situation)
        _show(session.out, workflow, history, obstacle)

    run(context, work)


def _show(
    out: Output,
    workflow: workflows.WorkflowDetail,
    history: list[workflow_history.Entry],
    obstacle: str | None,
) -> None:
    steps = quantity(workflow["total_steps"], "step")
    state = state_in_words(workflow["state"])
    out.say(f"Workflow {workflow['id']} ({workflow['kind']}): {state}, {steps}.", style="bold")
    if copies := workflow["copies"]:
        out.say(reruns.describe(copies))
    if obstacle:
        out.literally(obstacle)
    if wait := workflow["waits_for"]:
        timer = f"; its next timer ends at {short_time(wait['until'])}" if wait["until"] else ""
        out.say(f"{wait['description']}{timer}.")
    for blocker in workflow["blocked_by"]:
        out.say(f"{blocker['description']}.")
    if workflow["continued"]:
        times = "once" if workflow["continued"] == 1 else quantity(workflow["continued"], "time")
        out.say(f"It has continued as new {times}.")
    out.say("")
    out.page(list(map(_line, history)), _COLUMNS, empty="", more=workflow["next_cursor"])
    if ids := workflow["dead_letters"]:
        letters = f"{plural('dead letter', len(ids))} {', '.join(map(str, ids))}"
        remedy = f"Retry each one first, as in: {Command.of('job', 'retry', ids[0])}"
        out.warn([f"A retry of the workflow leaves the {letters} failed. {remedy}"])
    for sent in workflow["unreceived_signals"]:
        sentence = f"The signal {sent['name']} from {sent['sent_by']} hasn't been received."
        if sent["was_skipped"]:
            command = Command.of("workflow", "remove-signal", workflow["id"], sent["id"])
            sentence += f" The workflow's code can't read it. To remove it: {command}"
        elif workflow["state"] in ("completed", "failed", "cancelled"):
            sentence += " The workflow has ended without asking for it."
        out.warn([sentence])


def _line(entry: workflow_history.Entry) -> dict[str, Any]:
    error = entry.error and shortened(" ".join(entry.error.split()), ERROR_MAX_CHARS)
    event = ": ".join(filter(None, (entry.text, error or entry.value)))
    return {"at": short_time(entry.at), "step": entry.step, "event": event[:1].upper() + event[1:]}
