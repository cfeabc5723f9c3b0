"""`awa demo` and `awa dev`."""

import asyncio
import shlex
from dataclasses import asdict
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, Final

import typer
from rich.padding import Padding
from rich.text import Text

from awa.apps.demo.demo import Demo
from awa.apps.demo.demo_output import DemoOutput
from awa.apps.demo.dev import MAIL_QUEUE, MISSPELLED_QUEUE, Running, run_dev, run_night
from awa.apps.demo.load import Plan
from awa.core.command import Command
from awa.core.db.run import Row
from awa.core.errors import AwaError, install_hint
from awa.core.units.formatting import quantity
from awa.toolkit.cli.errors import Interrupted
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.session import embedded_data_dir
from awa.toolkit.cli.signals import take_hangup_for_ctrl_c, take_sigterm_for_ctrl_c
from awa.toolkit.cli.values import wrong
from awa.toolkit.hints import PLAIN, Spelling, program_prefix, respelling
from awa.toolkit.sockets import listen


class AccountingMismatch(AwaError):
    """The final check of the demo failed."""

    code = "sums"


def demo(
    context: typer.Context,
    rounds: Annotated[
        int,
        typer.Option(metavar="N", help="How often to enqueue the 255 webhooks.", min=1, max=4000),
    ] = 12,
) -> None:
    """Run a demo: move a flood of jobs while a worker runs, kill the worker, undo the move, and
    check that no job is lost.
    """
    stage = DemoOutput(_begin(context, "the demo"))
    try:
        # These commands are for reading, as their database is temporary.
        with respelling(PLAIN.apply):
            has_passed = _play(stage, rounds)
    except KeyboardInterrupt:
        raise Interrupted(
            "Interrupted. The demo has stopped its processes and deleted its data."
        ) from None
    if not has_passed:
        raise AccountingMismatch("some totals don't match; see the lines marked FAIL")
    stage.out.say("\nTo solve an incident yourself in the web console, run: awa dev", style="bold")


def _play(stage: DemoOutput, rounds: int) -> bool:
    from awa.embedded.temporary import temporary_server

    with temporary_server() as server, TemporaryDirectory(prefix="awa-demo-") as folder:
        stage.say(f"A temporary PostgreSQL {server.binaries.version} runs as process {server.pid}.")
        return asyncio.run(Demo(server.url(), Path(folder), stage, Plan(rounds=rounds)).play())


NOTICE_STYLES: Final = {"note": "blue", "warning": "yellow", "problem": "red", "ended": "green"}


def dev(
    context: typer.Context,
    port: Annotated[
        int,
        typer.Option(
            help="The port of the console and the HTTP API. If the default is taken, "
            "a free port is used.",
            min=1,
            max=65535,
        ),
    ] = 8080,
    *,
    api: Annotated[
        bool, typer.Option("--api/--no-api", help="Also serve the console and the HTTP API.")
    ] = True,
    night: Annotated[
        bool,
        typer.Option(
            "--night",
            help="Stage a crash, an outage and two floods in a temporary database, and show how "
            "Awa contains them.",
        ),
    ] = False,
) -> None:
    """Run an embedded server, a worker, maintenance and the console with constantly new example
    jobs, until Ctrl-C.
    """
    from awa.embedded.postgres import start_server

    out = _begin(context, "awa dev")
    served_port = None
    if api and find_spec("uvicorn") is None:
        out.say(f"The console isn't installed; {install_hint('server')}", style="yellow")
    elif api:
        source = context.get_parameter_source("port")
        served_port = _usable_port(port, is_default=source is not None and source.name == "DEFAULT")
    if night:
        _night(out, served_port)
    try:
        with (
            start_server(embedded_data_dir()) as server,
            TemporaryDirectory(prefix="awa-dev-") as folder,
        ):
            out.say(f"PostgreSQL {server.binaries.version} runs in {server.data_dir}.")
            spelling = Spelling(program_prefix(embedded=True), "--embedded")
            spelling.pass_on()
            announce = partial(_announce, out, spelling)
            asyncio.run(run_dev(server.url(), Path(folder), port=served_port, announce=announce))
    except KeyboardInterrupt:
        raise Interrupted("Stopped. The data is kept for the next start.") from None


