"""`awa callback …`: respond to callbacks, and show them."""

from typing import Annotated, Any

import typer

from awa.callbacks import service
from awa.core.callback import Action, check_callback_id
from awa.core.units.formatting import with_zone
from awa.toolkit.cli.session import Session, run
from awa.toolkit.cli.values import json_value, seconds
from awa.toolkit.fleet import holder_of

app = typer.Typer(help="Respond to callbacks.", no_args_is_help=True)

CallbackId = Annotated[str, typer.Argument(metavar="ID", help="The callback's id.")]
By = Annotated[str | None, typer.Option("--by", help="Who responds, stored with the callback.")]
Payload = Annotated[str | None, typer.Option(metavar="JSON", help="Any JSON value, or @file.")]
Error = Annotated[str | None, typer.Option(help="The error message.")]


@app.command("complete")
def complete(
    context: typer.Context, callback_id: CallbackId, *, payload: Payload = None, by: By = None
) -> None:
    """Complete the waiting job. Its metadata keeps the payload."""
    _respond(context, callback_id, Action.COMPLETE, by=by, payload=_payload(payload))


@app.command("fail")
def fail(
    context: typer.Context, callback_id: CallbackId, *, error: Error = None, by: By = None
) -> None:
    """Fail the waiting job permanently."""
    _respond(context, callback_id, Action.FAIL, by=by, error=error)


@app.command("retry")
def retry(
    context: typer.Context, callback_id: CallbackId, *, error: Error = None, by: By = None
) -> None:
    """Retry the waiting job after a backoff."""
    _respond(context, callback_id, Action.RETRY, by=by, error=error)


@app.command("resume")
def resume(
    context: typer.Context, callback_id: CallbackId, *, payload: Payload = None, by: By = None
) -> None:
    """Continue the waiting job at once, with the payload. This doesn't count as an attempt."""
    _respond(context, callback_id, Action.RESUME, by=by, payload=_payload(payload))


@app.command("heartbeat")
def heartbeat(
    context: typer.Context,
    callback_id: CallbackId,
    *,
    timeout: Annotated[
        str | None,
        typer.Option(metavar="DURATION", help="The new timeout, such as 10m. Default: as before."),
    ] = None,
    by: By = None,
) -> None:
    """Extend the timeout, because the response will take longer."""
    timeout_s = None if timeout is None else seconds(timeout, "--timeout")
    _respond(context, callback_id, Action.HEARTBEAT, by=by, timeout_seconds=timeout_s)


@app.command("show")
def show(context: typer.Context, callback_id: CallbackId) -> None:
    """Show a callback and the state of its job."""
    check_callback_id(callback_id, field="ID")

    async def work(session: Session) -> None:
        session.out.record(await session.call(service.get, callback_id))

    run(context, work, holder=holder_of(lambda conn: service.get(conn, callback_id)))


def _payload(text: str | None) -> Any:
    return None if text is None else json_value(text, "--payload")


def _respond(context: typer.Context, callback_id: str, action: Action, **respond: Any) -> None:
    check_callback_id(callback_id, field="ID")

    async def work(session: Session) -> None:
        response = await session.call(service.respond, callback_id, action, **respond)
        session.out.result(response, _result_text(response))

    run(context, work, holder=holder_of(lambda conn: service.get(conn, callback_id)))


def _result_text(response: service.CallbackResult) -> str:
    match response["outcome"]:
        case "extended":
            return (
                f"Job {response['job_id']} continues to wait until "
                f"{with_zone(response['expires_at'])}."
            )
        case "recorded" if response["state"] == "cancelled":
            return (
                f"Job {response['job_id']} is cancelled. It will receive the response if the "
                "cancellation is undone."
            )
        case "recorded":
            return (
                f"The attempt of job {response['job_id']} is still running. It will receive the "
                "response when it waits for the callback."
            )
        case _:
            return f"Job {response['job_id']} is now {response['state']}."
