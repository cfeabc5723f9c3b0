"""`awa bulk …`: a command for each operation kind, and commands to manage operations."""

import inspect
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Annotated, Any, Final

import typer

from awa.batch.cli import dead_letter_option, operations
from awa.batch.cli.bulk_options import options_of_kind, read_spec
from awa.batch.cli.equivalent_command import KINDS_WITH_COMMAND, command_name
from awa.batch.cli.flags import SubmitFlags, flag
from awa.batch.cli.submit import preview_operation, submit_operation
from awa.batch.kinds import Kind
from awa.batch.request.plan import ParsedOperation
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.command import Command
from awa.core.query.searching import search_text
from awa.core.units.formatting import with_zone
from awa.toolkit.cli.flags import OnlyPreview, with_flags, with_parameters
from awa.toolkit.cli.lists import ListFlags, UnmatchedFile, with_list
from awa.toolkit.cli.options import options_of, refuse_repeated
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.search import SearchWords, read_filter
from awa.toolkit.cli.values import checked_object, wrong

app = typer.Typer(
    help="Change all jobs of a search, such as awa bulk cancel 'kind:send_newsletter'. Each "
    "change is previewed and confirmed, and runs as an operation that you can watch, pause and "
    "undo.",
    no_args_is_help=True,
)

_OPERATION_ID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f-]{27})?")
_json_option: Final = partial(typer.Option, metavar="JSON", rich_help_panel="For programs")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Flags(SubmitFlags):
    """The options of a submission. Here, `--priority` sets the jobs' priority."""

    priority: flag("priority", "--operation-priority") = PRIORITY_DEFAULT  # type: ignore[valid-type]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Json:
    """The filter and the spec as in Python and HTTP."""

    filter_: Annotated[
        str | None, _json_option("--filter", help="A filter instead of the search, or @file.")
    ] = None
    spec: Annotated[
        str | None, _json_option(help="A spec instead of the options of the change, or @file.")
    ] = None


def _command(kind: type[Kind]) -> Callable[..., None]:
    """Return the command of a kind, with an option for each field of its spec."""

    def change(
        context: typer.Context,
        words: SearchWords = None,
        *,
        only_preview: OnlyPreview = False,
        flags: _Flags,
        listed: ListFlags,
        unmatched: UnmatchedFile = None,
        as_json: _Json,
        **option_values: Any,
    ) -> None:
        del unmatched  # the preview reads it from the context
        refuse_repeated(context, "--filter", "--spec", "--dead-letters")
        out = Output(as_json=options_of(context).as_json)
        choice = option_values.pop("dead_letters", None)
        chosen = dead_letter_option.chosen_kind(kind, choice, option_values)
        if kind.name == "signal" and option_values["spec_name"] is None and as_json.spec is None:
            words, option_values["spec_name"] = _split_signal(words or [])
        spec = _spec(out, chosen, option_values, as_json.spec, flags.reason)
        if kind.name == "cancel" and _OPERATION_ID.fullmatch(text := " ".join(words or ())):
            hint = (
                f"to stop this operation, run: {Command.of('bulk', 'stop', text)}; to cancel the "
                f"jobs with this text in their queue, kind or tags, write text:{text}"
            )
            raise wrong("SEARCH", f"{text} can be the id of an operation or a search", hint)
        selected = with_list(context, read_filter(words, as_json.filter_), listed)
        operation = ParsedOperation.parse(chosen.name, selected, spec)
        out.say(f"Selecting {search_text.sentence(selected)}.", style="dim")
        if kind.for_dead_letters and choice in (None, "include"):
            dead_letter_option.submit_both(context, operation, flags, bool(choice), only_preview)
        elif only_preview:
            preview_operation(context, operation)
        else:
            submit_operation(context, operation, flags)

    context, words, *shared, _ = inspect.signature(change).parameters.values()
    spec_parameters = [
        option.parameter() for option in options_of_kind(kind)
    ] + dead_letter_option.parameters(kind)
    return with_flags(with_parameters(change, [context, words, *spec_parameters, *shared]))


def _split_signal(words: list[str]) -> tuple[list[str], list[str]]:
    """Return the search, and the last word as the name of a signal."""
    if not words or re.search(r"[:\s]", words[-1]):
        hint = "put it after the search; if it has a colon or a space, pass it with --name"
        raise wrong("--name", "the name of the signal is missing", hint)
    return words[:-1], words[-1:]


def _spec(
    out: Output,
    kind: type[Kind],
    option_values: dict[str, Any],
    text: str | None,
    reason: str | None,
) -> dict[str, Any]:
    """Return the spec of `--spec` or of the options, and echo times with their zone."""
    if text is not None:
        if any(option_values.values()):
            raise wrong("--spec", "--spec can't be combined with the options of the change")
        return checked_object(text, "--spec", kind.spec_fields(), kind.parse).to_json()
    spec = read_spec(kind, option_values, reason)
    for option in options_of_kind(kind):
        if option.form == "time" and option.field in spec:
            moment = datetime.fromisoformat(spec[option.field]).astimezone()
            out.say(f"{option.name} is {with_zone(moment, '%a %Y-%m-%d %H:%M:%S')}.", style="dim")
    return spec


def _help(kind: type[Kind]) -> str:
    summary = kind.summary or f"{kind.title}: change the jobs of a search."
    summary = f"{summary} {kind.command_note}".rstrip()
    details = kind.command_details or " ".join((inspect.getdoc(kind) or "").split())
    return f"{summary}\n\n{details}" + ("" if kind.undoable else " This can't be undone.")


def _example(kind: type[Kind]) -> str:
    """Return a command with the first option of the change, if that has an example."""
    if kind.name == "signal":
        return "$ awa bulk signal 'kind:order awaits:approved' approved"
    words = ["awa", "bulk", command_name(kind.name), "kind:send_newsletter"]
    values = kind.example() | {"run_at": "tomorrow 09:00"}
    for option in options_of_kind(kind)[:1]:
        if option.field in values:
            words += option.words(option.write(values[option.field]))
    return f"$ {shlex.join(words)}"


for _kind in sorted(KINDS_WITH_COMMAND, key=lambda kind: kind.help_rank):
    _texts: dict[str, Any] = {"help": _help(_kind), "epilog": _example(_kind)}
    app.command(command_name(_kind.name), rich_help_panel="Change jobs", **_texts)(_command(_kind))
for _panel, _commands in operations.PANELS.items():
    for _name, _function in _commands.items():
        app.command(_name, rich_help_panel=_panel)(_function)
