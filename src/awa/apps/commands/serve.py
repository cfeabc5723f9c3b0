"""`awa serve`: the console and the HTTP API."""

from __future__ import annotations

import asyncio
import gc
import importlib
import sys
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import typer

from awa.core.callback import Signer
from awa.core.db.migrate import wait_for_migration
from awa.core.errors import invalid_field, nearest
from awa.core.settings import Settings
from awa.core.support.annotations import signature_of
from awa.toolkit.cli.errors import Interrupted
from awa.toolkit.cli.logs import LogFormatOption, configure_logging
from awa.toolkit.cli.options import options_of, warn_if_password_is_exposed
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.session import Session, run, whole_fleet
from awa.toolkit.cli.signals import until_stopped
from awa.toolkit.cli.values import wrong
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.toolkit.http.access import Authenticate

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
    authenticate: Annotated[
        str | None,
        typer.Option(
            metavar="MODULE:FUNCTION",
            help="For single sign-on: a function that receives each request, and returns the "
            "user's name and role, or nothing for an unknown user.",
        ),
    ] = None,
    log_format: LogFormatOption = None,
) -> None:
    """Serve the console and the HTTP API until Ctrl-C. API tokens come from AWA_API_TOKENS or
    AWA_API_TOKENS_FILE. Without them or --authenticate, the server creates one and prints a login
    link.
    """
    # An empty value, as from an unset variable, must not turn the login link back on.
    hook = None if authenticate is None else _load_hook(authenticate)
    configure_logging(log_format, debug=options_of(context).debug)
    warn_if_password_is_exposed(options_of(context))
    chosen = _Options(host, port, read_only, callbacks_only, root_path, hook)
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
    authenticate: Authenticate | None


def _load_hook(spec: str) -> Authenticate:
    """Return the function of MODULE:FUNCTION. Raises ValidationError or ImportFailed."""
    from awa.apps.commands.importing import load_module
    from awa.apps.server.startup_check import run_startup_check

    option = "--authenticate"
    example = "write it like myapp.login:authenticate"
    module_name, _, name = spec.partition(":")
    if not (module_name and name):
        raise wrong(option, f"{spec!r} doesn't name a module and its function", example)
    module = load_module(module_name, option, example)
    if not hasattr(module, name):
        close = nearest(name, dir(module))
        hint = f"Did you mean {module_name}:{close}?" if close else example
        raise wrong(option, f"the module {module_name} has no {name!r}", hint)
    hook: Authenticate = getattr(module, name)
    try:
        signature_of(hook, follow_wrapped=False).bind("request")
    except TypeError, ValueError:
        message = f"{spec} isn't a function of one argument"
        raise wrong(option, message, f"define it as: def {name}(request)") from None
    run_startup_check(hook)  # before the command connects to the database
    if "django.db" in sys.modules:  # no request of Django's replaces a lost connection here
        importlib.import_module("awa.contrib.connection_users").track_connection_users()
    return hook


async def _serve(out: Output, chosen: _Options, source: ClientBase | dict[str, str]) -> None:
    from awa.apps.server.app import create_app
    from awa.apps.server.serve import serve_until
    from awa.toolkit.http.tokens import temporary_token, tokens_from_environment

    tokens = tokens_from_environment()
    has_login = bool(tokens) or chosen.authenticate is not None
    secret = None
    if chosen.callbacks_only:
        _refuse_useless(read_only=chosen.read_only, has_login=has_login)
    elif not has_login:
        secret, tokens = temporary_token()
    app = create_app(
        source if isinstance(source, dict) else source.pool,
        tokens=tokens,
        authenticate=chosen.authenticate,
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


def _refuse_useless(*, read_only: bool, has_login: bool) -> None:
    """Raise an error if the server would reject every callback."""
    if read_only:
        raise invalid_field("--read-only", "can't be combined with --callbacks-only")
    if not has_login and Signer.of(Settings.from_env().callback_secret) is None:
        raise invalid_field(
            "--callbacks-only",
            "callbacks can't be authenticated, because neither AWA_CALLBACK_SECRET nor "
            "AWA_API_TOKENS is set",
        )
