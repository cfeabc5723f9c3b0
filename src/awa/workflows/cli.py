"""`awa workflow signal` and `remove-signal`."""

from typing import Annotated

import typer

from awa.toolkit.cli.session import Session, run
from awa.toolkit.cli.values import json_value
from awa.workflows import signals

JobId = Annotated[int, typer.Argument(metavar="ID", help="The workflow's job id.")]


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
