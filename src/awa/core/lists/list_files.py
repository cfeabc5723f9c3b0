"""Read a list of values or job ids from a file, by the rules in docs/reference/lists.md."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from awa.core.checks import JOB_ID_MAX
from awa.core.errors import ValidationError
from awa.core.formats.files import File
from awa.core.formats.tables import unprotected
from awa.core.lists import cells, literals, printouts, records, workbooks
from awa.core.lists.cells import Row, has_digit, name_of, number_of, text_at, width
from awa.core.lists.list_reading import Reading
from awa.core.lists.printouts import HEAD_ROWS, NO_SEPARATOR
from awa.core.lists.table_body import Body
from awa.core.query import listed

_NUMBERS: Final = re.compile(r"(?!\d{1,3}( \d{3})+$)\d++(?:,? \d++)++")  # but not 17 000
_VALUE: Final = re.compile(r"[\d@]")
_OF_JOBS: Final = re.compile(r"(?i)(?=.*job)\D+")
_PROTECTED: Final = re.compile(r'^="(.*)"$')
_ID_WITH_PUNCTUATION: Final = re.compile(r"\W*+(\d++|\d{1,3}(?:\W\d{3})++)\W*+")
Cells = Iterator[tuple[int, str]]


@dataclass(frozen=True, slots=True)
class ListReader:
    """Reads values of the argument `path`, or else job ids. The other fields are the options."""

    file: File
    path: str | None = None
    column: str | None = None
    sheet: str | None = None
    totals: str | None = None
    near_matches: str | None = None
    limits: cells.Limits = field(default=cells.FILE_LIMITS, kw_only=True)

    def read(self) -> Reading:
        """Return the values, and how they were found. Raises ValidationError."""
        reading = Reading("value" if self.path else "job id")
        for count, (line, cell) in enumerate(self._cells(reading), 1):
            records.check_count(self.file, count, self.limits.lines)
            if not (value := self._value(line, cell)) or value in reading.values:
                reading.skip("repeated values" if value else "empty cells", line)
            elif len(reading.values) < listed.LIST_MAX_COUNT:
                reading.values[value] = None
            else:
                raise self.file.error(f"it has more than {len(reading.values):,} values; split it")
        if not reading.values:
            raise self.file.error("it has no values")
        return reading

    def _cells(self, reading: Reading) -> Cells:
        """Recognise the format, the most distinctive first, and return the cells with values."""
        if self.file.is_named(*workbooks.SUFFIXES):
            return self._of_table(reading, self._sheet(reading))
        text = printouts.without_markup(self._text())
        if (parsed := self._bracketed(text)) is not None:
            return self._of_brackets(reading, parsed)
        printouts.check_lines(self.file, text, self.limits.row_chars)
        # Excel reads the separator from a first line such as "sep=;".
        if declared := re.match(r'(?i)"?sep=([^"\n])"?(?=\n)', text):
            rows = self._split(text[declared.end() :], declared[1])
            return self._of_table(reading, rows)
        if self.column == "line":
            reading.whole_lines = True
            return self._of_table(reading, self._split(text, NO_SEPARATOR))
        if self.column is None and _NUMBERS.fullmatch(text.strip()):
            return ((1, number[0]) for number in re.finditer(r"\d+", text))
        if (aligned := printouts.aligned(text)) is not None:
            return self._of_table(reading, aligned)
        text = printouts.with_index_named(text)
        separators = [NO_SEPARATOR, *filter(text.__contains__, printouts.SEPARATORS)]
        separators += (rare for rare in printouts.RARE_SEPARATORS if self._divides(text, rare))
        separator = max(separators, key=lambda candidate: self._rank(text, candidate))
        return self._of_table(reading, self._split(text, separator))

    def _text(self) -> str:
        text = self.file.text(self.limits.text_chars).rstrip("\x1a")
        if text.startswith("{\\rtf"):
            raise self.file.error("it is rich text (RTF)", hint="save it as plain text")
        if text.count("\n") > self.limits.lines:
            problem = f"it has more than {self.limits.lines:,} lines"
            raise self.file.error(problem, hint=self.file.size_hint)
        return text

    def _split(self, text: str, separator: str, *, strict: bool = True) -> Iterator[Row]:
        return printouts.split(self.file, text, separator, self.limits.row_chars, strict=strict)

    def _bracketed(self, text: str) -> records.Items | None:
        """Return the documents of a text that is JSON, or has brackets around all its values."""
        if not records.START.match(text):
            return None if self.column == "line" else literals.read(self.file, text)
        self.file.check_items(text, self.limits.json_items)
        try:
            return records.documents(self.file, text, self.limits.lines)
        except ValidationError:
            if (parsed := literals.read(self.file, text)) is None:
                raise
            return parsed

    def _of_brackets(self, reading: Reading, parsed: records.Items) -> Cells:
        nested = self.column or self.path
        lengths = {len(value) if isinstance(value, list) else 0 for _, value in parsed}
        items = records.items_of(
            self.file,
            parsed,
            lambda candidates: bool(self._named(records.keys_of(candidates, nested))),
            self.limits.lines,
        )
        if keys := records.keys_of(items, nested):
            if len(named := self._named(keys)) != 1:
                raise self._column_error(
                    f"{len(named) or 'none'} of its keys have the expected name", keys
                )
            reading.key = keys[named[0]]
            reading.key += f".{self.path}" if reading.key == "args" and self.path else ""
            items = [(line, records.value_at(item, reading.key)) for line, item in items]
        elif len(parsed) > 1 and len(lengths) == 1 and min(lengths) > 1:
            return self._of_table(reading, self._rows_in_brackets(parsed))
        elif any(isinstance(item, list) and item[1:] for _, item in items):
            return self._of_table(reading, self._rows_in_brackets(items))
        return (cell for line, item in items for cell in records.texts(self.file, line, item))

    def _rows_in_brackets(self, items: records.Items) -> Iterator[Row]:
        for number, (line, item) in enumerate(items, 1):  # they may share a line
            row = item if isinstance(item, list) else [item]
            yield number, [records.text_of(self.file, line, cell) for cell in row]

    def _sheet(self, reading: Reading) -> Iterator[Row]:
        sheets = workbooks.sheets(self.file, self.limits.workbook_bytes)
        heads = {name: _head(rows()) for name, rows in sheets.items() if self.sheet in (None, name)}
        used = [name for name, head in heads.items() if head]
        if len(names := [name for name in used if self._headers(heads[name])] or used) != 1:
            hint = f"choose one with {self.file.option('sheet')}: {', '.join(map(repr, sheets))}"
            raise self.file.error(f"{len(names)} of its sheets could be the list", hint=hint)
        reading.sheet = names[0]
        return sheets[reading.sheet]()

    def _rank(self, text: str, separator: str) -> tuple[int, ...]:
        """Prefer the separator that sets the column's name apart, or else splits most lines."""
        head = _head(self._split(text, separator, strict=False))
        splits = (0, sum(len(row) > 1 for _, row in head), separator != NO_SEPARATOR)
        return max(((width(row), len(row)) for (_, row), _ in self._headers(head)), default=splits)

    def _divides(self, text: str, separator: str) -> bool:
        """Return whether a separator gives even rows, of which only the first names the column."""
        first = text.lstrip()[:4096].partition("\n")[0]
        if has_digit(first) or width(names := first.split(separator)) < 2 or not self._named(names):
            return False
        head = _head(self._split(text, separator, strict=False))
        is_even = len({len(row) for _, row in head}) == 1
        return len(head) > 1 and is_even and len(self._headers(head)) == 1

    def _headers(self, rows: list[Row]) -> list[tuple[Row, int]]:
        """Return the cells that name the column, in the widest rows that have one."""
        named = [(row, at) for row in rows for at in self._named(row[1])]
        widest = max((width(row) for (_, row), _ in named), default=0)
        return [(row, at) for row, at in named if width(row[1]) == widest]

    def _named(self, row: list[str]) -> list[int]:
        """Return the indexes of the cells that have the best of the column's expected names."""
        names = list(map(name_of, row))
        number = number_of(self.column or "")
        if self.column and not number and self.column != "line":
            titles = [self.column]
        elif self.path is None:
            titles = ["job_id", "job_ids", "id", "ids", "job"]
        elif "args" in names or {"kind", "queue"} <= set(names):  # the other columns are the job's
            titles = [f"args.{self.path}", "args"]
        else:
            titles = [f"args.{self.path}", self.path]
        best = next(filter(names.__contains__, map(name_of, titles)), None)
        return [at for at, name in enumerate(names) if name == best and number in (0, at + 1)]

    def _locate(self, reading: Reading) -> int:
        """Return the position of the column, and note the header if there is one."""
        headers = self._headers(reading.head)
        (_, first) = reading.head[0]
        # The name can also be the text of another column, beside a value.
        names = [at for (_, row), at in headers if not _VALUE.search(text_at(row, headers[0][1]))]
        if len(places := sorted({at + 1 for at in names} | {at + 1 for _, at in headers[:1]})) > 1:
            raise self._column_error(
                f"columns {places[0]} and {places[1]} have the expected name", []
            )
        if headers:
            reading.header, at = headers[0]
            self._check_title(reading, reading.header, at)
            return at
        if 0 < (number := number_of(self.column or "")) <= max(len(row) for _, row in reading.head):
            if self.path is None and not has_digit(text_at(first, number - 1)):
                reading.header = reading.head[0]
            return number - 1
        if self.column not in (None, "line"):
            raise self._column_error(f"it has no column {self.column!r}", reading.names)
        at = next(at for at, cell in enumerate(first) if cell.strip())
        if self.path is None and width(first) == 1 and _OF_JOBS.fullmatch(first[at]):
            reading.header = reading.head[0]
        return at

    def _check_title(self, reading: Reading, header: Row, at: int) -> None:
        """Refuse rows above the header that may be values, unless the column was chosen."""
        this_column = self.file.option("column", at + 1)
        line = header[0]
        rows = dict(reading.head)
        numbers = [n for n, row in reading.head if n < line and number_of(text_at(row, at))]
        is_preamble = at > 0 and reading.head[0][0] in numbers  # such as "Year,2026"
        if len(numbers) > 1 and not is_preamble and not number_of(self.column or ""):
            hint = f"keep only one table, or skip the lines above this header with {this_column}"
            raise self.file.error("it is the header of another table", line=line, hint=hint)
        below = next((text_at(row, at) for n, row in reading.head if n > line), "")
        are_words = " " in below or not _VALUE.search(below)
        while self.column is None and (above := rows.get(line := line - 1)):
            is_alike = _VALUE.search(text := text_at(above, at)) or are_words
            if is_alike and width(above) >= width(header[1]) and len(text.split()) == 1:
                all_columns = self.file.option("column", "all")
                hint = f"skip it with {this_column}, or read every cell with {all_columns}"
                raise self.file.error("it can be a title or a value", line=line, hint=hint)

    def _of_table(self, reading: Reading, rows: Iterator[Row]) -> Cells:
        rows = _filled(rows, reading)
        reading.head = list(islice(rows, HEAD_ROWS))
        rows = chain(reading.head, rows)
        if self.column == "all" or not reading.head:
            return (
                (line, _as_written(cell) if text_at(row, at) else "")
                for line, row in rows
                for at, cell in enumerate(row)
            )
        reading.index = at = self._locate(reading)
        body = Body(self.file, reading, at, self.column, self.totals)
        column = body.cells(self._body(reading, rows, at))
        if self.path and self.column is None and name_of(reading.title) == "args":
            return self._of_args(column, self.path)
        return ((line, _as_written(cell)) for line, cell in column)

    def _of_args(self, column: Cells, path: str) -> Cells:
        for line, cell in column:
            documents = records.documents(self.file, cell, self.limits.lines, line)
            for _, args in documents or [(line, None)]:
                yield line, records.text_of(self.file, line, records.value_at(args, path))

    def _body(self, reading: Reading, rows: Iterator[Row], at: int) -> Iterator[Row]:
        """Yield the rows below the header, unless their cell may be another column's."""
        start, header = reading.header or (0, max((row for _, row in reading.head), key=len))
        is_alone = self.column is None and not (start and (at or reading.width > 1))
        usual = next((max(len(row), len(header)) for line, row in reading.head if line > start), 0)
        for line, row in (numbered for numbered in rows if numbered[0] != start):
            is_long = width(row[len(header) :])
            is_uneven = len(row) not in (len(header), usual)
            if line < start:
                reading.skip("the title", line)
            elif is_alone and width(row) > width(row[at : at + 1]):
                problem = f"line {line} has several cells, which can be one row or several values"
                raise self._column_error(
                    f"{problem}; no column is {self.path or 'job_id'!r}", reading.names
                )
            elif text_at(row, at) and not reading.sheet and (is_long or (at and is_uneven)):
                problem = "it has more or fewer cells than the other rows"
                raise self.file.error(problem, line=line, hint="quote values with a separator")
            else:
                yield line, row

    def _value(self, line: int, cell: str) -> str:
        """Return a cell as it is compared, without what protects it from being a formula."""
        if isinstance(cell, cells.UnusableCell):
            raise self.file.error(cell.problem, line=line)
        text = _PROTECTED.sub(r"\1", cells.trimmed(cell))
        if doubt := cells.CUT_OFF if text in cells.ELLIPSES else listed.doubt_about(text):
            raise self.file.error(doubt, line=line)
        return listed.key_of(text) if self.path or not text else self._job_id(line, text)

    def _job_id(self, line: int, text: str) -> str:
        if 0 < (job_id := number_of(text.removeprefix("#"))) <= JOB_ID_MAX:
            return str(job_id)
        near = _ID_WITH_PUNCTUATION.fullmatch(text)
        if not (near and 0 < (job_id := number_of(re.sub(r"\W", "", near[1]))) <= JOB_ID_MAX):
            hint = f"if this line is the header, pass its name with {self.file.option('column')}"
            raise self.file.error("expected a job id, which is a number", line=line, hint=hint)
        if self.near_matches != "accept":
            problem = f"{text[:40]!r} is not a job id, but would be {job_id} without punctuation"
            hint = "to accept such ids, add near:accept to the search (or --accept-near)"
            raise self.file.error(problem, line=line, hint=hint)
        return str(job_id)

    def _column_error(self, problem: str, names: list[str]) -> ValidationError:
        choices = "".join(f"{name[:40]!r}, " for name in names[:12])
        hint = f"{choices}a number from 1, 'all' for every cell, or 'line' for whole lines"
        option = self.file.option("column")
        return self.file.error(problem, hint=f"choose the column with {option}: {hint}")


def _as_written(cell: str) -> str:
    return cell if isinstance(cell, cells.UnusableCell) else unprotected(cells.trimmed(cell))


def _filled(rows: Iterator[Row], reading: Reading) -> Iterator[Row]:
    for line, row in rows:
        if printouts.FRAME.fullmatch(text := "".join(row).strip()):
            reading.skip("the table's frame", line)
        elif text:
            yield line, row


def _head(rows: Iterator[Row]) -> list[Row]:
    return list(islice(_filled(rows, Reading("")), HEAD_ROWS))
