"""The options that select jobs by a list in a file."""

from typing import Annotated, Final

import orjson
import typer

from awa.core.files import File
from awa.core.list_files import encoding_remark, read_ids, read_values
from awa.core.query.filter import JobFilter
from awa.toolkit.cli.options import refuse_repeated
from awa.toolkit.cli.values import wrong

LIST_OPTIONS: Final = ("ids_from", "values_from", "arg", "column")

IdsFrom = Annotated[
    str | None,
    typer.Option(
        "--ids-from",
        metavar="FILE",
        help="Only jobs whose id is in this file: CSV, one per line, psql output or a report.",
    ),
]
ValuesFrom = Annotated[
    str | None,
    typer.Option(
        "--values-from", metavar="FILE", help="Only jobs whose argument --arg is in this file."
    ),
]
Arg = Annotated[
    str | None,
    typer.Option(
        "--arg", metavar="PATH", help="The argument for --values-from: order_id or customer.id."
    ),
]
ListColumn = Annotated[
    str | None,
    typer.Option("--column", metavar="NAME", help="The column of the file, by name or number."),
]
UnmatchedFile = Annotated[
    str | None,
    typer.Option(
        "--unmatched", metavar="FILE", help="Write the values that match nothing to this CSV file."
    ),
]


def filter_words(context: typer.Context, given: JobFilter) -> list[str]:
    """Return the options that select the same jobs again. A list stays in its file."""
    fields, words = given.to_json(), []
    for name in LIST_OPTIONS:
        if (value := context.params.get(name)) is not None:
            words += [f"--{name.replace('_', '-')}", value]
            fields.pop({"ids_from": "ids", "values_from": "args_in"}.get(name, ""), None)
    text = context.params.get("filter_", "")
    return ["--filter", text if text.startswith("@") else orjson.dumps(fields).decode(), *words]


def with_list(
    context: typer.Context,
    given: JobFilter,
    *,
    ids_from: str | None,
    values_from: str | None,
    arg: str | None,
    column: str | None,
) -> JobFilter:
    """Return the filter, narrowed to the list that the options name. Raises ValidationError."""
    refuse_repeated(context, "--ids-from", "--values-from", "--arg", "--column")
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
