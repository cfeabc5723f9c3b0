"""`awa dlq …`: list, retry and purge dead letters."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final

import typer

from awa import batch
from awa.core.checks import check_queue
from awa.core.query.advising import remarks
from awa.core.units.formatting import attempts, quantity
from awa.dead_letters import service
from awa.dead_letters.service import REASONS, DeadLetterFilter
from awa.toolkit.cli.flags import Cursor, Limit, Yes, with_flags
from awa.toolkit.cli.options import refuse_repeated
from awa.toolkit.cli.output import Column, confirm
from awa.toolkit.cli.progress import progress
from awa.toolkit.cli.retries import confirm_if_copied
from awa.toolkit.cli.session import Session, in_session, require_choice, run, run_in_turn
from awa.toolkit.cli.values import past_time, start_time, wrong

app = typer.Typer(
    help="List dead letters, and choose which queues keep them. To retry them, use awa bulk retry.",
    no_args_is_help=True,
)

Queue = Annotated[str | None, typer.Option(help="Only in this queue.")]
Everything = Annotated[bool, typer.Option("--all", help="All dead letters.")]
ALL_HINT: Final = "select some of them, or add --all"


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """The options that select dead letters."""

    queue: Queue = None
    kind: Annotated[str | None, typer.Option(help="Only of this kind.")] = None
    fingerprint: Annotated[
        str | None,
        typer.Option(
            "--cause", "--fingerprint", help="Only with this cause, as shown by awa dlq depth."
        ),
    ] = None
    reason: Annotated[
        str | None,
        typer.Option(
            "--because",
            "--reason",
            metavar="CODE",
            help=f"Only dead letters with this reason, such as {', '.join(REASONS)}.",
        ),
    ] = None
    before: Annotated[
        str | None,
        typer.Option(
            metavar="DATE", help="Only dead letters from before this date, time or age (30d)."
        ),
    ] = None

    def filter(self, context: typer.Context) -> DeadLetterFilter:
        """Return the filter. Raises ValidationError."""
        refuse_repeated(
            context, "--queue", "--kind", "--cause --fingerprint", "--because --reason", "--before"
        )
        before = None if self.before is None else past_time(self.before, "--before")
        return DeadLetterFilter(self.queue, self.kind, self.fingerprint, self.reason, before)


_LETTERS: Final = (
    Column("id", "ID", right=True, plain=True),
    Column("dlq_at", "SINCE", minor=True),
    Column("kind", "KIND", plain=True),
    Column("queue", "QUEUE", plain=True),
    Column("tries", "TRY", right=True, plain=True, minor=True),
    Column("fingerprint", "CAUSE", plain=True),
    Column("error", "ERROR", elastic=True),
)
_DEPTHS: Final = (
    Column("queue", "QUEUE", plain=True),
    Column("depth", "DEPTH", right=True),
    Column("oldest_at", "OLDEST", optional=True),
    Column("newest_at", "NEWEST", minor=True),
    Column("kept", ""),
)
_GROUPS: Final = (
    Column("depth", "DEPTH", right=True),
    Column("kind", "KIND", plain=True),
    Column("fingerprint", "CAUSE", plain=True),
    Column("newest_at", "NEWEST", minor=True),
    Column("error", "ERROR", elastic=True),
)


@app.command("list")
@with_flags
def list_letters(
    context: typer.Context, *, flags: Selection, limit: Limit = 20, cursor: Cursor = None
) -> None:
    """List dead letters, newest first."""
    chosen = flags.filter(context)
    if cursor is not None:
        require_choice(context, allow_all=False)

    async def work(session: Session) -> None:
        pages = await session.parts(service.page_for_reader, chosen, limit=limit, cursor=cursor)
        for out, (rows, more, warnings) in pages:
            shown = rows if out.as_json else [_line(row) for row in rows]
            out.page(shown, _LETTERS, empty="No dead letters found.", more=more, warnings=warnings)

    run(context, work)


@app.command("depth")
@in_session
async def depth(session: Session, queue: Queue = None) -> None:
    """Show the number of dead letters by queue and cause."""
    causes = []
    for out, summary in await session.parts(service.summary, queue):
        causes = summary["causes"]
        if out.as_json:
            out.json(summary)
            continue
        nothing = "No queue keeps dead letters. To turn this on: awa dlq keep QUEUE"
        shown = [
            {**row, "kept": "" if row["enabled"] else "switched off"} for row in summary["queues"]
        ]
        out.listing(shown, _DEPTHS, empty=nothing)
        out.warn(summary.get("warnings", ()))
    if session.out.as_json:
        return
    if session.is_fleet:  # its table of queues is written last
        parts = await session.parts(service.sampled_groups, queue)
        causes = service.merged(row for _, rows in parts for row in rows)
    elif causes:
        session.out.say("")
    if causes:
        session.out.listing([line for cause in causes for line in _lines(cause)], _GROUPS, empty="")
    if causes and session.is_fleet:
        session.out.say("")


def _lines(cause: service.Group) -> list[dict[str, object]]:
    variants = [
        {"depth": message["jobs"].words(), "error": message["error"]}
        for message in cause["variants"]
    ]
    return [{**cause, **variant} for variant in variants or [{}]]


@app.command("keep")
def keep(
    context: typer.Context,
    queue: Annotated[str, typer.Argument(metavar="QUEUE", help="The queue's name.")],
    *,
    off: Annotated[bool, typer.Option("--off", help="Stop keeping dead letters.")] = False,
) -> None:
    """From now on, keep a queue's failed jobs as dead letters."""
    check_queue(queue)

    async def work(session: Session) -> None:
        words = "no longer become" if off else "become"
        for out, row in await session.parts(service.enable, queue, not off):
            out.result(row, f"Jobs of the queue {queue} that fail {words} dead letters.")

    run(context, work)


