"""`awa batch-ops preview` and `submit`.

`submit` shows the preview and asks for confirmation, unless `--yes` is given. It submits the plan
token of that preview, so nothing happens if the number of jobs grows before the confirmation.
"""

import shlex
from collections.abc import Awaitable, Callable
from datetime import datetime
from functools import partial
from typing import Annotated, Any, Final

import orjson
import typer

from awa.batch import kinds, service, wording
from awa.batch import submit as batch
from awa.batch.cli.render import missing_lines, preview_page, watch
from awa.batch.client import BatchMethods
from awa.batch.drift import PlanDrifted, offer_rest
from awa.batch.kinds.base import KINDS, number_of_jobs
from awa.batch.operation import SubmitOptions
from awa.batch.plan import Count
from awa.batch.runner.chunk import ParsedOperation
from awa.core.checks import PRIORITY_DEFAULT, ROWS_PER_SECOND_MAX, check_reason
from awa.core.engine.confirm import unconfirmed_warning
from awa.core.errors import AwaError, NotConfirmed
from awa.core.query.filter import JobFilter
from awa.toolkit.cli.options import options_of, refuse_repeated
from awa.toolkit.cli.output import Output, confirm
from awa.toolkit.cli.session import Scope, Session, run
from awa.toolkit.cli.values import aware_time, checked_object

