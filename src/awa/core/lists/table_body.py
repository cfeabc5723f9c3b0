"""Distinguish the values of a table from a total, and from the rows of a second table."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from awa.core.checks import JOB_ID_MAX
from awa.core.errors import ValidationError
from awa.core.formats.files import File
from awa.core.lists.cells import Row, has_digit, name_of, number_of, text_at, width
from awa.core.lists.list_reading import Reading

NEAR: Final = 100  # a number this close to the others isn't a total, like the 3 in 1, 2, 3
FAR_BELOW: Final = 4  # a number this many times smaller than all others may be their count

_TOTAL: Final = (
    r"(?:sub|ins|gesamt|zwischen)?"
    r"(?:totaa?l[es]?|s[uo]mm?[ae]?|count|anzahl|gesamt|ergebnis|average)"
)
_TOTAL_WORD: Final = re.compile(rf"(?i)\b{_TOTAL}\b")
# `Grand total` or `Total orders:`, but no name such as `Total Oil`.
_TOTAL_LABEL: Final = re.compile(rf"\W*(?i:(?:(?:grand|sub|row)[ -])?{_TOTAL})(?: [a-z]+)*+\W*")
_WORD: Final = re.compile(r"[^\W\d]{2}")


@dataclass(slots=True)
class _Numbers:
    """What a total of the rows so far could be."""

    count: int = 0
    sum: int = 0
    low: int = JOB_ID_MAX
    high: int = 0

    def add(self, number: int) -> None:
        """Count a row. `number` is 0 for a cell that isn't a number."""
        self.count += 1
        self.sum += number
        self.low = min(self.low, number or self.low)
        self.high = max(self.high, number)


