"""Preview and submit an operation.

A submission shows the preview and asks for confirmation, unless `--yes` is given. It submits the
plan token of that preview, so jobs that arrive later are left out.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Annotated, Any, Final, cast

import orjson
import typer

from awa.batch import kinds, service
from awa.batch.cli.equivalent_command import bulk_words
from awa.batch.cli.flags import All, Flags, SubmitFlags, given_again
from awa.batch.cli.lists import save_unmatched
from awa.batch.cli.preview import preview_page
from awa.batch.cli.questions import ask, ask_separately, within
from awa.batch.cli.render import missing_lines, watch
from awa.batch.cli.turn_choice import TurnChoice
from awa.batch.kinds.base import KINDS
from awa.batch.preview import preview as previews
from awa.batch.preview.outline import leaving_out, with_fixed_search
from awa.batch.request import approval, wording
from awa.batch.request.options import PREVIEWED
from awa.batch.request.plan import Count, ParsedOperation
from awa.batch.request.records import held_jobs
from awa.batch.request.records.short_ids import short
from awa.batch.rows import Consequence, Operation, Preview
from awa.batch.submit import delays
from awa.batch.submit import submit as submissions
from awa.batch.submit.drift import PlanDrifted
from awa.batch.submit.submission import refuse_empty_filter
from awa.core.command import Command
from awa.core.engine.confirm import unconfirmed_warning
from awa.core.errors import AwaError, NotConfirmed, TooSlow, ValidationError
from awa.core.query.filter import JobFilter
from awa.toolkit.cli.activity import activity
from awa.toolkit.cli.flags import with_flags
from awa.toolkit.cli.lists import ListFlags, UnmatchedFile, list_read, selection_again, with_list
from awa.toolkit.cli.options import options_of, refuse_repeated
from awa.toolkit.cli.output import Output, short_time
from awa.toolkit.cli.session import Session, run
from awa.toolkit.cli.values import checked_object

_EXAMPLE: Final = next(iter(KINDS.values()))
# With --yes, nobody is there to repeat the command if older jobs begin to match.
PREVIEWS_MAX: Final = 3
_IN_DOUBT: Final = "Interrupted. It may have been submitted; check with: awa bulk list"

OpKind = Annotated[
    str, typer.Option("--op-kind", metavar="KIND", help=f"One of {', '.join(KINDS)}.")
]
Filter = Annotated[
    str,
    typer.Option(
        "--filter", metavar="JSON", help='Select jobs: {"queue": "default", "tag": "…"}, or @file.'
    ),
]
Spec = Annotated[
    str,
    typer.Option(
        "--spec",
        metavar="JSON",
        help=f"Parameters as JSON; for {_EXAMPLE.name}: "
        f"{orjson.dumps(_EXAMPLE.example()).decode()}.",
    ),
]


@with_flags
def preview(
    context: typer.Context,
    *,
    op_kind: OpKind,
    spec: Spec = "{}",
    filter_: Filter = "{}",
    listed: ListFlags,
    unmatched: UnmatchedFile = None,
    all_: All = False,
) -> None:
    """Count and sample the jobs that an operation would change. Changes nothing."""
    del all_  # accepted so that the same options work with submit
    del unmatched  # read from the context
    preview_operation(context, _parse(context, op_kind, filter_, spec, listed))


def preview_operation(context: typer.Context, operation: ParsedOperation) -> None:
    """Run the preview of an operation as a command."""
    run(context, partial(show_operation, context, operation=operation))


async def show_operation(
    context: typer.Context, session: Session, operation: ParsedOperation
) -> None:
    """Show the preview of an operation, and the command that submits it."""
    session.if_interrupted = "Interrupted. Nothing was changed."
    limits = {name: context.params[name] for name in PREVIEWED if name in context.params}
    summary = await preview_of(session, operation.with_options(limits))
    save_unmatched(context, session.out, summary)
    command = submit_command(context, operation, summary["spec"])
    with_list_details = cast("Preview", {**summary, **list_read(context)})
    show_preview(session.out, with_list_details, command, limits.get("max_jobs"))


def submit_command(
    context: typer.Context, operation: ParsedOperation, spec: dict[str, Any]
) -> Command:
    """Return the command that submits an operation with the options of this command."""
    selection, options = selection_again(context, operation.filter)
    words = bulk_words(operation.spec.name, selection, spec, context.params.get("reason"))
    command = Command.of(*words, *options, *given_again(context.params))
    return command.plus("--all") if operation.filter.is_empty() else command


@with_flags
def submit(
    context: typer.Context,
    *,
    op_kind: OpKind,
    spec: Spec = "{}",
    filter_: Filter = "{}",
    listed: ListFlags,
    unmatched: UnmatchedFile = None,
    flags: SubmitFlags,
) -> None:
    """Show the preview, ask for confirmation, and submit the operation.

    The maintenance leader runs it.
    """
    del unmatched  # read from the context
    submit_operation(context, _parse(context, op_kind, filter_, spec, listed), flags)


def submit_operation(
    context: typer.Context, operation: ParsedOperation, flags: SubmitFlags
) -> None:
    """Preview, confirm, submit and watch an operation, as the flags ask."""
    check_submission(context, operation, flags)

    async def work(session: Session) -> None:
        row = await submit_one(context, session, operation, flags)
        await follow(session, row, flags)

    run(context, work)


def check_submission(
    context: typer.Context, operation: ParsedOperation, flags: SubmitFlags
) -> None:
    """Raise an error for a submission that can be refused before anything is counted."""
    refuse_empty_filter(operation.with_options(flags.options() | {"allow_all": flags.all_}))
    if not flags.yes:
        preview_command: Command | str = "--preview"
        if "only_preview" not in context.params:
            command = submit_command(context, operation, operation.spec.to_json())
            preview_command = command.plus("--preview")
        refuse_unattended(context, preview_command)


async def submit_one(
    context: typer.Context,
    session: Session,
    operation: ParsedOperation,
    flags: SubmitFlags,
    after: Operation | None = None,
) -> Operation:
    """Preview, confirm and submit an operation, perhaps `after` another one of this command."""
    planned = None
    if flags.plan is not None:  # reject an invalid token before counting and asking
        operation, planned = await _planned(session, operation, flags.plan, flags.reason)
    limits = session.client.settings.plan_limits
    options = {**flags.options(), "allow_all": flags.all_, "plan_limits": limits}
    request = operation.with_options(options)

    def without(declined: Sequence[Consequence]) -> ParsedOperation:
        return request.with_filter(leaving_out(request.filter, declined)) if declined else request

    async def preview(*declined: Consequence) -> Preview:
        summary = await preview_of(session, without(declined), with_rivals=True)
        if after is None and not declined:
            save_unmatched(context, session.out, summary)
        return summary

    if context.params.get("unmatched") and flags.yes and flags.plan and session.out.as_json:
        await preview()  # only to write the file of --unmatched

    async def submit(*declined: Consequence, **answers: Any) -> Operation:
        confirmed = without(declined).with_options(answers)
        async with activity(session.out, "Counting jobs"):
            # People have seen the warnings in the preview.
            row = await session.call(
                submissions.submit_request, confirmed, with_advice=session.out.as_json
            )
        return cast("Operation", {**row, **list_read(context)})

    return await _submit_confirmed(session, preview, submit, flags, planned=planned, after=after)


async def preview_of(
    session: Session, request: ParsedOperation, *, with_rivals: bool = False
) -> Preview:
    """Return the preview of a request in the session's databases."""
    request = request.with_options({"plan_limits": session.client.settings.plan_limits})
    async with activity(session.out, "Counting jobs"):
        return await session.call(previews.preview_request, request, with_rivals=with_rivals)


