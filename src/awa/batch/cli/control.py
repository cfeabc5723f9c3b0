"""`awa bulk pause`, `resume`, `change`, `stop`, `freeze` and `unfreeze`.

Each command waits for the current chunk.
"""

import re
from typing import Annotated

import typer

from awa.batch import service
from awa.batch.cli.flags import Reason
from awa.batch.cli.wait_reasons import held_words
from awa.batch.operation import Rate, operation_changes
from awa.batch.request import wording
from awa.batch.request.records import held_jobs
from awa.core.command import Command
from awa.core.options import UNCHANGED
from awa.core.units.numbers import whole_number
from awa.toolkit.cli.session import Session, in_session, run
from awa.toolkit.cli.values import wrong


def _check_id(text: str) -> str:
    if not re.fullmatch("[0-9a-fA-F]{4,32}", text.replace("-", "")):
        raise typer.BadParameter(
            f"expected a UUID or at least its first 4 characters, got {text!r}"
        )
    return text


OperationId = Annotated[
    str,
    typer.Argument(
        metavar="ID", help="The operation's id, or its first characters.", callback=_check_id
    ),
]


@in_session
async def pause(session: Session, operation_id: OperationId, reason: Reason = None) -> None:
    """Pause an operation after its current chunk. If it holds its jobs, they stay held."""
    row = await session.call(service.pause, operation_id, reason=reason)
    command = Command.of("bulk", "resume", operation_id)
    lines = [f"Operation {operation_id} is paused.", held_jobs.can_start(row)]
    session.out.result(row, "\n".join([*lines, f"To resume it: {command}"]))


@in_session
async def resume(session: Session, operation_id: OperationId, reason: Reason = None) -> None:
    """Resume a paused operation where it stopped. After a failed trial, it changes all jobs."""
    row = await session.call(service.resume, operation_id, reason=reason)
    session.out.result(row, f"Operation {operation_id} is {row['state']}.")


def change(
    context: typer.Context,
    operation_id: OperationId,
    *,
    max_rows_per_second: Annotated[
        str | None, typer.Option(metavar="N|off", help="Maximum number of jobs per second, or off.")
    ] = None,
    priority: Annotated[
        int | None,
        typer.Option(metavar="N", help="The priority of the operation itself, 1 (first) to 4."),
    ] = None,
    reason: Reason = None,
) -> None:
    """Change the rate or the priority of an active operation."""
    changes = operation_changes(_rate(max_rows_per_second), priority)

    async def work(session: Session) -> None:
        row = await session.call(service.change, operation_id, changes, reason=reason)
        session.out.result(row, f"Changed operation {operation_id}: {wording.pace(row)}.")

    run(context, work)


@in_session
async def stop(session: Session, operation_id: OperationId, reason: Reason = None) -> None:
    """Stop an operation permanently, after its current chunk.

    Its state becomes cancelled. Changed jobs stay changed, unless you undo it. If it holds its
    jobs, the stop releases them.
    """
    row = await session.call(service.cancel, operation_id, reason=reason)
    if session.out.as_json:
        session.out.json(row)
    state = "stopping after its current chunk" if row["state"] == "cancelling" else row["state"]
    session.out.say(f"Operation {operation_id} is {state}.")
    session.out.say(held_jobs.can_start(row), style="yellow" if row["hold_jobs"] else None)


@in_session
async def freeze(
    session: Session,
    reason: Annotated[
        str | None, typer.Option(help="The reason, shown in the console and in awa doctor.")
    ] = None,
) -> None:
    """Freeze all operations after their current chunks, including new ones. Jobs still run."""
    row = await session.call(service.hold_all, reason=reason)
    session.out.result(row, f"{held_words(row)} To unfreeze them: awa bulk unfreeze")


@in_session
async def unfreeze(
    session: Session,
    reason: Annotated[str | None, typer.Option(help="The reason, stored in the history.")] = None,
) -> None:
    """Unfreeze all operations. Paused ones stay paused."""
    row = await session.call(service.release_all, reason=reason)
    session.out.result(row, "Operations are no longer frozen.")


def _rate(text: str | None) -> Rate:
    if text is None:
        return UNCHANGED
    if text == "off":
        return None
    if (rate := whole_number(text)) is None:
        message = f"--max-rows-per-second is {text!r}, expected a number or off"
        raise wrong("--max-rows-per-second", message)
    return rate
