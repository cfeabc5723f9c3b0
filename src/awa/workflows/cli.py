"""`awa workflow show`, `signal` and `remove-signal`."""

from collections.abc import Iterator
from typing import Annotated, Any, Final

import typer

from awa.core.checks import PAGE_MAX_ROWS
from awa.core.command import Command
from awa.core.db.reading import omitting_large, snapshot
from awa.core.query.advising import reruns
from awa.core.query.redaction.masking import hidden_in_output
from awa.core.states import state_in_words
from awa.core.units.formatting import brief, quantity
from awa.toolkit.cli.output import Column, Output, short_time
from awa.toolkit.cli.session import Session, run
from awa.toolkit.cli.values import json_value
from awa.workflows import read, signals

JobId = Annotated[int, typer.Argument(metavar="ID", help="The workflow's job id.")]

_COLUMNS: Final = (
    Column("step", "STEP"),
    Column("state", "STATE"),
    Column("at", "RECORDED", minor=True),
    Column("details", "DETAILS", elastic=True, wrap=True),
)


def show(
    context: typer.Context,
    job_id: JobId,
    *,
    limit: Annotated[
        int, typer.Option(help="Maximum number of steps.", min=1, max=PAGE_MAX_ROWS)
    ] = read.PAGE_STEPS,
    cursor: Annotated[str | None, typer.Option(help="Cursor for the earlier steps.")] = None,
) -> None:
    """Show the latest steps of a workflow, and what it waits for."""

    async def work(session: Session) -> None:
        mask = hidden_in_output.get()
        async with session.connection() as conn, snapshot(conn), omitting_large(conn):
            workflow = await read.get(conn, job_id, limit=limit, cursor=cursor, mask=mask)
        if session.out.as_json:
            session.out.json(workflow)
        else:
            _show(session.out, workflow)

    run(context, work)


def _show(out: Output, workflow: read.WorkflowDetail) -> None:
    steps = quantity(workflow["total_steps"], "step")
    state = state_in_words(workflow["state"])
    out.say(f"Workflow {workflow['id']} ({workflow['kind']}): {state}, {steps}.", style="bold")
    if copies := workflow["copies"]:
        out.say(reruns.describe(copies))
    if wait := workflow["waits_for"]:
        timer = f"; its next timer ends at {short_time(wait['until'])}" if wait["until"] else ""
        out.say(f"{wait['description']}{timer}.")
    for blocker in workflow["blocked_by"]:
        out.say(f"{blocker['description']}.")
    if workflow["continued"]:
        times = "once" if workflow["continued"] == 1 else quantity(workflow["continued"], "time")
        out.say(f"It has continued as new {times}.")
    if workflow["steps"]:
        out.say("")
        out.page(list(_lines(workflow["steps"])), _COLUMNS, empty="", more=workflow["next_cursor"])
    for sent in workflow["unreceived_signals"]:
        sentence = f"The signal {sent['name']} from {sent['sent_by']} hasn't been received."
        if sent["was_skipped"]:
            command = Command.of("workflow", "remove-signal", workflow["id"], sent["id"])
            sentence += f" The workflow's code can't read it. To remove it: {command}"
        elif workflow["state"] in ("completed", "failed", "cancelled"):
            sentence += " The workflow has ended without asking for it."
        out.warn([sentence])


def _lines(steps: list[read.Step]) -> Iterator[dict[str, Any]]:
    before: list[str] = []
    for step in steps:
        branches = step["branches"]
        for depth, name in enumerate(branches):
            if before[: depth + 1] != branches[: depth + 1]:
                yield {"step": "│ " * depth + name, "state": "", "at": "", "details": ""}
        before = branches
        number = step["key"].rpartition("#")[2]
        label = step["name"] if number == "1" else f"{step['name']}#{number}"
        yield {
            "step": "│ " * len(branches) + label,
            "state": step["state"].replace("_", " "),
            "at": short_time(step["recorded_at"]),
            "details": ", ".join(_details(step)),
        }


def _details(step: read.Step) -> Iterator[str]:
    jobs: Any = step["children"]
    if jobs and jobs["total"] == 1:
        yield f"job {jobs['first_id']}"
    elif jobs:
        for state in ("completed", "open", "failed", "cancelled", "deleted"):
            is_estimate = not jobs["is_exact"] and state in ("failed", "cancelled")
            if jobs[state]:
                count = f"{jobs[state]:,} {state}"
                yield f"about {count}" if is_estimate else count
    if jobs and jobs["is_handled"]:
        yield "handled"
    if step["type"] == "signal":
        yield f"signal from {step['sent_by']}" if step["sent_by"] else "signal"
    if step["note"]:
        yield step["note"]
    if step["until"] and step["state"] != "abandoned":
        yield f"until {short_time(step['until'])}"
    if step["error"] or (step["value"] is not None and step["type"] not in ("first", "patched")):
        yield step["error"] or brief(step["value"])


def signal(
    context: typer.Context,
    job_id: JobId,
    name: Annotated[str, typer.Argument(help="The name that awa.receive waits for.")],
    *,
    payload: Annotated[
        str | None, typer.Option(metavar="JSON", help="Any JSON value, or @file.")
    ] = None,
    by: Annotated[str | None, typer.Option("--by", help="Name of the sender.")] = None,
    idempotency_key: Annotated[
        str | None, typer.Option(help="Ignore later signals with the same name and key.")
    ] = None,
) -> None:
    """Send a signal to a workflow, which keeps it until it is received."""
    value = None if payload is None else json_value(payload, "--payload")

    async def work(session: Session) -> None:
        async with session.connection() as conn:
            sent = await signals.send_as_operator(
                conn, job_id, name, value, actor=by, idempotency_key=idempotency_key
            )
        session.out.result(sent, f"Sent the signal {name} to job {job_id}.")

    run(context, work)


def remove_signal(
    context: typer.Context,
    job_id: JobId,
    signal_id: Annotated[int, typer.Argument(metavar="SIGNAL", help="The signal's id.")],
    *,
    by: Annotated[str | None, typer.Option("--by", help="Who is removing the signal.")] = None,
) -> None:
    """Remove a signal that a workflow hasn't received, such as one that it can't read."""

    async def work(session: Session) -> None:
        async with session.connection() as conn:
            name = await signals.remove_signal(conn, job_id, signal_id, actor=by)
        removed = {"id": signal_id, "job_id": job_id, "name": name}
        session.out.result(removed, f"Removed the signal {name} from job {job_id}.")

    run(context, work)