async def _planned(
    session: Session, operation: ParsedOperation, token: str, reason: str | None
) -> tuple[ParsedOperation, Count]:
    """Return the operation of a plan token, and its count."""
    try:
        plan, now = await session.call(service.unsealed, token, operation.subject)
    except ValidationError:
        # --reason also fills the spec, but may have been added after the preview.
        spec = operation.spec.to_json()
        if reason is None or spec.pop("reason", None) != reason:
            raise
        without_reason = ParsedOperation.parse(operation.spec.name, operation.filter, spec)
        return await _planned(session, without_reason, token, None)
    plan.check_fresh(now)
    return operation, plan.count


def bound[T](
    session: Session,
    function: Callable[..., Awaitable[T]],
    *args: Any,
    **options: Any,
) -> Callable[..., Awaitable[T]]:
    """Bind a preview or a submission to the session's databases and plan limits."""
    limits = session.client.settings.plan_limits
    call = partial(session.call, function, *args, plan_limits=limits, **options)

    async def with_activity(*more: Any, **more_options: Any) -> T:
        async with activity(session.out, "Counting jobs"):
            return await call(*more, **more_options)

    return with_activity


async def confirm_and_submit(
    session: Session,
    preview: Callable[[], Awaitable[Preview]],
    submit: Callable[..., Awaitable[Operation]],
    flags: Flags,
) -> None:
    """Show the preview, ask for confirmation, and submit with its plan token.

    The command has no search that could leave jobs out.
    """

    async def fixed() -> Preview:
        return with_fixed_search(await preview())

    row = await _submit_confirmed(session, fixed, submit, flags)
    await follow(session, row, flags)


async def follow(session: Session, row: Operation, flags: Flags) -> None:
    """Show the progress and the result with `--watch`, or after a "y" if it can start now."""
    is_awaited = not (flags.yes or row["not_before"] or approval.is_requested(row["approval"]))
    if flags.follow or (is_awaited and not await delays.about_leader(session.databases, row)):
        await watch(session, row["id"])
    else:
        session.out.say(f"To watch it: awa bulk watch {row['id']}")


