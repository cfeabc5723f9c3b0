"""The `awa` program and its global options."""

import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import Annotated

import typer

from awa.apps.commands.table import Commands
from awa.toolkit.cli import errors
from awa.toolkit.cli.errors import report_error
from awa.toolkit.cli.options import check_options, take_options
from awa.toolkit.cli.suggestions import as_started, suggesting

EPILOG = (
    "$ awa bulk move 'kind:send_newsletter' --to slow --preview\n"
    "$ awa bulk retry 'queue:email state:failed age:<1h'\n"
    "$ awa bulk undo OPERATION_ID\n"
    "To see the options of a command, run: awa help COMMAND\n"
    "The database options, --json and --reveal can be anywhere in the command. The URL also comes "
    'from AWA_DATABASE_URL, DATABASE_URL or a context file (.awa/context.toml: database_url = "…").'
)

app = typer.Typer(
    name="awa",
    cls=Commands,
    help="A PostgreSQL-native job queue: run jobs, monitor them, and change large backlogs safely.",
    epilog=EPILOG,
    no_args_is_help=True,
    add_completion=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command line, and return its exit code."""
    options, rest = take_options(sys.argv[1:] if arguments is None else arguments)
    if rest[:1] == ["help"]:
        rest = [*(word for word in rest if word != "help"), "--help"]
    with suggesting(options), as_started(options):
        try:
            check_options(options)
            run_options = replace(options, arguments=tuple(rest))
            status = _command()(args=rest, prog_name="awa", standalone_mode=False, obj=run_options)
        except BrokenPipeError:
            return _closed_pipe()
        except (Exception, KeyboardInterrupt) as error:
            return report_error(error, as_json=options.as_json, debug=options.debug)
    return status if isinstance(status, int) else errors.DONE


def _show_version(is_requested: bool) -> None:
    if is_requested:
        from importlib.metadata import version

        typer.echo(f"awa {version('awa-jobs')}")
        raise typer.Exit(errors.DONE)


@app.callback()
def _awa(
    *,
    database_url: Annotated[
        str | None, typer.Option(metavar="URL", help="The database, as postgresql://…")
    ] = None,
    database: Annotated[
        str | None,
        typer.Option(metavar="NAME|all", help="One database of the fleet (AWA_DATABASES), or all."),
    ] = None,
    embedded: Annotated[
        bool,
        typer.Option(
            "--embedded", help="Use an embedded PostgreSQL server (data in AWA_DATA_DIR)."
        ),
    ] = False,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print JSON lines instead of tables.")
    ] = False,
    reveal: Annotated[
        bool,
        typer.Option("--reveal", help="Also print or export hidden values, such as passwords."),
    ] = False,
    debug: Annotated[bool, typer.Option("--debug", help="Show tracebacks (AWA_DEBUG).")] = False,
    show_version: Annotated[
        bool,
        typer.Option("--version", callback=_show_version, is_eager=True, help="Show the version."),
    ] = False,
) -> None:
    # main() has already removed the global options. They are listed here for --help.
    del database_url, database, embedded, as_json, reveal, debug, show_version


@cache
def _command() -> Callable[..., object]:
    return typer.main.get_command(app)


def _closed_pipe() -> int:
    """End quietly if the reader has closed the pipe, as in `awa job list | head -1`."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return errors.BROKEN_PIPE
