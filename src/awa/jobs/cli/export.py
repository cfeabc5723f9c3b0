"""`awa job export`: write the jobs of a search to a file or a pipe."""

import sys
from typing import Annotated

import typer

from awa.core.formats.files import STDIN, written
from awa.core.formats.tables import CSV, NDJSON
from awa.core.query.advising import listed_jobs, remarks
from awa.core.query.redaction.masking import NO_MASK, may_search_anywhere
from awa.core.units.formatting import quantity
from awa.jobs.export import Export, about_export, format_named
from awa.toolkit.cli.activity import activity
from awa.toolkit.cli.flags import with_flags
from awa.toolkit.cli.lists import ListFlags, UnmatchedFile, list_read, with_list
from awa.toolkit.cli.progress import progress
from awa.toolkit.cli.raw_output import safe_to_print
from awa.toolkit.cli.search import SearchWords, read_search
from awa.toolkit.cli.session import Session, run
from awa.toolkit.cli.values import wrong


@with_flags
def export(
    context: typer.Context,
    search: SearchWords = None,
    *,
    output: Annotated[
        str,
        typer.Option(
            "--output", "-o", metavar="FILE", help="The file to write; - is standard output."
        ),
    ] = STDIN,
    format_: Annotated[
        str | None,
        typer.Option(
            "--format",
            metavar="FORMAT",
            help="ndjson, which awa enqueue --file loads, or csv. The default is csv for FILE.csv.",
        ),
    ] = None,
    listed: ListFlags,
    unmatched: UnmatchedFile = None,
) -> None:
    """Write the matching jobs, oldest first, with their arguments, options and keys.

    JSON lines are whole, unless the database role is a viewer. CSV hides secrets without --reveal.
    """
    if output.lower().endswith((".gz", ".xlsx", ".zip")):
        raise wrong("--output", f"{output} would be plain text", "use .ndjson or .csv, or a pipe")
    form = format_named(format_ or ("csv" if output.lower().endswith(".csv") else "ndjson"))
    job_filter = with_list(context, read_search(context, search), listed, is_preview=False)
    if unmatched is not None and not job_filter.has_list:
        raise wrong("--unmatched", "--unmatched needs a list", "add --values-from or --ids-from")

    async def work(session: Session) -> None:
        databases = session.databases
        # JSON lines are the copy that gets imported.
        mask = NO_MASK if form is NDJSON and may_search_anywhere.get() else None
        async with activity(session.out, "Searching jobs"):
            jobs = await Export.begin(databases, job_filter, form, mask)
        if unmatched is not None:
            main = listed_jobs.main_list(job_filter)
            name = main.args_in["path"] if main.args_in else "job_id"
            with written(unmatched, "unmatched") as file:
                file.write(CSV.head([name]) + CSV.rows([{name: v} for v in jobs.missing], [name]))
        if output == STDIN:
            session.if_interrupted = "Interrupted. The export is incomplete."
            async for block in jobs.blocks():
                sys.stdout.buffer.write(safe_to_print(block))
            sys.stdout.buffer.flush()
        else:
            session.if_interrupted = f"Interrupted. {output} was not written."
            with (
                written(output, "output") as file,
                progress(session.out, "Exporting", None, "jobs") as bar,
            ):
                async for block in jobs.blocks():
                    file.write(block)
                    bar.at(jobs.jobs)
        warnings = jobs.warnings + await about_export(jobs, job_filter)
        words = f"Exported {quantity(jobs.jobs, 'job')}"
        if output != STDIN:
            result = remarks.added({"exported": jobs.jobs, "file": output}, warnings)
            session.out.result(result | list_read(context), f"{words} to {output}.")
        elif warnings or not jobs.jobs:
            typer.echo("\n".join([f"{words}.", *warnings]), err=True)

    run(context, work)
