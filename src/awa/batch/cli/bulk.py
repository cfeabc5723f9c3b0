"""`awa bulk …`: a command for each operation kind, derived from the kind's class."""

import inspect
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Annotated, Any, Final

import typer

from awa.batch.cli.bulk_options import SpecOption, options_of_kind
from awa.batch.cli.flags import SubmitFlags
from awa.batch.cli.submit import preview_operation, submit_operation
from awa.batch.kinds import KINDS, Kind
from awa.batch.runner.chunk import ParsedOperation
from awa.core.query import search_text
from awa.toolkit.cli.lists import Arg, IdsFrom, ListColumn, UnmatchedFile, ValuesFrom, with_list
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.search import SearchWords, read_search

app = typer.Typer(
    help="Change all jobs of a search: awa bulk cancel 'kind:send_newsletter'.",
    no_args_is_help=True,
)

_SHORT_NAMES: Final = {"move_queue": "move"}
# `--priority` is that of the jobs here.
_Priority = Annotated[
    int,
    typer.Option(
        "--operation-priority", min=1, max=4, metavar="N", help="The operation's own priority."
    ),
]


def _change(
    context: typer.Context,
    words: SearchWords = None,
    *,
    ids_from: IdsFrom = None,
    values_from: ValuesFrom = None,
    arg: Arg = None,
    column: ListColumn = None,
    unmatched: UnmatchedFile = None,
    only_preview: Annotated[bool, typer.Option("--preview", help="Only show the preview.")] = False,
    kind: type[Kind],
    spec: dict[str, Any],
    flags: SubmitFlags,
) -> None:
    del unmatched  # the preview reads it from the context
    given = with_list(
        context,
        read_search(words),
        ids_from=ids_from,
        values_from=values_from,
        arg=arg,
        column=column,
    )
    operation = ParsedOperation.parse(kind.name, given, spec)
    out = Output(as_json=options_of(context).as_json)
    out.say(f"Selecting {search_text.sentence(given)}.", style="dim")
    if only_preview:
        preview_operation(context, operation)
    else:
        submit_operation(context, operation, flags, "--preview")


def _command(kind: type[Kind]) -> Callable[..., None]:
    """Return a function with the options of `_change`, of the kind's spec, and of submissions."""
    own = options_of_kind(kind)
    shared = dict(inspect.signature(SubmitFlags).parameters)
    shared["priority"] = shared["priority"].replace(annotation=_Priority)

    def command(context: typer.Context, **given: Any) -> None:
        flags = SubmitFlags(**{name: given.pop(name) for name in shared})
        spec = _spec(context, own, given)
        if flags.reason is not None and "reason" in kind.model_fields:
            spec["reason"] = flags.reason
        _change(context, **given, kind=kind, spec=spec, flags=flags)

    context, words, *selection, _, _, _ = inspect.signature(_change).parameters.values()
    parameters = [context, words, *(one.parameter() for one in own), *selection, *shared.values()]
    vars(command)["__signature__"] = inspect.Signature(parameters)
    command.__annotations__ = {one.name: one.annotation for one in parameters}
    return command


def _spec(context: typer.Context, own: list[SpecOption], given: dict[str, Any]) -> dict[str, Any]:
    """Take the values of the spec's options out of `given`, and echo times with their zone."""
    spec, now = {}, datetime.now(UTC)
    for option in own:
        if (value := given.pop(option.key)) is None or value is False:
            continue
        spec[option.field] = value = option.read(value, now)
        if isinstance(value, datetime):
            words = f"{option.names[0]} is {value:%a %Y-%m-%d %H:%M:%S %Z}."
            Output(as_json=options_of(context).as_json).say(words, style="dim")
            spec[option.field] = value.isoformat()
    if spec.keys() == {"spread_seconds"} and any(one.field == "shift_seconds" for one in own):
        spec["shift_seconds"] = 0
    return spec


for _name, _kind in KINDS.items():
    _help = f"{_kind.title}. {inspect.getdoc(_kind)}"
    app.command(_SHORT_NAMES.get(_name, _name.replace("_", "-")), help=_help)(_command(_kind))
