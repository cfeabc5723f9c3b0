"""Combine the results of a fleet's databases into one. Pass these to `takes_target`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from awa.core import lazy
from awa.core.fleet.gather import Gathered, is_fleet
from awa.core.job import Job
from awa.core.states import JobState

if TYPE_CHECKING:
    from awa.core.db.run import Row
    from awa.core.paging import Cursor
    from awa.core.query.advising import remarks
else:
    remarks = lazy.module("awa.core.query.advising.remarks")


Lists: TypeAlias = Mapping[str, Iterable[Mapping[str, Any]]]
"""The rows of each database."""

_FLAGS: Final = ("paused", "held", "enabled", "dlq_enabled")
# How a column is combined. Other columns have the value of the first database.
_COMBINED: Final[Mapping[str, Callable[..., Any]]] = {
    **dict.fromkeys([*(state.value for state in JobState), "depth"], sum),
    **dict.fromkeys(["oldest_available_at", "oldest_at"], min),
    **dict.fromkeys(["oldest_available_age_s", "newest_at"], max),
    **dict.fromkeys(_FLAGS, all),
}


class Listed[T](list[T]):
    """Rows of several databases. `unreachable` has the errors of those whose rows are missing."""

    def __init__(self, rows: Iterable[T], unreachable: dict[str, str]) -> None:
        super().__init__(rows)
        self.unreachable = unreachable


def listed[T](
    page: tuple[list[T], str | None], outcome: Gathered[Any]
) -> tuple[Listed[T], str | None]:
    """Add the unreachable databases to a page of rows and its cursor."""
    return Listed(page[0], outcome.unreachable), page[1]


async def pages[T](
    read: Callable[..., Awaitable[tuple[list[T], str | None]]], limit: int
) -> list[T]:
    """Call `read(cursor=…)` until there are `limit` rows or no more pages."""
    rows, cursor = await read(cursor=None)
    while cursor and len(rows) < limit:
        more, cursor = await read(cursor=cursor)
        rows += more
        if isinstance(rows, Listed) and isinstance(more, Listed):
            rows.unreachable |= more.unreachable
    del rows[limit:]
    return rows


def first[T](outcome: Gathered[T]) -> T:
    """Return the result of the first database."""
    return next(iter(outcome.results.values()))


def by_database(outcome: Gathered[Any]) -> Row:
    """Return the result of each of the `databases`, and the `unreachable` ones."""
    return {"databases": outcome.results, "unreachable": outcome.unreachable}


def total(outcome: Gathered[int]) -> int:
    """Return the sum. A number can't show that a database is missing, so that is an error."""
    changed = sum(outcome.results.values())
    outcome.check_all(f"changed in the other databases: {changed:,}; repeat the call later")
    return changed


def row(outcome: Gathered[Row]) -> Row:
    """Return the totals, with the row of each of the `databases` and the `unreachable` ones."""
    rows = list(outcome.results.values())
    totals = {
        name: combine(parts) for name, combine in _COMBINED.items() if (parts := values(rows, name))
    }
    if outcome.unreachable:  # the flag may be false there
        totals |= {name: None for name in _FLAGS if totals.get(name)}
    shared = {name: value for name, value in rows[0].items() if name != "warnings"}
    combined = shared | totals | by_database(outcome)
    return remarks.added(combined, remarks.of_setting(outcome.results))


def rows_by(
    column: str, combine: Callable[[Gathered[Row]], Row] = row
) -> Callable[[Gathered[Any]], Listed[Row]]:
    """Combine the rows that have the same value in a column, and sort them by it."""

    def merge(outcome: Gathered[Any]) -> Listed[Row]:
        parts = parts_by(column, outcome.results)
        rows = (combine(Gathered(parts[value], outcome.errors)) for value in sorted(parts))
        return Listed(rows, outcome.unreachable)

    return merge


def page(
    cursor: Cursor[Any],
    *key: str,
    descending: bool = False,
    rows: Callable[[Gathered[Any]], list[Row]] = lambda outcome: labelled(outcome.results),
) -> Callable[[Gathered[Any], int], tuple[Listed[Row], str | None]]:
    """Merge pages that are sorted by the `key` columns, and return the next cursor as well."""

    def merge(outcome: Gathered[Any], limit: int) -> tuple[Listed[Row], str | None]:
        lists = Gathered(
            {name: items for name, (items, _) in outcome.results.items()}, outcome.errors
        )
        merged = sorted(rows(lists), key=itemgetter(*key), reverse=descending)
        listed = Listed(merged[:limit], outcome.unreachable)
        has_more = len(merged) > limit or any(more for _, more in outcome.results.values())
        return listed, cursor.encode(itemgetter(*key)(listed[-1])) if has_more else None

    return merge


def jobs(outcome: Gathered[list[Job[Any]]], limit: int) -> Listed[Job[Any]]:
    """Return jobs by descending id: database by database, and newest first in each."""
    merged = sorted((job for part in outcome.results.values() for job in part), key=lambda j: -j.id)
    # Old ids can repeat, and the next page begins below the last id.
    least = merged[:limit][-1].id if merged else 0
    return Listed([job for job in merged if job.id >= least], outcome.unreachable)


def labelled(lists: Lists) -> list[Row]:
    """Return all rows. In a fleet, each has the name of its `database`."""
    return [
        dict(row, database=name) if is_fleet(lists) else dict(row)
        for name, rows in lists.items()
        for row in rows
    ]


def parts_by(column: str, lists: Lists) -> dict[Any, dict[str, Any]]:
    """Return the row of each database for each value of a column."""
    parts: dict[Any, dict[str, Any]] = {}
    for name, rows in lists.items():
        for row in rows:
            parts.setdefault(row[column], {})[name] = row
    return parts


def values(rows: Iterable[Mapping[str, Any]], column: str) -> list[Any]:
    """Return the values of a column, without nulls."""
    return [row[column] for row in rows if row.get(column) is not None]
