"""`awa serve`: the console and the HTTP API."""

import asyncio
import gc
from typing import Annotated, Final, NamedTuple

import typer

from awa.core.callback import Signer
from awa.core.db.migrate import wait_for_migration
from awa.core.deprecated import warn_of_server_variables
from awa.core.errors import invalid_field
from awa.core.settings import Settings
from awa.toolkit.cli.errors import Interrupted
from awa.toolkit.cli.logs import LogFormatOption, configure_logging
from awa.toolkit.cli.options import options_of, warn_if_password_is_exposed
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.session import Session, run, whole_fleet
from awa.toolkit.cli.signals import until_stopped
from awa.toolkit.client import ClientBase

_STOPPED: Final = "Stopped. Active requests were completed."


def serve(
    context: typer.Context,
    *,
    host: Annotated[str, typer.Option(help="The address to listen on.")] = "127.0.0.1",
    port: Annotated[
        int, typer.Option(help="The port to listen on; 0 selects a free port.", min=0, max=65535)
    ] = 8080,
    read_only: Annotated[bool, typer.Option("--read-only", help="Reject all changes.")] = False,
    callbacks_only: Annotated[
        bool,
        typer.Option(
            "--callbacks-only",
            help="Serve only callbacks and /healthz, for a public port.",
        ),
    ] = False,
    root_path: Annotated[
        str, typer.Option(help="The path prefix behind a reverse proxy, such as /ops/awa.")
    ] = "",
    log_format: LogFormatOption = None,
) -> None:
    """Serve the console and the HTTP API until Ctrl-C. API tokens come from AWA_API_TOKENS or
    AWA_API_TOKENS_FILE. Without them, the server creates one and prints a login link.
    """
    configure_logging(log_format, debug=options_of(context).debug)
    warn_if_password_is_exposed(options_of(context))
    chosen = _Options(host, port, read_only, callbacks_only, root_path)
    if urls := whole_fleet(options_of(context), quiet=True):
        try:
            asyncio.run(_serve(Output(as_json=options_of(context).as_json), chosen, urls))
        except KeyboardInterrupt:
            raise Interrupted(_STOPPED) from None
        return

    async def work(session: Session) -> None:
        session.if_interrupted = _STOPPED
        await _serve(session.out, chosen, session.client)

    run(context, work, must_fit=False)


class _Options(NamedTuple):
    """The options of the command."""

    host: str
    port: int
    read_only: bool
    callbacks_only: bool
    root_path: str


async def _serve(out: Output, chosen: _Options, source: ClientBase | dict[str, str]) -> None:
    from awa.apps.server.app import create_app
    from awa.apps.server.serve import serve_until
    from awa.toolkit.http.tokens import temporary_token, tokens_from_environment

    warn_of_server_variables()
    tokens = tokens_from_environment()
    secret = None
    if chosen.callbacks_only:
        _refuse_useless(read_only=chosen.read_only, tokens=bool(tokens))
    elif not tokens:
        secret, tokens = temporary_token()
    app = create_app(
        source if isinstance(source, dict) else source.pool,
        tokens=tokens,
        read_only=chosen.read_only,
        allowed_hosts=[chosen.host],
        callbacks_only=chosen.callbacks_only,
    )
    gc.freeze()  # otherwise, each full collection stops all requests to examine the modules

    def announce(address: str) -> None:
        mode = "read-only" if chosen.read_only else "reads and writes"
        words = (
            f"Serving the console at {address} ({mode}) and the API reference at "
            f"{address}/api/docs."
        )
        if chosen.callbacks_only:
            words = f"Serving only callbacks at {address}."
        facts = {"url": address, "read_only": chosen.read_only}
        link = secret and f"{address}/login?token={secret}"
        out.event({**facts, "token": secret, "login_url": link}, words)
        if link:
            out.say("AWA_API_TOKENS is not set. Until the server stops, log in with:")
            out.literally(f"  {link}", style="bold")

    with until_stopped(out, "Stopping.") as stop:
        # The server of a fleet leaves out a database until it is migrated.
        if isinstance(source, dict) or await stop.begun(wait_for_migration(source.connection)):
            await serve_until(
                app,
                stop.requested,
                host=chosen.host,
                port=chosen.port,
                root_path=chosen.root_path,
                announce=announce,
            )
        stop.leave()


def _refuse_useless(*, read_only: bool, tokens: bool) -> None:
    """Raise an error if the server would reject every callback."""
    if read_only:
        raise invalid_field("--read-only", "can't be combined with --callbacks-only")
    if not tokens and Signer.of(Settings.from_env().callback_secret) is None:
        raise invalid_field(
            "--callbacks-only",
            "callbacks can't be authenticated, because neither AWA_CALLBACK_SECRET nor "
            "AWA_API_TOKENS is set",
        )
