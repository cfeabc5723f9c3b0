"""The commands that list, show, watch, undo and purge operations."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from typing import Annotated, Any, Final, Literal

import typer

from awa.batch import fleet, service
from awa.batch.cli import approvals, control, next_steps, render, wait_reasons
from awa.batch.cli import submit as cli
from awa.batch.cli.control import OperationId
from awa.batch.cli.flags import Flags, Follow
from awa.batch.cli.lists import unmatched
from awa.batch.cli.submit import bound, confirm_and_submit
from awa.batch.operation import ItemState, OperationState
from awa.batch.report import unmatched_values
from awa.batch.request import wording
from awa.core.units.formatting import brief, quantity
from awa.toolkit.cli.flags import Limit, Yes
from awa.toolkit.cli.fleet import DATABASE_COLUMN
from awa.toolkit.cli.output import confirm
from awa.toolkit.cli.session import Session, in_session, run_in_turn
from awa.toolkit.cli.values import past_time

Cursor = Annotated[str | None, typer.Option(metavar="CURSOR", help="The cursor of the next page.")]


@in_session
async def list_operations(
    session: Session,
    *,
    state: Annotated[OperationState | None, typer.Option(help="Only in this state.")] = None,
    limit: Limit = 20,
    cursor: Cursor = None,
) -> None:
    """List operations, newest first."""
    async with session.target() as conn:
        rows, more = await service.operations_page(conn, state=state, limit=limit, cursor=cursor)
        hold = await service.present_hold(conn)
    out = session.out
    if hold["held"]:
        out.say(wait_reasons.held_words(hold), style="yellow")
    lines: Sequence[Mapping[str, Any]]
    lines = rows if out.as_json else [render.operation_line(row) for row in rows]
    if not out.is_terminal:  # a script may pass the id on to SQL
        lines = [{**line, "id": row["id"]} for line, row in zip(lines, rows, strict=True)]
    columns = render.operation_columns(out.console.width)
    reasons = [] if out.as_json else await wait_reasons.of_list(session, rows, hold)
    out.page(lines, columns, empty="No operations found.", more=more, warnings=reasons)


@in_session
async def show(session: Session, operation_id: OperationId) -> None:
    """Show an operation with its progress, its totals by reason, and what became of its jobs."""
    row = await session.call(service.get, operation_id)
    events = await session.call(service.events, row)
    fates = await render.read_fates(session, row)
    if session.out.as_json:
        session.out.json({**row, "events": events, "since": fates and asdict(fates)})
    else:
        missed = await session.call(unmatched_values.sentences, row)
        freeze = await session.call(service.present_hold)
        _, reasons = await wait_reasons.of_operation(session, row, freeze)
        session.out.warn(reasons)
        await render.show_taken(session, row)
        session.out.show(render.operation_page(row, events, fates, missed))
        await render.show_undo(session, row)
        await render.show_remaining(session, row)


@in_session
async def items(
    session: Session,
    operation_id: OperationId,
    *,
    outcome: Annotated[
        Literal["pending", "changed", "processed", "skipped", "errored"] | None,
        typer.Option(help="Only with this outcome. JSON calls changed jobs processed."),
    ] = None,
    reason: Annotated[
        str | None,
        typer.Option("--because", metavar="CODE", help="Only for this cause, such as claimed."),
    ] = None,
    limit: Limit = 50,
    cursor: Cursor = None,
) -> None:
    """List the jobs of an operation with their results."""
    state = ItemState.PROCESSED if outcome == "changed" else outcome
    async with session.target() as conn:
        rows, more = await service.items_page(
            conn, operation_id, outcome=state, reason=reason, limit=limit, cursor=cursor
        )
        lines = await service.with_calls(conn, rows)
    for row in () if session.out.as_json else lines:
        arguments = None if row["args"] is None else brief(row["args"])
        row.update(state=wording.outcome_in_words(row["state"]), arguments=arguments)
    columns = [DATABASE_COLUMN] if session.is_fleet else []
    columns += render.item_columns(lines, session.out.console.width)
    session.out.page(lines, columns, empty="No items found.", more=more)


@in_session
async def watch(session: Session, operation_id: OperationId) -> None:
    """Follow an operation until it ends. Ctrl-C only ends the display."""
    await render.watch(session, operation_id)


@in_session
async def submit_missing(
    session: Session,
    operation_id: OperationId,
    *,
    yes: Yes = False,
    follow: Follow = False,
) -> None:
    """Preview and submit the parts of an operation for databases that were unreachable."""
    preview = bound(session, service.preview_missing, operation_id, with_rivals=True)
    submit = bound(session, service.submit_missing, operation_id)
    await confirm_and_submit(session, preview, submit, Flags(yes=yes, follow=follow))


def purge(
    context: typer.Context,
    before: Annotated[
        str,
        typer.Option(
            metavar="DATE",
            help="Delete operations that ended before this date (midnight UTC), time or age (30d).",
        ),
    ],
    yes: Yes = False,
) -> None:
    """Delete the records of operations that ended before a date."""
    moment = past_time(before, "--before")

    async def work(session: Session) -> None:
        if not yes:
            confirm(session.out, f"Delete the records of operations that ended before {moment}?")
        session.if_interrupted = (
            "Interrupted. Some records were deleted. Run the command again to continue."
        )
        purged = await session.call(fleet.purge, moment)
        words = f"Deleted the records of {quantity(purged, 'operation')}."
        session.out.result({"purged": purged, "before": moment}, words)

    run_in_turn(context, work)


PANELS: Final[Mapping[str, Mapping[str, Callable[..., object]]]] = {
    "Follow an operation": {
        "list": list_operations,
        "show": show,
        "watch": watch,
        "items": items,
        "unmatched": unmatched,
    },
    "Control an operation": {
        "pause": control.pause,
        "resume": control.resume,
        "change": control.change,
        "stop": control.stop,
        "continue": next_steps.continue_operation,
        "undo": next_steps.undo,
        "approve": approvals.approve,
        "reject": approvals.reject,
        "submit-missing": submit_missing,
    },
    "All operations": {
        "freeze": control.freeze,
        "unfreeze": control.unfreeze,
        "policy": approvals.policy,
        "purge": purge,
    },
}
# The commands that `awa batch-ops` names differently from `awa bulk`.
_GENERAL_NAMES: Final = {"stop": "cancel"}
_ONLY_IN_BULK: Final = ("continue", "freeze", "unfreeze")

general_app = typer.Typer(
    help="Change many jobs from a program. This is the general form of awa bulk. It takes the "
    "filter and the parameters as JSON.",
    no_args_is_help=True,
)
general_app.command("preview")(cli.preview)
general_app.command("submit")(cli.submit)
for _commands in PANELS.values():
    for _name, _function in _commands.items():
        if _name not in _ONLY_IN_BULK:
            general_app.command(_GENERAL_NAMES.get(_name, _name))(_function)