_EXAMPLE: Final = next(iter(KINDS.values()))
_IN_DOUBT: Final = "Interrupted. It may have been submitted; check with: awa batch-ops list"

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
Plan = Annotated[
    str | None,
    typer.Option(
        "--plan",
        metavar="TOKEN",
        help="The plan token of a preview. The submission is rejected if the number of jobs has "
        "grown too much.",
    ),
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Don't ask for confirmation.")]
Reason = Annotated[str | None, typer.Option(help="The reason, stored with the operation.")]
Priority = Annotated[
    int,
    typer.Option(
        min=1, max=4, metavar="N", help="The priority of the operation itself, 1 (first) to 4."
    ),
]
Rate = Annotated[
    int | None,
    typer.Option(
        min=1, max=ROWS_PER_SECOND_MAX, metavar="N", help="Maximum number of jobs per second."
    ),
]
NotBefore = Annotated[str | None, typer.Option(metavar="TIME", help="The earliest start time.")]
MaxJobs = Annotated[int | None, typer.Option(min=1, metavar="N", help="Maximum number of jobs.")]
Follow = Annotated[
    bool, typer.Option("--watch", help="Show the progress until the operation ends.")
]
All = Annotated[
    bool, typer.Option("--all", help="Confirm an empty filter, which matches every job.")
]


def preview(
    context: typer.Context,
    *,
    op_kind: OpKind,
    spec: Spec = "{}",
    filter_: Filter = "{}",
    all_: All = False,
) -> None:
    """Count and sample the jobs that an operation would change. Changes nothing."""
    del all_  # accepted so that the same options work with submit
    operation = _parse(context, op_kind, filter_, spec)

    async def work(session: Session[BatchMethods]) -> None:
        session.if_interrupted = "Interrupted. Nothing was changed."
        seen = await bound(session, service.preview, *_arguments(operation))()
        if session.out.as_json:
            session.out.json(seen)
        else:
            session.out.show(preview_page(seen))
            words = ["submit", "--op-kind", seen["op_kind"]]
            words += ["--filter", orjson.dumps(seen["filter"]).decode()]
            words += ["--spec", orjson.dumps(seen["spec"]).decode()]
            show_next_command(
                session.out, seen, [*words, *(["--all"] if seen["requires_allow_all"] else [])]
            )

    run(context, work, BatchMethods, Scope.TOGETHER)


def submit(
    context: typer.Context,
    *,
    op_kind: OpKind,
    spec: Spec = "{}",
    filter_: Filter = "{}",
    all_: All = False,
    plan: Plan = None,
    yes: Yes = False,
    reason: Reason = None,
    priority: Priority = PRIORITY_DEFAULT,
    max_rows_per_second: Rate = None,
    not_before: NotBefore = None,
    max_jobs: MaxJobs = None,
    hold_jobs: Annotated[
        bool,
        typer.Option("--hold-jobs", help="Keep the jobs from starting until they are changed."),
    ] = False,
    follow: Follow = False,
) -> None:
    """Show the preview, ask for confirmation, and submit the operation.

    The maintenance leader runs it.
    """
    operation = _parse(context, op_kind, filter_, spec)
    if operation.filter.is_empty() and not all_:
        raise batch.empty_filter(operation.filter)
    options = submit_options(reason, priority, max_rows_per_second, not_before, max_jobs)
    options["hold_jobs"] = hold_jobs
    if not yes:
        refuse_unattended(context, "awa batch-ops preview")

    async def work(session: Session[BatchMethods]) -> None:
        planned = None
        if plan is not None:  # reject an invalid token before counting and asking
            known, now = await session.call(service.unsealed, plan, operation.subject)
            known.check_fresh(now)
            planned = known.count
        arguments = _arguments(operation)
        preview = bound(session, service.preview, *arguments)
        submit = bound(session, service.submit, *arguments, allow_all=all_, **options)
        await confirm_and_submit(
            session,
            preview,
            submit,
            plan=plan,
            yes=yes,
            follow=follow,
            planned=planned,
            max_jobs=max_jobs,
        )

    run(context, work, BatchMethods, Scope.TOGETHER)


def bound(
    session: Session[BatchMethods],
    function: Callable[..., Awaitable[dict[str, Any]]],
    *args: Any,
    **options: Any,
) -> Callable[..., Awaitable[dict[str, Any]]]:
    """Bind a preview or a submission to the session's databases and plan limits."""
    limits = session.client.settings.plan_limits
    return partial(session.call, function, *args, plan_limits=limits, **options)


async def confirm_and_submit(
    session: Session[BatchMethods],
    preview: Callable[[], Awaitable[dict[str, Any]]],
    submit: Callable[..., Awaitable[dict[str, Any]]],
    *,
    plan: str | None,
    yes: bool,
    follow: bool,
    planned: Count | None = None,
    max_jobs: int | None = None,
) -> None:
    """Show the preview, ask for confirmation, and submit with its plan token. With `follow`, show
    the progress until the operation ends.
    """
    out = session.out
    session.if_interrupted = before = "Interrupted. Nothing was submitted."

    async def send(token: str | None) -> dict[str, Any]:
        session.if_interrupted = _IN_DOUBT
        return await submit(plan_token=token)

    if yes:
        if not out.as_json:
            out.show(preview_page(service.with_limit(await preview(), max_jobs)))
        row = await send(plan)
    else:
        token = _confirm(out, await preview(), planned, max_jobs)
        try:
            row = await send(plan or token)
        except PlanDrifted as refused:
            session.if_interrupted, drift = before, refused.drift
            if not 0 < drift.now.changing < drift.planned.changing:
                raise
            out.say(f"The jobs have changed: {drift.sentence()}.")
            planned = None if session.databases else drift.planned
            row = await send(_confirm(out, await preview(), planned, max_jobs))
    out.warn(unconfirmed_warning(row.get("unconfirmed", [])))
    submitted = f"Submitted as {row['id']}."
    if follow:
        out.say(submitted)
        if out.as_json and "warnings" in row:  # people have seen them in the preview
            out.json({"warnings": row["warnings"]})
        await watch(session, row["id"])
    else:
        if out.as_json:
            out.json(row)
        out.say(f"{submitted}\nTo watch it: awa batch-ops watch {row['id']}")
        for line in missing_lines(row):
            out.show(line)
    for name in row.get("missing", ()):
        why = "" if name in row["unreachable"] else ", because the plan token doesn't cover it"
        session.errors.setdefault(name, AwaError(f"its part wasn't submitted{why}"))


def _confirm(
    out: Output, seen: dict[str, Any], planned: Count | None, max_jobs: int | None
) -> str | None:
    """Show a preview, ask for confirmation, and return its plan token."""
    out.show(preview_page(service.with_limit(seen, max_jobs)))
    jobs = seen["total_matched"] - seen["noop"]
    jobs = min(jobs, max_jobs or jobs)
    result = wording.result(seen["op_kind"], seen["spec"])
    question = (planned and offer_rest(planned, jobs)) or "Submit"
    confirm(out, f"{number_of_jobs(jobs)} will be {result}. {question}?")
    token: str | None = seen["plan_token"]
    return token


def submit_options(
    reason: str | None,
    priority: int,
    max_rows_per_second: int | None,
    not_before: str | None,
    max_jobs: int | None,
) -> SubmitOptions:
    """Return the options of the command line. Raises `ValidationError`."""
    return {
        "reason": check_reason(reason),
        "priority": priority,
        "max_rows_per_second": max_rows_per_second,
        "not_before": aware_time(not_before, "--not-before"),
        "max_jobs": max_jobs,
    }


def refuse_unattended(context: typer.Context, preview_command: str) -> None:
    """Raise NotConfirmed without a terminal, before anything is counted."""
    if not Output(as_json=options_of(context).as_json).can_ask:
        raise NotConfirmed(
            "confirmation is required, but this is not a terminal",
            hint=f"check the preview with {preview_command}, then submit with --yes",
        )


def show_next_command(out: Output, seen: dict[str, Any], words: list[str]) -> None:
    """Show the command that submits the previewed operation: `awa batch-ops` with `words`."""
    if seen["plan_token"] is None:
        out.say("No plan token, because this database role can't submit operations.", style="dim")
    elif seen["total_matched"]:
        until: datetime = seen["plan_expires_at"]
        out.say(f"To submit exactly this (valid until {until.astimezone():%Y-%m-%d %H:%M}):")
        out.literally(shlex.join(["awa", "batch-ops", *words, "--plan", seen["plan_token"]]))


def _arguments(operation: ParsedOperation) -> tuple[str, JobFilter, dict[str, Any]]:
    return operation.spec.name, operation.filter, operation.spec.to_json()


def _parse(
    context: typer.Context, op_kind: str, filter_text: str, spec_text: str
) -> ParsedOperation:
    """Check everything that can be checked without the database."""
    refuse_repeated(context, "--filter", "--spec")
    kind = kinds.get(op_kind)
    filter_ = checked_object(filter_text, "--filter", JobFilter.model_fields, JobFilter.parse)
    spec = checked_object(spec_text, "--spec", kind.model_fields, kind.parse)
    return ParsedOperation.parse(op_kind, filter_, spec.to_json())