async def _submit_confirmed(
    session: Session,
    preview: Callable[..., Awaitable[Preview]],
    submit: Callable[..., Awaitable[Operation]],
    flags: Flags,
    *,
    planned: Count | None = None,
    after: Operation | None = None,
) -> Operation:
    out = session.out
    plan = flags.plan
    max_jobs = flags.max_jobs
    so_far = f"Only operation {short(after['id'])}" if after else "Nothing"
    session.if_interrupted = before = f"Interrupted. {so_far} was submitted."
    declined: list[Consequence] = []
    turn = TurnChoice(flags.priority, is_scheduled=flags.not_before is not None)
    if flags.max_rows_per_second and len(session.databases) > 1:
        out.warn([f"The limit of {flags.max_rows_per_second:,} a second applies in each database."])

    async def send(token: str | None) -> Operation:
        session.if_interrupted = _IN_DOUBT
        return await submit(*declined, plan_token=token, **turn.options())

    if flags.yes and plan is not None:
        if not out.as_json:
            out.show(preview_page(within(planned, await preview()), max_jobs))
        row = await send(plan)
    elif flags.yes:
        row = await _send_previewed(out, preview, send, max_jobs)
    else:
        if plan is None:
            token, declined = await ask_separately(out, preview, max_jobs, turn=turn)
        else:
            token = ask(out, within(planned, await preview()), planned, max_jobs, turn=turn)
        try:
            row = await send(plan or token)
        except PlanDrifted as refused:
            session.if_interrupted = before
            drift = refused.drift
            if not 0 < drift.now.changing < drift.planned.changing:
                raise
            out.say(f"The jobs have changed: {drift.sentence()}.")
            planned = None if session.is_fleet else drift.planned
            row = await send(ask(out, await preview(*declined), planned, max_jobs, turn=turn))
    await _report(session, row, flags)
    return row


async def _report(session: Session, row: Operation, flags: Flags) -> None:
    out = session.out
    out.warn(unconfirmed_warning(row.get("unconfirmed", [])))
    if when := held_jobs.beginning(row):
        out.warn([f"Its jobs are only held {when}. With --hold-jobs, they are held at once."])
    submitted = f"Submitted as {row['id']}."
    if approval.is_requested(row["approval"]):
        submitted += f"\n{approval.in_words(row['approval'])}"
        approve = Command.of("bulk", "approve", short(row["id"]))
        submitted += f"\nTo approve it: {approve}"
    if flags.follow:
        out.say(submitted)
        if out.as_json and "warnings" in row:  # people have seen them in the preview
            out.json({"warnings": row["warnings"]})
    else:
        if out.as_json:
            out.json(row)
        for sentence in wording.left_out(row):
            out.say(sentence, style="yellow")
        out.say(submitted)
        for line in missing_lines(row):
            out.show(line)
    out.warn(await delays.about_leader(session.databases, row))
    for name in row.get("missing", ()):
        reason = "" if name in row["unreachable"] else ", because the plan token doesn't cover it"
        session.errors.setdefault(name, AwaError(f"its part wasn't submitted{reason}"))


async def _send_previewed(
    out: Output,
    preview: Callable[[], Awaitable[Preview]],
    send: Callable[[str | None], Awaitable[Operation]],
    max_jobs: int | None,
) -> Operation:
    """Show a preview, and submit its jobs without asking."""

    async def token() -> str | None:
        try:
            summary = await preview()
        except TooSlow:
            if out.as_json:  # JSON output needs no preview, so it works for any number of jobs
                return None
            raise
        if not out.as_json:
            out.show(preview_page(summary, max_jobs))
        return summary["plan_token"]

    for _ in range(PREVIEWS_MAX - 1):
        try:
            return await send(await token())
        except PlanDrifted as refused:
            out.say(f"The jobs have changed: {refused.drift.sentence()}.")
    return await send(await token())


def refuse_unattended(context: typer.Context, preview_command: Command | str) -> None:
    """Raise NotConfirmed without a terminal, before anything is counted."""
    if not Output(as_json=options_of(context).as_json).can_ask:
        raise NotConfirmed(
            "confirmation is required, but this is not a terminal",
            hint=f"add --yes to submit; to check the preview first, run: {preview_command}",
        )


def show_preview(
    out: Output, summary: Preview, command: Command, max_jobs: int | None = None
) -> None:
    """Show a preview, and the command that submits it."""
    out.show(preview_page(summary, max_jobs))
    if out.as_json:
        out.json(summary)
    elif summary["plan_token"] is None:
        out.say("No plan token, because this database role can't submit operations.", style="dim")
    elif summary["total_matched"] and out.is_terminal:
        out.suggest("To submit it: ", command)
        out.say("For a plan token that binds it to these jobs, add --json.", style="dim")
    elif summary["total_matched"] and (until := summary["plan_expires_at"]):
        out.say(f"To submit exactly this (valid until {short_time(until)}):")
        out.suggest("", command.plus("--plan", summary["plan_token"]))


def _parse(
    context: typer.Context, op_kind: str, filter_text: str, spec_text: str, listed: ListFlags
) -> ParsedOperation:
    """Check everything that can be checked without the database."""
    refuse_repeated(context, "--filter", "--spec")
    kind = kinds.get(op_kind)
    filter_ = checked_object(filter_text, "--filter", JobFilter.model_fields, JobFilter.parse)
    filter_ = with_list(context, filter_, listed)
    spec = checked_object(spec_text, "--spec", kind.spec_fields(), kind.parse)
    return ParsedOperation.parse(op_kind, filter_, spec.to_json())
