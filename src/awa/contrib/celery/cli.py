"""`awa celery check`: list what will differ for an application, before it is changed."""

from typing import Annotated

import typer

from awa.core.errors import AwaError, install_hint
from awa.core.units.formatting import quantity
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output

app = typer.Typer(help="Check a Celery application before it moves to Awa.", no_args_is_help=True)


@app.callback()
def _group() -> None:
    """Keep `check` a subcommand."""


@app.command()
def check(
    context: typer.Context,
    application: Annotated[
        str, typer.Argument(metavar="APP", help="The application that you pass to `celery -A`.")
    ],
) -> None:
    """List what will differ for a Celery application on Awa. Exits with 1 if a part would fail.

    It imports the application and its tasks with their current settings. It connects to no broker,
    backend or database, and changes nothing.
    """
    try:
        from awa.contrib.celery.internals.check import examine
    except ModuleNotFoundError as missing:
        hint = f"in the application's environment, {install_hint('celery')}"
        raise AwaError(f"the package {missing.name} is missing", hint=hint) from missing
    report = examine(application)
    out = Output(as_json=options_of(context).as_json)
    tasks = quantity(report["tasks"], "task")
    out.result(report, f"{report['app']}: Celery {report['celery']}, {tasks}.")
    for sentences, title, style in (
        (report["obstacles"], "Would fail", "bold red"),
        (report["differences"], "Would differ for this application", "yellow"),
        (report["general"], "Differs for every application", None),
    ):
        if sentences:
            out.say(f"\n{title}:", style=style)
            for sentence in sentences:
                out.say(f"- {sentence}")
    if report["obstacles"]:
        raise AwaError("parts of the application would fail on Awa", hint="change them first")
