"""`awa queue …`: list, pause, resume and limit queues."""

from collections.abc import Iterator, Mapping, Sequence
from textwrap import shorten
from typing import Annotated, Any, Final

import typer

from awa import rules
from awa.core.checks import check_queue
from awa.core.fleet.shares import dividing
from awa.core.query.advising import remarks
from awa.core.units.formatting import format_span, limit_words, quantity, rate_words
from awa.core.units.formatting import rate as jobs_per_s
from awa.core.units.numbers import whole_number
from awa.core.units.rates import read_rate
from awa.queues import fleet, outlook_words, service
from awa.queues.outlook import Outlook
from awa.queues.unused import unused_queues
from awa.toolkit.cli.output import Column, Output, short_time
from awa.toolkit.cli.search import complete_queue
from awa.toolkit.cli.session import Session, in_session, run
from awa.toolkit.cli.values import wrong

app = typer.Typer(help="List, pause and limit queues.", no_args_is_help=True)


def _check_name(queue: str) -> str:
    return check_queue(queue)


QueueName = Annotated[
    str,
    typer.Argument(
        metavar="QUEUE",
        help="The queue's name.",
        autocompletion=complete_queue,
        callback=_check_name,
    ),
]
Reason = Annotated[str | None, typer.Option(help="The reason, shown in the timeline.")]

_COLUMNS: Final = (
    Column("queue", "QUEUE", plain=True),
    Column("available", "AVAIL", right=True),
    Column("scheduled", "SCHED", right=True, optional=True),
    Column("retryable", "RETRY", right=True, optional=True),
    Column("running", "RUN", right=True),
    Column("waiting_external", "WAIT", right=True, optional=True),
    Column("completed", "DONE", right=True, minor=True),
    Column("failed", "FAILED", right=True),
    Column("cancelled", "CANC", right=True, minor=True),
    Column("oldest", "OLDEST", right=True),
    Column("limits", "LIMITS", elastic=True, wrap=True),
    Column("paused", "", elastic=True, wrap=True),
)
_LIMITS: Final = ("max_running", "rate_limit", "rate_period_s")
_GROUPS: Final = {
    "Waiting": {"available": "available", "scheduled": "scheduled", "retryable": "retryable"},
    "Started": {"running": "running", "waiting_external": "waiting for a callback"},
    "Ended and still stored": {name: name for name in ("completed", "failed", "cancelled")},
}
FOLDED_MAX_NAMES: Final = 3
_ALWAYS_SHOWN: Final = frozenset({"queue", "available", "running"})


@app.command("list")
def list_queues(context: typer.Context) -> None:
    """List queues and their jobs."""
    run(context, _list)


@app.command("stats")
def stats(
    context: typer.Context,
    queue: Annotated[
        str | None,
        typer.Argument(
            metavar="[QUEUE]", help="The queue's name. Without it, all queues are listed."
        ),
    ] = None,
) -> None:
    """Show the statistics of a queue, and when its backlog will be gone."""
    if queue is None:
        run(context, _list)
        return
    check_queue(queue)

    async def work(session: Session) -> None:
        for out, (row, now) in await session.parts(fleet.outlook, queue):
            if out.as_json:
                out.json({**row, **{name: dict(now)[name] for name in Outlook.__annotations__}})
            for sentence in _sentences(row, now):
                out.literally(sentence)

    run(context, work)


def _sentences(row: Mapping[str, Any], now: Outlook) -> Iterator[str]:
    """Describe a queue. `row` has its exact counts, and `now` its outlook."""
    yield f"The queue {row['queue']} {outlook_words.summary(now)}."
    if row["paused"]:
        by = f" by {row['paused_by']}" if row["paused_by"] else ""
        reason = f": “{row['paused_reason']}”" if row["paused_reason"] else ""
        yield f"It was paused{by} at {short_time(row['paused_at'])}{reason}."
    for title, states in _GROUPS.items():
        parts = [f"{row[state]:,} {words}" for state, words in states.items() if row[state]]
        jobs = sum(row[state] for state in states)
        yield f"{title}: {quantity(jobs)} ({', '.join(parts)})." if jobs else f"{title}: none."
    if (age_s := row["oldest_available_age_s"]) is not None:
        yield f"The oldest available job has waited {format_span(age_s)}."
    yield from outlook_words.details(now)
    if now["rate_in_per_s"] is not None and now["started_per_s"] is not None:
        arrive = jobs_per_s(now["rate_in_per_s"])
        start = jobs_per_s(now["started_per_s"])
        starts = f" and started at {start}" if now["started_per_s"] else ". No starts are recorded"
        yield f"In the last minute, jobs arrived at {arrive}{starts}."
    shards = row["enqueue_shards"]
    yield f"It {limit_words(row)}" + (f", and has {shards} shards." if shards > 1 else ".")


