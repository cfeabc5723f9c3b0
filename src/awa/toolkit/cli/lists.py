"""The options that select jobs by a list in a file."""

from dataclasses import dataclass
from typing import Annotated

import orjson
import typer

from awa.core.files import File
from awa.core.list_files import encoding_remark, read_ids, read_values
from awa.core.query.filter import JobFilter
from awa.toolkit.cli.options import refuse_repeated
from awa.toolkit.cli.values import wrong

UnmatchedFile = Annotated[
    str | None,
    typer.Option(
        "--unmatched", metavar="FILE", help="Write the values that match nothing to this CSV file."
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class ListFlags:
    """The options that name a list."""

    ids_from: Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="Only jobs whose id is in this file: CSV, one per line, psql output or a report.",
        ),
    ] = None
    values_from: Annotated[
        str | None,
        typer.Option(metavar="FILE", help="Only jobs whose argument --arg is in this file."),
    ] = None
    arg: Annotated[
        str | None,
        typer.Option(
            metavar="PATH", help="The argument for --values-from: order_id or customer.id."
        ),
    ] = None
    column: Annotated[
        str | None, typer.Option(metavar="NAME", help="The column of the file, by name or number.")
    ] = None


def filter_words(context: typer.Context, given: JobFilter) -> list[str]:
    """Return the options that select the same jobs again. A list stays in its file."""
    fields, words = given.to_json(), []
    for name in ListFlags.__slots__:
        if (value := context.params.get(name)) is not None:
            words += [f"--{name.replace('_', '-')}", value]
            fields.pop({"ids_from": "ids", "values_from": "args_in"}.get(name, ""), None)
    text = context.params.get("filter_", "")
    return ["--filter", text if text.startswith("@") else orjson.dumps(fields).decode(), *words]


def with_list(context: typer.Context, given: JobFilter, flags: ListFlags) -> JobFilter:
    """Return the filter, narrowed to the list that the options name. Raises ValidationError."""
    refuse_repeated(context, "--ids-from", "--values-from", "--arg", "--column")
    ids_from, values_from, arg, column = flags.ids_from, flags.values_from, flags.arg, flags.column
    if ids_from is not None and values_from is not None:
        raise wrong("--ids-from", "--ids-from can't be combined with --values-from")
    if (values_from is None) is not (arg is None):
        hint = "for example: --values-from orders.csv --arg order_id"
        raise wrong("--arg", "--values-from and --arg must be given together", hint)
    if ids_from is not None:
        if given.ids is not None or given.ids_in is not None:
            raise wrong("--ids-from", "--ids-from can't be combined with other ids")
        return JobFilter.parse(
            given.given() | {"ids": read_ids(File(ids_from, "ids_from"), column)}
        )
    if values_from is not None and arg is not None:
        if given.args_in is not None:
            raise wrong("--values-from", "--values-from can't be combined with another list")
        path = JobFilter.parse({"args_in": {"path": arg, "values": []}}).given()["args_in"]["path"]
        file = File(values_from, "values_from")
        values = read_values(file, path, column)
        if remark := encoding_remark(file, values):
            typer.echo(remark, err=True)
        return JobFilter.parse(given.given() | {"args_in": {"path": path, "values": values}})
    if column is not None:
        raise wrong("--column", "--column needs --ids-from or --values-from")
    return given
