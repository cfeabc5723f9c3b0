"""Report retention periods on which the processes disagree."""

from collections.abc import Iterator

from awa.core.checks import APP_DEFAULT
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.engine.maintaining.retention import variable
from awa.core.units.formatting import format_span
from awa.monitoring.findings import Finding, Severity


def query() -> Query[list[Row]]:
    """Return the query for `about_disputes`."""
    return Query("diagnosing/disputed_retention", {}, list)


def about_disputes(disputes: list[Row]) -> Iterator[Finding]:
    """Report each period that a process sets to less than is in force."""
    for row in disputes:
        name = variable(row["period"])
        process = _process(row["example"], row["app"])
        yield Finding(
            "retention_disputed",
            Severity.WARNING,
            f"The processes disagree about {name}",
            f"The period stays at {format_span(row['in_force_s'])}, although {process} sets "
            f"{format_span(row['keep_s'])}: {_obstacle(row)}.",
            "The period applies to all applications in this database. To shorten it, set the same "
            "value in every process with maintenance. Otherwise remove the shorter value.",
            subject=name,
        )


def _obstacle(row: Row) -> str:
    if row["other_example"] is None:
        return "no running process has maintenance"
    other = _process(row["other_example"], row["other_app"])
    if not row["is_other_alive"]:
        return f"{other} has stopped less than ten minutes ago, and may be restarting"
    if row["other_keep_s"] is None:
        return f"{other} has maintenance, and doesn't set it"
    return f"{other} sets {format_span(row['other_keep_s'])}"


def _process(address: str, app: str | None) -> str:
    return f"process {address}" + ("" if app in (None, APP_DEFAULT) else f" of {app}")