def _usable_port(port: int, *, is_default: bool) -> int:
    """Return the port if it is free. A default that is taken becomes 0, which is any free port."""
    try:
        listen("127.0.0.1", port).close()
    except AwaError as problem:
        if is_default:
            return 0
        hint = "choose another --port, or leave the option out to use a free port"
        raise AwaError(problem.message, hint=hint) from None
    return port


def _night(out: Output, port: int | None) -> None:
    """Run the night until Ctrl-C, which raises Interrupted."""
    from awa.embedded.temporary import temporary_server

    try:
        with temporary_server() as server, TemporaryDirectory(prefix="awa-night-") as folder:
            spelling = Spelling(program_prefix(), shlex.join(["--database-url", server.url()]))
            spelling.pass_on()
            report = partial(_print_event, out)
            with respelling(spelling.apply):
                asyncio.run(run_night(server.url(), Path(folder), port=port, report=report))
    except KeyboardInterrupt:
        raise Interrupted("Stopped. The night's data is deleted.") from None


def _print_event(out: Output, event: Row) -> None:
    if out.as_json:
        out.json(event)
        return
    match event["event"]:
        case "started":
            if event["login_url"]:
                out.literally(f"Console   {event['login_url']}", style="bold")
            out.literally(f"Database  {event['url']}")
            out.say("\nThe night takes about two minutes. Indented lines are Awa's notices.")
        case "scene":
            out.say(f"\n{event['text']}", style="bold")
        case "morning":
            counts = f"{quantity(event['completed'])} completed, and {event['failed']:,} failed"
            out.say(f"\nMorning. {counts}. The timeline has:", style="bold")
            for row in event["timeline"]:
                _indented(out, f"{row['at'].astimezone():%H:%M:%S}  {row['description']}", 2)
            out.say("\nThe console keeps running. Ctrl-C stops everything and deletes the data.")
        case name:
            title, *lines = event["text"].splitlines()
            rank = "ended" if name == "finding.ended" else event["finding"]["severity"]
            _indented(out, title, 2, NOTICE_STYLES[rank])
            _indented(out, lines[0], 4, "dim")


def _indented(out: Output, text: str, columns: int, style: str = "") -> None:
    out.show(Padding(Text(text, style), (0, 0, 0, columns), expand=False))


def _announce(out: Output, spelling: Spelling, running: Running) -> None:
    if out.as_json:
        out.json(asdict(running))
        return
    if running.console:
        out.literally(f"Console   {running.login_url or running.console}", style="bold")
    out.literally(f"Database  {running.url}")
    if running.stuck:
        out.say(
            f"\nThe misspelled queue {MISSPELLED_QUEUE} holds {quantity(running.stuck)}. "
            "Move them in the console, and then undo the move. Or use another terminal:"
        )
        move = Command.of("bulk", "move", f"queue:{MISSPELLED_QUEUE}", "--to", MAIL_QUEUE)
        out.literally(f"  {spelling.apply(move)}", style="cyan")
    out.say("\nA workflow prepares a release, and will ask for your approval:")
    out.literally(spelling.apply(f"  awa workflow show {running.workflow_id}"), style="cyan")
    out.say("\nTo see Awa contain a crash, an outage and two floods, run: awa dev --night")
    out.say("Ctrl-C stops everything and keeps the data.")


def _begin(context: typer.Context, command: str) -> Output:
    """Prepare a command that starts its own server."""
    options = options_of(context)
    if options.database_url or options.database:
        option = "--database-url" if options.database_url else "--database"
        raise wrong(option, f"{command} starts its own server", f"leave out {option}")
    take_sigterm_for_ctrl_c()
    take_hangup_for_ctrl_c()
    return Output(as_json=options.as_json)
