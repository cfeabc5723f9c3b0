"""Read queues in one database, or in all databases of a fleet."""

from collections.abc import Collection
from typing import Any, Final

from awa import rules
from awa.core.db.run import Connection, Row
from awa.core.fleet.gather import Gathered, gather, is_fleet
from awa.core.paging import BY_NAME
from awa.core.units.formatting import known_sum, totals_by_key
from awa.queues import read, service
from awa.toolkit import merge
from awa.toolkit.fleet import Target, takes_target

_RATES: Final = ("rate_in_per_s", "rate_out_per_s", "failed_per_s")


async def page(
    target: Target,
    *,
    limit: int,
    cursor: str | None = None,
    search: str | None = None,
    without: Collection[str] = (),
) -> tuple[list[read.Queue], str | None]:
    """Return queues by name, as `read.page` does. A fleet's rows are totals."""
    # The databases of a fleet may have different collations.
    options: Row = {"cursor": cursor, "search": search, "without": without}
    options["bytewise"] = is_fleet(target)
    pages = await gather(target, lambda _, conn: read.page(conn, limit=limit, **options))
    one_page = merge.page(BY_NAME, "queue", rows=merge.rows_by("queue", _total))
    return pages.check().merged(lambda parts: one_page(parts, limit))


def _total(parts: Gathered[Row]) -> Row:
    rows = parts.results.values()
    return {
        "queue": merge.first(parts)["queue"],
        "depth": totals_by_key(row["depth"] for row in rows),
        **{name: known_sum(row[name] for row in rows) for name in _RATES},
        "databases": parts.results,
    }


@takes_target()
async def outlook(conn: Connection, queue: str) -> tuple[service.QueueStats, read.QueueDetail]:
    """Return the exact counts of a queue, and its workers and rates. Raises NotFound."""
    return await service.stats_of(conn, queue), await read.detail(conn, queue)


@takes_target()
async def holding_rules(conn: Connection) -> list[Any]:
    """Return the rules that hold available jobs."""
    return [rule for rule in await rules.in_force(conn) if rule["held"]]
