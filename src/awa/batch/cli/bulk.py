"""`awa bulk …`: a command for each operation kind, derived from the kind's class."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Any, Final

import typer

from awa.batch.cli.bulk_options import SpecOption, options_of_kind
from awa.batch.cli.flags import SubmitFlags
from awa.batch.cli.submit import preview_operation, submit_operation
from awa.batch.kinds import KINDS, Kind
from awa.batch.runner.chunk import ParsedOperation
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.query import search_text
from awa.toolkit.cli.flags import OnlyPreview, with_flags, with_parameters
from awa.toolkit.cli.lists import (
    ListFlags,
    UnmatchedFile,
    with_list,
)
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.search import SearchWords, read_search

app = typer.Typer(
    help="Change all jobs of a search: awa bulk cancel 'kind:send_newsletter'.",
    no_args_is_help=True,
)

_SHORT_NAMES: Final = {"move_queue": "move"}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Flags(SubmitFlags):
    """The options of a submission. `--priority` is that of the jobs here."""

    priority: Annotated[
        int,
        typer.Option(
            "--operation-priority", min=1, max=4, metavar="N", help="The operation's own priority."
        ),
    ] = PRIORITY_DEFAULT


def _command(kind: type[Kind]) -> Callable[..., None]:
    """Return the command of a kind, with an option for each field of its spec."""
    own = options_of_kind(kind)

    def change(
        context: typer.Context,
        words: SearchWords = None,
        *,
        listed: ListFlags,
        unmatched: UnmatchedFile = None,
        only_preview: OnlyPreview = False,
        flags: _Flags,
        **of_spec: Any,
    ) -> None:
        del unmatched  # the preview reads it from the context
        out = Output(as_json=options_of(context).as_json)
        spec = _spec(out, own, of_spec)
        if flags.reason is not None and "reason" in kind.model_fields:
            spec["reason"] = flags.reason
        given = with_list(context, read_search(words), listed)
        operation = ParsedOperation.parse(kind.name, given, spec)
        out.say(f"Selecting {search_text.sentence(given)}.", style="dim")
        if only_preview:
            preview_operation(context, operation)
        else:
            submit_operation(context, operation, flags, "--preview")

    context, words, *shared, _ = inspect.signature(change).parameters.values()
    parameters = [context, words, *(one.parameter() for one in own), *shared]
    return with_flags(with_parameters(change, parameters))


def _spec(out: Output, own: list[SpecOption], given: dict[str, Any]) -> dict[str, Any]:
    """Read the values of the spec's options, and echo times with their zone."""
    spec, now = {}, datetime.now(UTC)
    for option in own:
        if (value := given[option.key]) is None or value is False:
            continue
        spec[option.field] = value = option.read(value, now)
        if isinstance(value, datetime):
            out.say(f"{option.names[0]} is {value:%a %Y-%m-%d %H:%M:%S %Z}.", style="dim")
            spec[option.field] = value.isoformat()
    if spec.keys() == {"spread_seconds"} and any(one.field == "shift_seconds" for one in own):
        spec["shift_seconds"] = 0
    return spec


for _name, _kind in KINDS.items():
    _help = f"{_kind.title}. {inspect.getdoc(_kind)}"
    app.command(_SHORT_NAMES.get(_name, _name.replace("_", "-")), help=_help)(_command(_kind))