@app.command("retry")
@with_flags
def retry(
    context: typer.Context,
    job_id: Annotated[
        int | None,
        typer.Argument(
            metavar="[ID]", help="The job's id. Without it, the options select the jobs."
        ),
    ] = None,
    *,
    flags: Selection,
    everything: Everything = False,
    to_queue: Annotated[str | None, typer.Option(help="Move the jobs to this queue.")] = None,
    priority: Annotated[int | None, typer.Option(help="The new priority, 1 to 4.")] = None,
    run_at: Annotated[
        str | None, typer.Option(help="The earliest time to run, such as 2h or 2026-06-01T12:00Z.")
    ] = None,
    yes: Yes = False,
) -> None:
    """Retry one dead letter, or all that match, with all their attempts."""
    target: dict[str, Any] = {"queue": to_queue, "priority": priority}
    target["run_at"] = start_time(run_at, "--run-at")
    chosen = flags.filter(context)
    if job_id is not None and (everything or chosen != DeadLetterFilter()):
        raise wrong(
            "ID",
            "an id can't be combined with --queue, --kind, --cause, --because, --before or --all",
            "To move the retried job, use --to-queue and --priority.",
        )

    async def retry_one(letter: int, session: Session) -> None:
        await confirm_if_copied(session, letter, yes=yes)
        warnings: list[str] = []
        async with session.connection() as conn:
            job = await service.retry_one(conn, letter, **target, warn=warnings.extend)
        words = f"Job {letter} is {job.state} in the queue {job.queue}."
        result = {"id": letter, "state": str(job.state), "queue": job.queue}
        session.out.result(remarks.added(result, warnings), words)

    async def retry_many(session: Session) -> None:
        chosen.check_scope("retry", allow_all=everything, hint=ALL_HINT)
        outcome = await _confirm_and_run(session, chosen, "Retry", yes, "retry_from_dlq", **target)
        kept = outcome.operation["errored"]
        note = f" Not retried, because other jobs hold their unique keys: {kept:,}." if kept else ""
        session.out.result(
            remarks.added({"retried": outcome.changed, "kept": kept}, outcome.warnings),
            f"Retried {quantity(outcome.changed, 'dead letter')}.{note}",
        )

    if job_id is None:
        run_in_turn(context, retry_many)
    else:
        run(context, partial(retry_one, job_id))


@app.command("purge")
@with_flags
def purge(
    context: typer.Context, *, flags: Selection, everything: Everything = False, yes: Yes = False
) -> None:
    """Delete dead letters permanently."""
    chosen = flags.filter(context)

    async def work(session: Session) -> None:
        chosen.check_scope("purge", allow_all=everything, hint=ALL_HINT)
        outcome = await _confirm_and_run(session, chosen, "Permanently delete", yes, "purge_dlq")
        session.out.result(
            remarks.added({"purged": outcome.changed}, outcome.warnings),
            f"Deleted {quantity(outcome.changed, 'dead letter')}.",
        )

    run_in_turn(context, work)


async def _confirm_and_run(
    session: Session,
    chosen: DeadLetterFilter,
    action: str,
    yes: bool,
    op_kind: str,
    **spec: Any,
) -> batch.Result:
    """Ask for confirmation, then change the dead letters that were counted."""
    session.if_interrupted = "Interrupted. Nothing was changed."
    async with session.connection() as conn:
        frozen = await service.frozen(conn, chosen)
        total = await service.count_to_change(conn, frozen)
        warnings = await remarks.about(conn, None, {"queue": spec.get("queue")})
    if not yes and total:
        session.out.warn(warnings)
        confirm(session.out, f"{action} {quantity(total, 'dead letter')}?")
    session.if_interrupted = (
        "Interrupted. Some jobs were changed. Run the command again to continue."
    )
    settings = session.client.settings
    with progress(session.out, action, total=total, unit="dead letter") as bar:
        bulk = batch.Bulk(session.databases, settings, on_progress=bar.at, fleet=session.fleet)
        return await bulk.run(op_kind, frozen.for_jobs(), spec)


def _line(row: service.DeadLetter) -> Mapping[str, Any]:
    return {**row, "tries": attempts(row, separator="/")}
