"""Compare the connections that the running workers may open with the limits of the database."""

from typing import Final

from awa.core.db import run
from awa.core.db.budget import PROCESS_MIN_CONNECTIONS
from awa.core.db.run import Connection, Row
from awa.core.settings import BUDGET_MIN_CONNECTIONS
from awa.core.units.formatting import quantity
from awa.monitoring.findings import Finding, Severity

RELEASES_IN_DEPLOY: Final = 2
# The part of a limit that a proposed budget leaves to the application and `awa serve`.
APPLICATION_SHARE: Final = 0.5


async def about_connections(conn: Connection, stale_after_s: float) -> list[Finding]:
    """Return a finding for the limit with the least room, if workers are running."""
    params = {"stale_s": stale_after_s}
    tightest = await run.row(conn, "diagnosing/tightest_connection_limit", params)
    if tightest is None:
        return []
    allowed = tightest["allowed"]
    bound = tightest["bound"]
    in_deploy = RELEASES_IN_DEPLOY * bound
    owner = "the server" if tightest["name"] is None else "the {scope} {name}".format(**tightest)
    title = (
        f"{quantity(tightest['workers'], 'worker')} may open {bound} connections, or {in_deploy} "
        f"during a deploy, and {owner} allows {allowed}"
    )
    detail = "Your application, the console and handlers that use the client need connections too."
    if unknown := tightest["not_counted"]:
        processes = quantity(unknown, "process")
        detail += f" Not counted: {processes} behind a pooler."
    if in_deploy < allowed:
        return [Finding("connections", Severity.OK, title, detail)]
    return [Finding("connection_limit", Severity.WARNING, title, detail, _next_step(tightest))]


def _next_step(limit: Row) -> str:
    least = max(BUDGET_MIN_CONNECTIONS, PROCESS_MIN_CONNECTIONS * limit["processes"])
    workers = RELEASES_IN_DEPLOY * limit["workers"]
    if least * workers >= limit["allowed"]:
        remedy = "Raise the limit, or connect through PgBouncer."
        if least * limit["workers"] < limit["allowed"]:
            remedy += " Or use that setting, and stop each worker before its successor starts."
        return f"Even with AWA_MAX_CONNECTIONS={least}, a deploy needs {least * workers}. {remedy}"
    budget = max(least, int(limit["allowed"] * (1 - APPLICATION_SHARE)) // workers)
    return f"Set AWA_MAX_CONNECTIONS={budget} for each worker, or raise the limit."
