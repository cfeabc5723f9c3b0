"""`awa worker list`: the processes that run jobs or maintenance."""

from collections.abc import Iterator
from typing import Annotated, Final

import typer

from awa.core.db.run import Row
from awa.core.engine.working import runtimes
from awa.core.settings import Settings
from awa.core.units.formatting import format_span, quantity
from awa.toolkit.cli.flags import Cursor, Limit
from awa.toolkit.cli.output import Column, StoredText, short_time
from awa.toolkit.cli.session import Session, require_choice, run
from awa.toolkit.fleet import takes_target

_COLUMNS: Final = (
    Column("host", "HOST"),
    Column("pid", "PID", right=True, plain=True),
    Column("state", "STATE"),
    Column("queues", "QUEUES"),
    Column("running", "RUNNING", right=True, optional=True),
    Column("release", "RELEASE", optional=True),
    Column("roles", "ROLES", minor=True),
    Column("version", "VERSION", minor=True),
    Column("started", "STARTED", minor=True),
    Column("last_seen", "LAST SEEN", minor=True),
    Column("id", "ID", plain=True, minor=True),
)
_EMPTY: Final = "No processes are running. To start a worker: awa worker run MODULE:CLIENT"
_page: Final = takes_target()(runtimes.page)


def list_processes(
    context: typer.Context,
    *,
    ended: Annotated[
        bool, typer.Option("--ended", help="Include processes that have stopped or died.")
    ] = False,
    limit: Limit = 100,
    cursor: Cursor = None,
) -> None:
    """List the worker and maintenance processes, newest first."""
    if cursor is not None:
        require_choice(context, allow_all=False)

    async def work(session: Session) -> None:
        stale_after_s = Settings.from_env().stale_after_s
        pages = await session.parts(
            _page, limit=limit, cursor=cursor, include_ended=ended, stale_after_s=stale_after_s
        )
        for out, (rows, more) in pages:
            lines = rows if out.as_json else [_line(row) for row in rows]
            out.page(lines, _COLUMNS, empty=_EMPTY, more=more)
            out.warn(problem for row in rows for problem in _problems(row))

    run(context, work)


def _line(row: Row) -> Row:
    state = "stale" if row["stale"] else row["state"]
    queues = [f"{queue}={slots}" for queue, slots in row["queues"].items()]
    if row["all_queues_slots"]:
        queues.append(f"all others={row['all_queues_slots']}")
        queues += [f"except {pattern}" for pattern in row["except_queues"]]
    return row | {
        "state": f"{state}, leader" if row["is_leader"] else state,
        "queues": StoredText(*queues) or None,
        "running": row["holds"] if row["holds_exact"] else f"{row['holds']:,}+",
        "version": row["version"] or None,
        "started": short_time(row["started_at"]),
        "last_seen": short_time(row["ended_at"] or row["heartbeat_at"]),
    }


def _problems(row: Row) -> Iterator[str]:
    if row["state"] != "alive":
        return
    process = f"Process {row['pid']} on {row['host']}"
    if row["stale"]:
        yield f"{process} has sent no heartbeat for {format_span(row['heartbeat_age_s'])}."
    if row["lost_slots"]:
        slots = quantity(row["lost_slots"], "slot")
        kinds = ", ".join(row["lost_kinds"])
        yield f"{process} has lost {slots} to handlers that don't return ({kinds})."
    if row["blocked_s"]:
        cause = f" by {row['blocked_by']}" if row["blocked_by"] else ""
        yield f"{process} had its event loop blocked for {format_span(row['blocked_s'])}{cause}."
