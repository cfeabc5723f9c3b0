"""The commands that continue and undo an operation."""

import shlex
from typing import Annotated, Any, Final

import typer

from awa.batch.cli.control import OperationId
from awa.batch.cli.flags import Flags, SubmitFlags
from awa.batch.cli.questions import NothingToChange
from awa.batch.cli.spelling import search_words
from awa.batch.cli.submit import (
    bound,
    confirm_and_submit,
    read_filter,
    refuse_unattended,
    show_preview,
)
from awa.batch.continuing.rest import preview_rest, submit_rest
from awa.batch.previewing.outline import jobs_to_change, with_fixed_search
from awa.batch.previewing.preview import with_limit
from awa.batch.records.parts import has_nothing_to_undo
from awa.batch.rows import Preview
from awa.batch.undoing import undo as undos
from awa.core.errors import Conflict
from awa.toolkit.cli.flags import OnlyPreview, with_flags
from awa.toolkit.cli.search import SearchWords
from awa.toolkit.cli.session import Session, run

_NOTHING: Final = "There is nothing to change, so nothing was submitted."
_NOT_REPEATED: Final = ("--preview", "--plan", "--yes", "--filter")

FilterJson = Annotated[
    str | None,
    typer.Option("--filter", metavar="JSON", help="A filter instead of the search, or @file."),
]
AlsoRan = Annotated[
    bool,
    typer.Option("--also-ran", help="After a move, also return jobs that have run and wait again."),
]


@with_flags
def rest(
    context: typer.Context,
    operation_id: OperationId,
    *,
    only_preview: OnlyPreview = False,
    flags: SubmitFlags,
) -> None:
    """Continue an ended operation with the jobs that it has left.

    It keeps the search, reason, rate, priority and gates, unless an option replaces them.
    """
    options: Any = {name: value for name, value in flags.options().items() if value}
    if (source := context.get_parameter_source("priority")) and source.name == "DEFAULT":
        del options["priority"]

    async def work(session: Session) -> None:
        preview = bound(session, preview_rest, operation_id, options)

        async def unless_empty() -> Preview:
            seen = await preview()
            if not (jobs_to_change(seen) or seen.get("unreachable")):
                running = (seen["ineligible"] or {}).get("running")
                later = f" Running, and may wait again: {running:,}." if running else ""
                session.out.result({}, _NOTHING + later)
                raise NothingToChange
            return seen

        if only_preview:
            seen = with_limit(with_fixed_search(await preview()), flags.max_jobs)
            show_preview(session.out, seen, ["bulk", "rest", operation_id, *_spelled(context)])
        else:
            submit = bound(session, submit_rest, operation_id, **options)
            await confirm_and_submit(session, unless_empty, submit, flags)

    run(context, work)


def _spelled(context: typer.Context) -> list[str]:
    """Return the options of a preview that its submission has to repeat."""
    words = []
    for option in context.command.params:
        source = context.get_parameter_source(option.name or "")
        is_given = source is not None and source.name == "COMMANDLINE"
        if is_given and option.opts[0].startswith("--") and option.opts[0] not in _NOT_REPEATED:
            value = context.params[option.name or ""]
            words.append(option.opts[0] if value is True else f"{option.opts[0]}={value}")
    return words


@with_flags
def undo(
    context: typer.Context,
    operation_id: OperationId,
    words: SearchWords = None,
    *,
    also_ran: AlsoRan = False,
    only_preview: OnlyPreview = False,
    flags: Flags,
    filter_: FilterJson = None,
) -> None:
    """Undo an operation, or only its jobs that match a search: preview, ask, and submit."""
    options, search = flags.options(), read_filter(context, words, filter_)
    is_move_back = context.info_name == "move-back"
    again = ["bulk", context.info_name or "undo", operation_id, *search_words(search.to_json())]
    again += _spelled(context)
    if not flags.yes and not only_preview and not is_move_back:
        refuse_unattended(context, shlex.join(["awa", *again, "--preview"]))
    which = {"filter": search, "also_ran": also_ran or is_move_back}

    async def work(session: Session) -> None:
        preview = bound(session, undos.preview_undo, operation_id, **which)
        if only_preview:
            show_preview(session.out, await preview(), again)
            return
        try:
            submit = bound(session, undos.undo, operation_id, **which, **options)
            await confirm_and_submit(session, preview, submit, flags)
        except Conflict as refused:
            if not (is_move_back and has_nothing_to_undo(refused)):
                raise
            session.out.result({}, _NOTHING)  # scripts repeat it until it says so

    run(context, work)
