"""The options that select jobs by a list in a file."""

from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final, Literal

import typer

from awa.core.formats.files import File
from awa.core.lists.cells import TOO_LARGE_HINT
from awa.core.lists.list_files import ListReader
from awa.core.query.filter import JobFilter
from awa.toolkit.cli.options import options_of, refuse_repeated
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.values import wrong

_option: Final = partial(typer.Option, rich_help_panel="A list in a file")
_READ: Final = "list_read"

UnmatchedFile = Annotated[
    str | None,
    _option(
        "--unmatched", metavar="FILE", help="Write the values that match nothing to this CSV file."
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class ListFlags:
    """The options that name a list."""

    ids_from: Annotated[
        str | None,
        _option(
            metavar="FILE",
            help="Only jobs whose id is in this file: CSV, .xlsx, one per line, or a report.",
        ),
    ] = None
    values_from: Annotated[
        str | None,
        _option(metavar="FILE", help="Only jobs whose argument --arg is in this file."),
    ] = None
    arg: Annotated[
        str | None,
        _option(metavar="PATH", help="The argument for --values-from: order_id or customer.id."),
    ] = None
    column: Annotated[
        str | None,
        _option(
            metavar="NAME",
            help="The column of the file: its name or number, all for every cell, or line for "
            "whole lines.",
        ),
    ] = None
    sheet: Annotated[str | None, _option(metavar="NAME", help="The sheet of an .xlsx file.")] = None
    totals: Annotated[
        Literal["skip", "keep"] | None,
        _option(help="What to do with rows of the file that look like totals."),
    ] = None
    accept_near: Annotated[
        bool | None,
        _option(
            "--accept-near/--ignore-near",
            help="Select or leave out near matches: jobs whose value differs only in case or "
            "punctuation from a listed value that matches no job.",
        ),
    ] = None


def selection_again(
    context: typer.Context, job_filter: JobFilter
) -> tuple[dict[str, Any] | str, list[str]]:
    """Return the filter (or `@file`) and the options that select the same jobs again.

    A list stays in its file.
    """
    fields = job_filter.to_json()
    words = []
    for name in ListFlags.__slots__:
        if isinstance(value := context.params.get(name), bool):
            words.append("--accept-near" if value else "--ignore-near")
            fields.pop("near_matches", None)
        elif value is not None:
            words += [f"--{name.replace('_', '-')}", value]
            fields.pop({"ids_from": "ids", "values_from": "args_in"}.get(name, ""), None)
    text = context.params.get("filter_") or ""
    return text if text.startswith("@") else fields, words


def with_list(
    context: typer.Context, job_filter: JobFilter, flags: ListFlags, *, is_preview: bool = True
) -> JobFilter:
    """Return the filter, narrowed to the list that the options name. Raises ValidationError.

    Says what was read: on standard error if the output is data rather than a preview.
    """
    refuse_repeated(context, *(f"--{name.replace('_', '-')}" for name in ListFlags.__slots__))
    if flags.accept_near is not None:
        if job_filter.near_matches is not None:
            raise wrong("--accept-near", "near matches are in the search and in an option")
        near = "accept" if flags.accept_near else "ignore"
        job_filter = job_filter.model_copy(update={"near_matches": near})
    if (source := _source(job_filter, flags)) is None:
        return job_filter
    file, path = source
    choices = (flags.column, flags.sheet, flags.totals, job_filter.near_matches)
    listed = ListReader(file, path, *choices).read()
    context.meta[_READ] = listed.sentence
    if is_preview:
        Output(as_json=options_of(context).as_json).say(listed.sentence)
    elif not options_of(context).as_json:
        typer.echo(listed.sentence, err=True)
    return JobFilter.parse(job_filter.given() | listed.filter(path))


def list_read(context: typer.Context) -> dict[str, str]:
    """Return the field of a JSON result that says what was read from a list, if there is one."""
    return {_READ: context.meta[_READ]} if _READ in context.meta else {}


class _ListFile(File):
    size_hint = TOO_LARGE_HINT


def _source(job_filter: JobFilter, flags: ListFlags) -> tuple[File, str | None] | None:
    """Return the file of the list, and the path of its argument unless it has ids."""
    if flags.ids_from is not None and flags.values_from is not None:
        raise wrong("--ids-from", "--ids-from can't be combined with --values-from")
    if (flags.values_from is None) is not (flags.arg is None):
        hint = "for example: --values-from orders.csv --arg order_id"
        raise wrong("--arg", "--values-from and --arg must be given together", hint)
    if flags.ids_from is not None:
        if job_filter.ids is not None or job_filter.ids_in is not None:
            raise wrong("--ids-from", "--ids-from can't be combined with other ids")
        return _ListFile(flags.ids_from, "ids_from"), None
    if flags.values_from is not None:
        if job_filter.args_in is not None:
            raise wrong("--values-from", "--values-from can't be combined with another list")
        empty = JobFilter.parse({"args_in": {"path": flags.arg, "values": []}})
        return _ListFile(flags.values_from, "values_from"), empty.args_in["path"]
    for name in "column", "sheet", "totals":
        if getattr(flags, name) is not None:
            raise wrong(f"--{name}", f"--{name} needs --ids-from or --values-from")
    return None
