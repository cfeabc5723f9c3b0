"""The `awa` program and its commands, in the order of --help."""

import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from importlib.metadata import version
from typing import Annotated

import typer

from awa.apps.commands import bench, demo, maintenance, schema, serve, worker
from awa.batch.cli import operations
from awa.callbacks import cli as callbacks
from awa.cron import cli as cron
from awa.dead_letters import cli as dead_letters
from awa.jobs.cli import enqueue, jobs
from awa.monitoring import cli as monitoring
from awa.monitoring.status_cli import status as show_status
from awa.queues import cli as queues
from awa.rules import cli as rules
from awa.toolkit.cli import errors
from awa.toolkit.cli.errors import report_error
from awa.toolkit.cli.options import check_options, take_options

GLOBAL_OPTIONS_HELP = (
    "The database options and --json can be given anywhere in the command: `awa job list --json "
    "--embedded`. The URL also comes from AWA_DATABASE_URL, DATABASE_URL "
    'or a context file (.awa/context.toml: database_url = "…").'
)

app = typer.Typer(
    name="awa",
    help="A PostgreSQL-native job queue: run jobs, monitor them, and change large backlogs safely.",
    epilog=GLOBAL_OPTIONS_HELP,
    no_args_is_help=True,
    add_completion=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command line, and return its exit code."""
    options, rest = take_options(sys.argv[1:] if arguments is None else arguments)
    try:
        check_options(options)
        given = replace(options, arguments=tuple(rest))
        status = _command()(args=rest, prog_name="awa", standalone_mode=False, obj=given)
    except BrokenPipeError:
        return _closed_pipe()
    except (Exception, KeyboardInterrupt) as error:
        return report_error(error, as_json=options.as_json, debug=options.debug)
    return status if isinstance(status, int) else errors.DONE


def _show_version(wanted: bool) -> None:
    if wanted:
        typer.echo(f"awa {version('awa-jobs')}")
        raise typer.Exit(errors.DONE)


@app.callback()
def _awa(
    *,
    database_url: Annotated[
        str | None, typer.Option("--database-url", metavar="URL", help="postgresql://…")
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
    debug: Annotated[bool, typer.Option("--debug", help="Show tracebacks (AWA_DEBUG).")] = False,
    show_version: Annotated[
        bool,
        typer.Option("--version", callback=_show_version, is_eager=True, help="Show the version."),
    ] = False,
) -> None:
    # main() has already removed the global options. They are listed here for --help.
    del database_url, database, embedded, as_json, debug, show_version


@cache
def _command() -> Callable[..., object]:
    return typer.main.get_command(app)


def _closed_pipe() -> int:
    """End quietly if the reader has closed the pipe, as in `awa job list | head -1`."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return errors.BROKEN_PIPE


_START = "Get started"
_RUN = "Run"
_OPERATE = "Operate"

app.command("demo", rich_help_panel=_START)(demo.demo)
app.command("dev", rich_help_panel=_START)(demo.dev)
app.command("migrate", rich_help_panel=_START)(schema.migrate)
app.command("doctor", rich_help_panel=_START)(monitoring.doctor)
app.add_typer(schema.app, name="storage", rich_help_panel=_START)
app.add_typer(worker.app, name="worker", rich_help_panel=_RUN)
app.add_typer(maintenance.app, name="maintenance", rich_help_panel=_RUN)
app.command("serve", rich_help_panel=_RUN)(serve.serve)
app.command("bench", rich_help_panel=_RUN)(bench.bench)
app.command("status", rich_help_panel=_OPERATE)(show_status)
app.command("enqueue", rich_help_panel=_OPERATE)(enqueue.enqueue)
app.add_typer(jobs.app, name="job", rich_help_panel=_OPERATE)
app.add_typer(queues.app, name="queue", rich_help_panel=_OPERATE)
app.add_typer(dead_letters.app, name="dlq", rich_help_panel=_OPERATE)
app.add_typer(cron.app, name="cron", rich_help_panel=_OPERATE)
app.add_typer(callbacks.app, name="callback", rich_help_panel=_OPERATE)
app.add_typer(operations.app, name="batch-ops", rich_help_panel=_OPERATE)
app.add_typer(rules.app, name="rule", rich_help_panel=_OPERATE)
