"""Sort tables by a column. `?sort=queue` is ascending, `?sort=-queue` descending."""

from collections.abc import Iterable, Mapping
from typing import Any

from fastapi import Request

from awa.core.checks import PAGE_DEFAULT_ROWS, PAGE_MAX_ROWS
from awa.core.units.formatting import Count

Row = Mapping[str, Any]


def sort_of(request: Request) -> str:
    """Return the requested order, or "" for the default."""
    return request.query_params.get("sort", "")


def page_rows(request: Request, default: int = PAGE_DEFAULT_ROWS) -> int:
    """Return how many rows to read. A sorted list needs all of them, as far as possible."""
    return PAGE_MAX_ROWS if sort_of(request) else default


def sorted_by(rows: Iterable[Row], sort: str, columns: Iterable[tuple[str, ...]]) -> list[Row]:
    """Sort rows by one of the columns of the macro `table.head`. Missing values come last."""
    path = sort.removeprefix("-")
    if not path or not any(key.removeprefix("-") == path for _, key, *_ in columns):
        return list(rows)
    pairs = [(_value(row, path), row) for row in rows]
    sortable = [pair for pair in pairs if pair[0] is not None]
    sortable.sort(key=lambda pair: pair[0], reverse=sort != path)
    return [row for _, row in sortable] + [row for value, row in pairs if value is None]


def _value(value: Any, path: str) -> Any:
    for name in path.split("."):
        value = value[name]
    if isinstance(value, Count):
        return value.jobs
    if isinstance(value, Mapping):
        return sorted(map(str, value.items()))
    return value.casefold() if isinstance(value, str) else value
