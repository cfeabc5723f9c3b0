"""Report retention periods on which the processes disagree."""

from collections.abc import Iterator

from psycopg.types.json import Jsonb

from awa.core.checks import APP_DEFAULT
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.engine.maintaining.retention import SETTINGS, variable
from awa.core.settings import Settings
from awa.core.units.formatting import format_span
from awa.monitoring.findings import Finding, Severity


def query() -> Query[list[Row]]:
    """Return the query for `about_disputes`."""
    settings = Settings()
    defaults = {
        period: getattr(settings, name) * unit_s for period, (name, unit_s) in SETTINGS.items()
    }
    return Query("diagnosing/disputed_retention", {"defaults": Jsonb(defaults)}, list)


def about_disputes(disputes: list[Row]) -> Iterator[Finding]:
    """Report each period that a process sets to less than the others expect."""
    for row in disputes:
        name = variable(row["period"])
        process = _process(row["example"], row["app"])
        keep = format_span(row["keep_s"])
        if row["keep_s"] < row["in_force_s"]:
            detail = f"stays at {format_span(row['in_force_s'])}, although {process} sets {keep}:"
            otherwise = "remove the shorter value"
        else:
            detail = f"is shorter than its default, because {process} sets {keep}. But"
            otherwise = "set the longer period in any of them"
        yield Finding(
            "retention_disputed",
            Severity.WARNING,
            f"The processes disagree about {name}",
            f"The period {detail} {_obstacle(row)}.",
            "The period applies to all applications in this database. To shorten it, set the same "
            f"value in every process with maintenance. Otherwise {otherwise}.",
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
