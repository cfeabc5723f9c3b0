"""The list of queues of one database, or their totals across a fleet."""

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from awa.core.db.run import Row
from awa.core.fleet.gather import Databases
from awa.core.formatting import known_sum, totals_by_key
from awa.core.paging import BY_NAME
from awa.queues import read
from awa.toolkit.fleet import each, either

_RATES: Final = ("rate_in_per_s", "rate_out_per_s", "failed_per_s")


async def _page(databases: Databases, *, limit: int, **wanted: Any) -> tuple[list[Row], str | None]:
    pages = await each(databases, partial(read.page, limit=limit, bytewise=True, **wanted))
    parts: dict[str, dict[str, Row]] = {}
    for name, (rows, _) in pages.items():
        for row in rows:
            parts.setdefault(row["queue"], {})[name] = row
    shown = sorted(parts)[:limit]
    more = len(parts) > limit or any(cursor for _, cursor in pages.values())
    return [_total(queue, parts[queue]) for queue in shown], BY_NAME.encode(
        shown[-1]
    ) if more else None


def _total(queue: str, parts: Mapping[str, Row]) -> Row:
    return {
        "queue": queue,
        "depth": totals_by_key(row["depth"] for row in parts.values()),
        **{name: known_sum(row[name] for row in parts.values()) for name in _RATES},
        "databases": parts,
    }


page: Final = either(read.page, _page)