async def _list(session: Session) -> None:
    unused = set() if session.out.as_json else await unused_queues(session.databases)
    for out, rows in await session.parts(service.stats):
        folded = [row["queue"] for row in rows if row["queue"] in unused and not _has_jobs(row)]
        lines = rows if out.as_json else [_line(row) for row in rows if row["queue"] not in folded]
        columns = list(_COLUMNS)
        if out.is_terminal and out.database is None:
            columns = [
                c for c in columns if c.key in _ALWAYS_SHOWN or any(dict(r)[c.key] for r in lines)
            ]
        if lines or not folded:
            out.listing(lines, columns, empty="There are no queues yet.")
        if folded:
            out.say(_folded_line(folded))
    if session.out.as_json:
        return
    for out, holding in await session.parts(fleet.holding_rules):
        out.warn(
            f"{rules.in_words(rule)} holds {'' if rule['held_is_exact'] else 'at least '}"
            f"{rule['held']:,} of the available jobs."
            for rule in holding
        )


@app.command("pause")
@in_session
async def pause(
    session: Session,
    queue: QueueName,
    by: Annotated[
        str | None, typer.Option("--by", help="Who paused it. Default: the database user.")
    ] = None,
    reason: Annotated[
        str | None, typer.Option(help="The reason, shown with the waiting jobs.")
    ] = None,
) -> None:
    """Pause a queue, which may be new. Running jobs finish, and new jobs wait."""
    for out, row in await session.parts(service.pause, queue, by, reason):
        out.result(row, f"The queue {queue} is paused.")


@app.command("resume")
@in_session
async def resume(session: Session, queue: QueueName, reason: Reason = None) -> None:
    """Resume a paused queue."""
    for out, row in await session.parts(service.resume, queue, reason=reason):
        out.result(row, f"The queue {queue} is resumed.")


@app.command("limit")
def limit(
    context: typer.Context,
    queue: QueueName,
    *,
    max_running: Annotated[
        str | None,
        typer.Option(
            metavar="N|off",
            help="Maximum number of running jobs, for all workers together, or off.",
        ),
    ] = None,
    rate: Annotated[
        str | None,
        typer.Option(
            metavar="RATE|off",
            help="Maximum rate at which jobs are started: 100/s, 20/min, 1000/h, 5/10s, or off.",
        ),
    ] = None,
    reason: Reason = None,
) -> None:
    """Show or set the limits of a queue for all workers together. Running jobs finish."""
    changes = _limits(max_running, rate)

    async def work(session: Session) -> None:
        parts: Sequence[tuple[Output, Any]]
        if changes:
            checked = service.queue_limits(**changes)
            divided_by = dividing(session.databases, checked)
            parts = await session.parts(
                service.set_limits, queue, checked, reason=reason, divided_by=divided_by
            )
        else:
            parts = await session.parts(service.stats_of, queue)
        shares = await session.parts(service.share_words, queue)
        for out, row in parts:
            limits = {name: dict(row)[name] for name in _LIMITS}
            result = remarks.added({"queue": queue, **limits}, row.get("warnings", ()))
            out.result(result, f"The queue {queue} {limit_words(limits)}.")
        for out, words in shares:
            if words:
                out.say(words)

    run(context, work)


def _limits(max_running: str | None, rate: str | None) -> dict[str, Any]:
    """Return the options as arguments of `set_queue_limits`."""
    changes: dict[str, Any] = {}
    if max_running is not None:
        max_running = max_running.strip().lower()
        if max_running != "off" and whole_number(max_running) is None:
            message = f"--max-running is {max_running!r}, expected a number or off"
            raise wrong("--max-running", message)
        changes["max_running"] = whole_number(max_running)
    if rate is not None and rate.strip().lower() == "off":
        changes["rate_limit"] = None
    elif rate is not None:
        changes["rate_limit"], changes["rate_period_seconds"] = read_rate(rate, field="rate")
    return changes


def _line(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the row of a table."""
    age_s = row["oldest_available_age_s"]
    by = f" by {row['paused_by']}" if row["paused_by"] else ""
    reason = f": {shorten(row['paused_reason'], 40)}" if row["paused_reason"] else ""
    return {
        **row,
        "oldest": None if age_s is None else format_span(age_s),
        "limits": _short_limits(row),
        "paused": f"paused{by}{reason}" if row["paused"] else "",
    }


def _has_jobs(row: Mapping[str, Any]) -> bool:
    return any(row[state] for states in _GROUPS.values() for state in states)


def _folded_line(names: Sequence[str]) -> str:
    named = ", ".join(names[:FOLDED_MAX_NAMES])
    if len(names) > FOLDED_MAX_NAMES:
        named += ", … (--json lists all)"
    return f"{quantity(len(names), 'queue')} without jobs, settings or workers: {named}"


def _short_limits(row: Mapping[str, Any]) -> str:
    running = [f"{row['max_running']} at once"] if row["max_running"] else []
    rate = [rate_words(row["rate_limit"], row["rate_period_s"])] if row["rate_limit"] else []
    return ", ".join(running + rate)
