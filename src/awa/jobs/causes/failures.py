"""Group the failed jobs of a database by their error."""

from awa.core.db.run import Connection, Row
from awa.core.query.advising import remarks
from awa.core.query.finding import causes
from awa.toolkit.fleet import takes_target


@takes_target()
async def failure_causes(
    conn: Connection, *, queue: str | None, kind: str | None
) -> tuple[list[Row], list[str]]:
    """Return the groups for `causes.merged`, and remarks if there are none."""
    rows = await causes.groups(conn, queue=queue, kind=kind)
    terms = {name: value for name, value in (("queue", queue), ("kind", kind)) if value is not None}
    return rows, [] if rows else await remarks.about(conn, terms)