@dataclass(slots=True)
class Body:
    """The rows below a header. `column` and `totals` are the options."""

    file: File
    reading: Reading
    at: int
    """The index of the column with the values."""
    column: str | None
    totals: str | None
    _all: _Numbers = field(default_factory=_Numbers)
    _group: _Numbers = field(default_factory=_Numbers)
    """The rows since the last total."""
    _all_have_digits: bool = True
    _any_has_digits: bool = False
    _any_has_spaces: bool = False
    _has_title: bool = False
    """True if words stand above the first number of a single column."""

    def cells(self, rows: Iterator[Row]) -> Iterator[tuple[int, str]]:
        """Yield the column's cell of each row that is a value. Raises ValidationError.

        Each row is a repeated header, a total, a possible heading, a value or empty. A heading
        with values below it begins a second table, unless all rows are set apart in the same way.
        """
        above_line, above = self.reading.header or (0, [])
        heading_line = 0  # of a possible heading that no value has followed yet
        is_double_spaced = True  # an empty line has followed each row
        above_distance = 0
        title = name_of(self.reading.title)
        names = set(map(name_of, above))
        is_single_column = self.reading.width < 2 and not re.fullmatch(
            r"line|\d+", self.column or ""
        )
        is_jobs = self.reading.is_jobs  # whose kinds and queues can have any name
        for line, row in rows:
            first_line = line - "".join(row).count("\n")  # quoted cells can span lines
            distance = first_line - above_line
            has_gap = distance > 1
            is_double_spaced &= has_gap or not self._all.count
            text = text_at(row, self.at)
            number = number_of(text)
            name = name_of(text)
            if name and (name == title or (name in names and names == set(map(name_of, row)))):
                if heading_line or has_gap or not self._continues(above, row):
                    raise self._second_table(line)
                self.reading.skip("a repeated header", line)
            elif not is_jobs and self._is_total(line, number, row, above):
                self.reading.skip("a total", line)
                self._group = _Numbers()
            elif not (heading_line or number or is_jobs) and self._is_heading(row, has_gap):
                heading_line = line
                is_double_spaced = is_double_spaced and (bool(text) or distance == above_distance)
                yield line, row[self.at] if text else ""
            elif text:
                if heading_line and not is_double_spaced:
                    raise self._second_table(heading_line)
                heading_line = 0
                if number and is_single_column:
                    self._check_above(above_line, above)
                self._note(text, number)
                yield line, row[self.at]
            else:
                yield line, ""
            above_line = line
            above = row
            above_distance = distance

    def _continues(self, above: list[str], row: list[str]) -> bool:
        """Return whether a repeated header is all that divides two tables, as `cat` joins them."""
        names = self.reading.header[1] if self.reading.header else []
        is_value = (
            width(above) > 1 if self.reading.width > 1 else has_digit(text_at(above, self.at))
        )
        is_same = list(map(name_of, row)) == list(map(name_of, names))
        return is_same and (above == names or (is_value and " " not in text_at(above, self.at)))

    def _is_heading(self, row: list[str], has_gap: bool) -> bool:
        """Return whether a row is unlike the values above it, and set apart from them."""
        if not self._all.count or self.column == "line":
            return False
        if not (text := text_at(row, self.at)):
            is_alone = width(row) == 1 and not "".join(row[self.at : self.at + 1]).strip()
            return is_alone and (has_gap or "".join(row).rstrip().endswith(":"))
        is_word = self._all_have_digits and not has_digit(text)
        is_phrase = not self._any_has_spaces and " " in text
        if has_gap:
            return is_word or is_phrase or text.endswith(":")
        if width(row) == 1:
            return text.endswith(":") or (is_word and is_phrase and self._all.count > 1)
        return is_word and name_of(self.reading.title) in filter(None, map(name_of, row))

    def _check_above(self, line: int, above: list[str]) -> None:
        """Refuse the word above a number in a single column, if it can head another table."""
        text = text_at(above, self.at)
        is_word = text and not has_digit(text) and not _TOTAL_LABEL.fullmatch(text)
        if is_word and name_of(text) != name_of(self.reading.title):
            if width(above) == 1 and not self._any_has_digits:
                # The words stay values, so none is lost, but say nothing about the rows below.
                self._all = _Numbers()
                self._group = _Numbers()
                self._has_title = True
                self._all_have_digits = True
                self._any_has_spaces = False
                return
            hint = (
                f"for a header, pass its name with {self.file.option('column')}; "
                f"for a value, pass {self.file.option('column', 'line')}"
            )
            raise self.file.error("it can be a header or a value", line=line, hint=hint)

    def _note(self, text: str, number: int) -> None:
        self._all.add(number)
        self._group.add(number)
        self._all_have_digits &= has_digit(text)
        self._any_has_digits |= has_digit(text)
        self._any_has_spaces |= " " in text

    def _is_total(self, line: int, number: int, row: list[str], above: list[str]) -> bool:
        """Return whether to skip a row as a total. Without the option, such a row is refused."""
        if self.totals == "keep":
            return False
        if not number:
            return self.totals == "skip" and bool(_TOTAL_LABEL.fullmatch(text_at(row, self.at)))
        if not self._looks_like_total(number, row, row if len(row) > 1 else above):
            return False
        if self.totals != "skip":
            hint = (
                f"choose with {self.file.option('totals', 'skip')} "
                f"or {self.file.option('totals', 'keep')}"
            )
            raise self.file.error("it can be a total or a value", line=line, hint=hint)
        return True

    def _looks_like_total(self, number: int, row: list[str], labels: list[str]) -> bool:
        """A name such as `Count Basie` isn't enough: the number has to be a total too."""
        table = self._all
        group = self._group
        adds_up = number in (table.count, table.sum, group.count, group.sum)
        if _TOTAL_WORD.search("\0".join(labels)):
            first, *others = filter(str.strip, labels)
            is_bare = _TOTAL_LABEL.fullmatch(first) and not any(map(_WORD.search, others))
            return bool(is_bare) or adds_up or (table.high > 0 and number < table.low / FAR_BELOW)
        is_far = not table.low / FAR_BELOW <= number <= table.high + NEAR
        has_column = bool(self.reading.header or self.column or self._has_title)
        return adds_up and table.count > 1 and ((has_column and is_far) or not row[0].strip())

    def _second_table(self, line: int) -> ValidationError:
        hint = "keep only the table that you need, without headings or empty lines in it"
        if self.reading.width < 2:
            hint += f"; if this line is a value, pass {self.file.option('column', 'line')}"
        return self.file.error("another table seems to begin here", line=line, hint=hint)
