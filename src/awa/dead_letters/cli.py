"""`awa dlq …`: list dead letters, and choose which queues keep them."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Final

import typer

from awa.core.checks import check_queue
from awa.core.query.redaction.shown import shown
from awa.core.units.formatting import attempts, brief
from awa.dead_letters import service
from awa.dead_letters.service import REASONS, DeadLetterFilter
from awa.toolkit.cli.flags import Cursor, Limit, with_flags
from awa.toolkit.cli.options import refuse_repeated
from awa.toolkit.cli.output import Column
from awa.toolkit.cli.session import Session, in_session, require_choice, run
from awa.toolkit.cli.values import past_time

app = typer.Typer(
    help="List dead letters, and choose which queues keep them. To retry them, use awa bulk retry.",
    no_args_is_help=True,
)

Queue = Annotated[str | None, typer.Option(help="Only in this queue.")]


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """The options that select dead letters."""

    queue: Queue = None
    kind: Annotated[str | None, typer.Option(help="Only of this kind.")] = None
    fingerprint: Annotated[
        str | None,
        typer.Option("--cause", help="Only with this cause, as shown by awa dlq depth."),
    ] = None
    reason: Annotated[
        str | None,
        typer.Option(
            "--because",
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
        refuse_repeated(context, "--queue", "--kind", "--cause", "--because", "--before")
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
    Column("args", "ARGUMENTS", elastic=True, minor=True),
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
            lines = rows if out.as_json else [_line(row) for row in rows]
            out.page(lines, _LETTERS, empty="No dead letters found.", more=more, warnings=warnings)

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


def _line(row: service.DeadLetter) -> Mapping[str, Any]:
    return {**row, "tries": attempts(row, separator="/"), "args": brief(shown(row)["args"])}
