"""The commands that continue and undo an operation."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final
from uuid import UUID

import typer

from awa.batch import service
from awa.batch.cli.control import OperationId
from awa.batch.cli.flags import Flags, SubmitFlags
from awa.batch.cli.preview import preview_page
from awa.batch.cli.questions import NothingToChange
from awa.batch.cli.submit import (
    bound,
    confirm_and_submit,
    refuse_unattended,
    show_preview,
)
from awa.batch.operation import FINAL_OPERATION_STATES
from awa.batch.preview.counting import estimate
from awa.batch.preview.outline import jobs_to_change, with_fixed_search
from awa.batch.request.records import chains
from awa.batch.request.records.short_ids import short
from awa.batch.request.records.undo_advice import UndoScope
from awa.batch.rows import Preview
from awa.batch.submit import undo as undos
from awa.batch.submit.continuation import preview_continuation, submit_continuation
from awa.core.command import Command
from awa.core.errors import Conflict, NotConfirmed
from awa.core.query.searching.filter_arguments import search_words
from awa.core.warning_codes import Code, having
from awa.toolkit.cli.flags import OnlyPreview, with_flags
from awa.toolkit.cli.search import SearchWords, read_filter
from awa.toolkit.cli.session import Session, run

_NOTHING: Final = "There is nothing to change, so nothing was submitted."
_ONLY_ARRIVALS: Final = "Nothing was submitted. Jobs that have arrived since need a new operation."
_NOT_REPEATED: Final = ("--preview", "--plan", "--yes", "--filter")

_Previewer = Callable[[], Awaitable[Preview]]

FilterJson = Annotated[
    str | None,
    typer.Option("--filter", metavar="JSON", help="A filter instead of the search, or @file."),
]
AlsoRan = Annotated[
    bool,
    typer.Option(
        "--also-ran", help="After a move, also return jobs that ran and are waiting again."
    ),
]


@with_flags
def continue_operation(
    context: typer.Context,
    operation_id: OperationId,
    *,
    only_preview: OnlyPreview = False,
    flags: SubmitFlags,
) -> None:
    """Continue an ended operation with its remaining jobs.

    It keeps the search, reason, rate, priority and gates, unless an option replaces them.
    """
    options: Any = {name: value for name, value in flags.options().items() if value}
    if flags.hold_jobs is not None:
        options["hold_jobs"] = flags.hold_jobs
    if (source := context.get_parameter_source("priority")) and source.name == "DEFAULT":
        del options["priority"]

    async def work(session: Session) -> None:
        asks = not only_preview
        preview = bound(session, preview_continuation, operation_id, options, with_rivals=asks)
        if only_preview:
            again = Command.of("bulk", "continue", operation_id, *_given_options(context))
            show_preview(session.out, with_fixed_search(await preview()), again, flags.max_jobs)
        else:
            submit = bound(session, submit_continuation, operation_id, **options)
            await confirm_and_submit(
                session, partial(_unless_empty, session, preview), submit, flags
            )

    run(context, work)


def _given_options(context: typer.Context) -> list[str]:
    """Return the options of a preview that its submission has to repeat."""
    words = []
    for option in context.command.params:
        source = context.get_parameter_source(option.name or "")
        is_given = source is not None and source.name == "COMMANDLINE"
        if is_given and option.opts[0].startswith("--") and option.opts[0] not in _NOT_REPEATED:
            value = context.params[option.name or ""]
            if isinstance(value, bool):
                words.append(option.opts[0] if value else option.secondary_opts[0])
            else:
                words.append(f"{option.opts[0]}={value}")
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
    options = flags.options()
    search = read_filter(words, filter_)
    again = Command.of("bulk", "undo", operation_id)
    again = again.plus(*search_words(search.to_json()), *_given_options(context))
    if not flags.yes and not only_preview:
        refuse_unattended(context, again.plus("--preview"))
    selection = {"filter": search, "also_ran": also_ran}

    async def undo_one(session: Session, undone: UUID | str) -> None:
        preview: _Previewer = partial(_preview_undo, session, undone, selection, flags)
        submit = bound(session, undos.undo, undone, **selection, **options)
        if search.given():  # a search may be mistyped
            preview = partial(_unless_empty, session, preview)
        await confirm_and_submit(session, preview, submit, flags)

    async def work(session: Session) -> None:
        if only_preview:
            preview = await _preview_undo(session, operation_id, selection, flags)
            show_preview(session.out, preview, again, flags.max_jobs)
            return
        is_alone = flags.yes or flags.plan or flags.max_jobs
        scope = UndoScope(search.to_json(), also_ran)
        earlier, later = ([], []) if is_alone else await _other_steps(session, operation_id, scope)
        await offer(session, earlier, "is an older part of the same change, so it comes first")
        if earlier:
            session.out.say(f"\nNext is operation {operation_id}.")
        with suppress(NothingToChange):
            await undo_one(session, operation_id)
        await offer(session, later, "belongs to the same change")

    async def offer(session: Session, others: list[UUID], relation: str) -> None:
        for other in others:
            session.out.say(f"\nOperation {short(other)} {relation}.")
            try:
                with suppress(NothingToChange, NotConfirmed):
                    await undo_one(session, other)
            except Conflict as refused:
                session.out.warn([f"It wasn't undone: {refused.message}."])

    run(context, work)


async def _preview_undo(
    session: Session, undone: UUID | str, selection: Mapping[str, Any], flags: Flags
) -> Preview:
    count = bound(session, undos.preview_undo, undone, **selection, max_jobs=flags.max_jobs)
    return estimate.within_limits(await count(), flags.options())


async def _other_steps(
    session: Session, operation_id: str, scope: UndoScope
) -> tuple[list[UUID], list[UUID]]:
    """Return the earlier and the later ended operations of a chain that have jobs to restore."""
    async with undos.located(session.databases, operation_id) as (undone_id, _):
        operation = await session.call(service.get, undone_id)
    if operation["undo_of"]:
        return [], []
    chain = await session.call(chains.of, operation)
    steps = [step for step in chain.to_undo(scope) if step.state in FINAL_OPERATION_STATES]
    earlier = [step.id for step in chain.to_undo_before(undone_id, scope) if step in steps]
    return earlier, [step.id for step in steps if step.id not in (*earlier, undone_id)]


async def _unless_empty(session: Session, preview: _Previewer) -> Preview:
    """Return a preview, or end the command if it has no job to change, even with --yes."""
    summary = await preview()
    if jobs_to_change(summary) or summary.get("unreachable"):
        return summary
    if not session.out.as_json:
        session.out.show(preview_page(with_fixed_search(summary)))
    if not (about_arrivals := having(summary["warnings"], Code.LATER_ARRIVALS)):
        session.out.result({}, _NOTHING)
    elif session.out.as_json:
        session.out.json({"warnings": about_arrivals})
    else:
        session.out.say(_ONLY_ARRIVALS)
    raise NothingToChange
