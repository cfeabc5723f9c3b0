"""`awa status`: the jobs and the health of each database, and the totals of a fleet."""

import asyncio
from typing import Any, Final

import typer

from awa import queues
from awa.core.db.run import Row
from awa.core.errors import AwaError
from awa.core.settings import Settings
from awa.core.units.formatting import format_span
from awa.monitoring import fleet
from awa.monitoring.findings import Finding, Severity, in_numbers
from awa.toolkit.cli.fleet import DATABASE_COLUMN, check_all_done
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Column, Output
from awa.toolkit.cli.session import Session, connections, hiding_secrets, run, whole_fleet
from awa.toolkit.fleet import Target

_COLUMNS: Final = (
    Column("health", "HEALTH"),
    Column("available", "AVAIL", right=True),
    Column("running", "RUN", right=True),
    Column("failed", "FAILED", right=True),
    Column("rate", "DONE/S", right=True),
    Column("oldest", "OLDEST", right=True),
    Column("workers", "WORKERS", right=True),
)
_NAMED_CODES: Final = ("breaker_open", "flood", "dominating_tag", "dominating_context")
_EMPTY: Final = dict.fromkeys(column.key for column in _COLUMNS)


@hiding_secrets()
def status(context: typer.Context) -> None:
    """Show the jobs, workers and health of each database, and when backlogs will be gone."""
    options = options_of(context)
    if not (urls := whole_fleet(options, quiet=True)):
        run(context, _show_one, must_fit=False)  # also with the schema of another version
        return
    overview, errors = asyncio.run(_status(connections(urls), None))
    parts = overview["databases"]
    down = overview["unreachable"]
    rows = [
        (_EMPTY | {"health": "unavailable"} if name in down else _database_row(parts[name]))
        | {"database": name}
        for name in urls
    ]
    total_health = f"without {', '.join(down)}" if down else overview["diagnosis"]["severity"]
    rows.append(_row_of_counts(overview) | {"database": "total", "health": total_health})
    if parts:
        _show(Output(as_json=options.as_json), overview, rows, DATABASE_COLUMN)
    check_all_done(list(urls), errors)


async def _show_one(session: Session) -> None:
    overview, _ = await session.call(_status, session.out.database)
    _show(session.out, overview, [_database_row(overview)])


async def _status(target: Target, name: str | None) -> tuple[Row, dict[str, AwaError]]:
    return await fleet.status(target, name, stale_after_s=Settings.from_env().stale_after_s)


def _show(out: Output, overview: Row, rows: list[Row], *first: Column) -> None:
    if out.as_json:
        out.json(overview)
        return
    out.listing(rows, (*first, *_COLUMNS), empty="")
    for database, part in overview.get("databases", {None: overview}).items():
        for queue in part["backlog"]:
            name = queue["queue"] + (f" in {database}" if database else "")
            out.literally(f"{name} ({queue['available'].words()} waiting) {queues.summary(queue)}.")
    findings = overview["diagnosis"]["findings"]
    titles = (f"{finding.title}." for finding in findings if _holds_jobs_back(finding))
    out.warn(dict.fromkeys(titles))  # each title once, in order
    # The jobs of such a kind are scheduled, so no column counts them.
    out.warn(f"{crash.title}. {crash.detail}" for crash in findings if crash.code == "kind_crashes")
    if overview["diagnosis"]["severity"] != Severity.OK:
        counts = in_numbers([finding for finding in findings if finding.needs_attention])
        out.say(f"\n{counts}. For details, run: awa doctor")


def _holds_jobs_back(finding: Finding) -> bool:
    return finding.code in _NAMED_CODES or (
        finding.code == "rule_active" and not finding._is_routine
    )


def _database_row(overview: Row) -> dict[str, Any]:
    oldest = overview["oldest_waiting"]
    return _row_of_counts(overview) | {
        "health": overview["diagnosis"]["severity"],
        "oldest": oldest and format_span(oldest["age_s"]),
        "workers": overview["runtimes"]["workers"],
    }


def _row_of_counts(overview: Row) -> dict[str, Any]:
    counts = {state: count.words() for state, count in overview["totals"].items()}
    return _EMPTY | counts | {"rate": overview["throughput"]["completed_per_s"]}
