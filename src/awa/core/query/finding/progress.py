"""Count the rows that searches have read, for a caller that shows their progress."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final


@dataclass(slots=True)
class SearchProgress:
    """About how many rows have been read, in all databases."""

    rows: int = 0


_searched: Final = ContextVar[SearchProgress | None]("awa_searched", default=None)


@contextmanager
def watching() -> Iterator[SearchProgress]:
    """Count the rows of the searches in this block."""
    searched = SearchProgress()
    token = _searched.set(searched)
    try:
        yield searched
    finally:
        _searched.reset(token)


def advance(rows: int) -> None:
    """Report that a search has read another range of rows."""
    if (searched := _searched.get()) is not None:
        searched.rows += rows
