"""`awa bulk unmatched`, and the option `--unmatched` of previews and submissions."""

import sys
from typing import Annotated

import typer

from awa.batch import service
from awa.batch.preview.counting import list_reports
from awa.batch.rows import Preview
from awa.core.formats.files import written
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.raw_output import safe_to_print
from awa.toolkit.cli.session import Session, in_session
from awa.toolkit.cli.values import wrong


@in_session
async def unmatched(
    session: Session,
    operation_id: Annotated[str, typer.Argument(metavar="ID", help="The operation's id.")],
) -> None:
    """Print the values or ids of an operation's list that matched nothing, as CSV."""
    report = await session.call(service.unmatched, operation_id)
    if session.out.as_json:
        session.out.json(report)
    else:
        sys.stdout.buffer.write(safe_to_print(list_reports.as_csv(report)))
        sys.stdout.buffer.flush()
        for warning in report.get("warnings", ()):
            typer.echo(warning, err=True)


def save_unmatched(context: typer.Context, out: Output, preview: Preview) -> None:
    """Write the unmatched values of a preview to the file of `--unmatched`, if it is given."""
    path = context.params.get("unmatched")
    report = preview.get("unmatched")
    if path is None:
        return
    if report is None:
        raise wrong("--unmatched", "--unmatched needs a list", "add --values-from or --ids-from")
    with written(path, "unmatched") as file:
        file.write(list_reports.as_csv(report))
    unmatched = sum(len(report[reason]) for reason in list_reports.REASONS)
    out.say(f"Unmatched values: {unmatched:,}, in {path}.")
