"""Describe how a list file was read, for previews."""

import re
from collections import Counter
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from awa.core.errors import shortened
from awa.core.lists.cells import Row
from awa.core.units.formatting import plural, quantity

SHOWN_MAX_LINES: Final = 5
NAME_MAX_CHARS: Final = 40
_NAME: Final = re.compile(r"[^@\d][^@]*$")  # errors list these, but never values


@dataclass(slots=True)
class Reading:
    """The values of a list, where they came from, and the lines that were skipped."""

    noun: str
    values: dict[str, None] = field(default_factory=dict)
    """The distinct values, in order."""
    head: list[Row] = field(default_factory=list)
    """The first rows of a table."""
    header: Row | None = None
    index: int | None = None
    """The position of the column, or None if every item is a value."""
    whole_lines: bool = False
    """Each line is one value, whatever separators it contains."""
    sheet: str = ""
    key: str = ""
    """The key of the values in JSON objects."""
    _skipped: Counter[str] = field(default_factory=Counter)
    _first_skipped: dict[str, list[int]] = field(default_factory=dict)

    def skip(self, category: str, line: int) -> None:
        """Note that a line, or an item in it, gave no value."""
        self._skipped[category] += 1
        if self._skipped[category] <= SHOWN_MAX_LINES:
            self._first_skipped.setdefault(category, []).append(line)

    def gave_value(self, line: int, index: int) -> bool:
        """Return whether a cell of the first rows was read."""
        is_total = line in self._first_skipped.get("a total", ())
        is_body = line > (self.header[0] if self.header else 0)
        return self.index in (index, None) and is_body and not is_total

    def filter(self, path: str | None) -> dict[str, Any]:
        """Return the filter field for the values of the argument `path`, or else for job ids."""
        if path is None:
            return {"ids": list(map(int, self.values))}
        return {"args_in": {"path": path, "values": list(self.values)}}

    @property
    def title(self) -> str:
        """The name of the column, or nothing."""
        cells = self.header[1][self.index :] if self.header else []
        return cells[0].strip() if cells else ""

    @property
    def width(self) -> int:
        """The number of names in the header."""
        return sum(bool(cell.strip()) for cell in self.header[1]) if self.header else 0

    @property
    def is_jobs(self) -> bool:
        """True for a table of jobs, whose kinds and queues can have any name."""
        return bool(self.header) and "kind" in map(str.lower, self.names)

    @property
    def names(self) -> list[str]:
        """The cells of the header, or else of the row that looks most like one."""
        rows = [self.header] if self.header else self.head[:SHOWN_MAX_LINES]
        filled = ([cell.strip() for cell in row if cell.strip()] for _, row in rows)
        return max((row for row in filled if all(map(_NAME.match, row))), key=len, default=[])

    @property
    def sentence(self) -> str:
        """Such as "Read 3,000 values from column 2, `customer_id`; skipped the title in line 1"."""
        parts = [f"Read {quantity(len(self.values), self.noun)}{self._source()}"]
        parts += [f"skipped {category} in {self._lines(category)}" for category in self._skipped]
        return " ".join([f"{'; '.join(parts)}.", *self._about_first_line()])

    def _source(self) -> str:
        sheet = f" of the sheet {_quoted(self.sheet)}" if self.sheet else ""
        if self.key:
            return f" from the key {_quoted(self.key)}"
        if self.index is None:
            return f" from all cells{sheet}" if self.head else ""
        title = _quoted(self.title) if self.header else "without a header"
        if self.whole_lines:
            return f" from whole lines, {'below ' if self.header else ''}{title}"
        return f" from column {self.index + 1}{sheet}, {title}"

    def _lines(self, category: str) -> str:
        lines = dict.fromkeys(self._first_skipped[category])
        more = self._skipped[category] - SHOWN_MAX_LINES
        rest = f" and {more:,} more" if more > 0 else ""
        return f"{plural('line', len(lines))} {', '.join(map(str, lines))}{rest}"

    def _about_first_line(self) -> list[str]:
        has_digit = [bool(re.search(r"\d", value)) for value in islice(self.values, 2)]
        if self.header or self.index is None or has_digit != [False, True]:
            return []
        return [
            "The first line counts as a value. If it is a header, choose its name as the column."
        ]


def _quoted(text: str) -> str:
    shown = shortened(text, NAME_MAX_CHARS)
    return f"`{shown}`" if shown.isprintable() else ascii(shown)
