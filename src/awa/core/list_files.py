"""Read a list of values or job ids from a file that people have at hand.

That is a table with any separator, a header and title rows; one value per line; the output of psql
or of Awa; or JSON. A wrong column would select the wrong jobs, so doubt is an error.
"""

import csv
import io
import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from typing import Any, Final

from awa.core.checks import JOB_ID_MAX
from awa.core.errors import ValidationError
from awa.core.files import File, letters
from awa.core.masking import MASKED
from awa.core.query.listed import LIST_MAX_COUNT, VALUE_MAX_CHARS, key_of

FILE_MAX_CHARS: Final = 256 * 1024 * 1024
SAMPLE_ROWS: Final = 50
TITLE_MAX_ROWS: Final = 10
SHOWN_MAX_COLUMNS: Final = 12

_ID_COLUMNS: Final = ("job_id", "job", "id")
_SEPARATORS: Final[tuple[str, ...]] = tuple("\t;,|│")
_GAP: Final = " {2,}"  # a pattern for the space between the columns of Awa's own tables
# These also occur inside of values, so they count only if they separate the wanted column's name.
_RARE_SEPARATORS: Final[tuple[str, ...]] = (*":^~#\x1f\x01", _GAP, " +")
_DECLARED: Final = re.compile(r'"?sep=(.)"?\n', re.IGNORECASE)
# The rules and footers of the tables of psql, Markdown and Awa.
_DECORATION: Final = re.compile(
    r"[-+=|: ─-╿]*[-=─═]{2}[-+=|: ─-╿]*"
    r"|\(\d+ \w+\)|Time: [\d.,]+ ms.*|```\w*|More: --.*"
)
_ROUNDED: Final = re.compile(r"\d[.,]\d+E\+\d+")
# The ways to keep a spreadsheet from changing a text: ="007" and '=1+1.
_PROTECTED: Final = re.compile(r"""="(.*)"|'([-=+@].*)""")
_JSON: Final = re.compile(r'\s*(\[\s*([-\d"{\]])|\{\s*")')
_SPACE: Final = re.compile(r"\s*")
_LIKE_DATA: Final = re.compile(r"\S*[\d@]\S*")

Row = tuple[int, list[str]]
Cell = tuple[int | None, str]
"""A text, after the number of its line."""


def read_values(file: File, path: str, column: str | None = None) -> list[str]:
    """Return the distinct values for the argument `path`, in order. Raises ValidationError.

    `column` is a name or a number from 1. It defaults to the only column, or the one named `path`.
    """
    names = (f"args.{path}", path, path.rpartition(".")[2])
    return list(_distinct(file, _Reader(file, column, names).cells()))


def encoding_remark(file: File, values: Iterable[str]) -> str:
    """Return a remark if the values of a file depend on a guess at its encoding."""
    if not file.is_windows_1252 or all(map(str.isascii, values)):
        return ""
    return f"{file.name} isn't UTF-8, so it was read as Windows-1252. Check the accented values."


def read_ids(file: File, column: str | None = None) -> list[int]:
    """Return distinct job ids, as `read_values` does."""
    cells = _Reader(file, column, _ID_COLUMNS, only_named=True).cells()
    ids = []
    for text, line in _distinct(file, cells).items():
        digits = text.removeprefix("#")
        if not (re.fullmatch("[0-9]{1,19}", digits) and 0 < int(digits) <= JOB_ID_MAX):
            raise file.error("expected a job id, which is a positive whole number", line=line)
        ids.append(int(digits))
    return list(dict.fromkeys(ids))


def _distinct(file: File, cells: Iterable[Cell]) -> dict[str, int | None]:
    """Return each value with its first line."""
    found: dict[str, int | None] = {}
    for line, cell in cells:
        text = cell.strip()
        if text.startswith(("=", "'")) and (protected := _PROTECTED.fullmatch(text)):
            text = protected[1] or protected[2] or ""
        if "E+" in text and _ROUNDED.fullmatch(text):
            hint = "format the column as text, and enter or import the values again"
            raise file.error("a spreadsheet has rounded this number", line=line, hint=hint)
        if text == MASKED:
            raise file.error("this value was hidden when the file was written", line=line)
        if len(text) > VALUE_MAX_CHARS:
            raise file.error(f"a value is longer than {VALUE_MAX_CHARS} characters", line=line)
        if text:
            found.setdefault(key_of(text), line)
        if len(found) > LIST_MAX_COUNT:
            raise file.error(f"it has more than {LIST_MAX_COUNT:,} values", hint="split the list")
    if not found:
        raise file.error("it has no values")
    return found


@dataclass(frozen=True, slots=True)
class _Reader:
    """Finds the wanted column of a file. `defaults` are its usual names, the best first."""

    file: File
    column: str | None
    defaults: Sequence[str]
    only_named: bool = False
    """True if a column with another name is no default, even if it is the only one."""

    @property
    def names(self) -> Sequence[str]:
        return self.defaults if self.column is None else (self.column,)

    def cells(self) -> Iterator[Cell]:
        text = self.file.table_text(FILE_MAX_CHARS).rstrip("\x1a")
        if _JSON.match(text):
            return self._of_json(text)
        if text.lstrip().startswith("-[ RECORD"):
            raise self.file.error("it is expanded output of psql", hint="run the query with --csv")
        return self._of_table(self._rows(text))

    def _of_json(self, text: str) -> Iterator[Cell]:
        decoder, at = json.JSONDecoder(parse_int=str, parse_float=str), 0
        while (space := _SPACE.match(text, at)) and space.end() < len(text):
            try:
                document, at = decoder.raw_decode(text, space.end())
            except (json.JSONDecodeError, RecursionError) as error:
                line = getattr(error, "lineno", None)
                raise self.file.error("it is not valid JSON", line=line) from None
            if isinstance(document, dict) and isinstance(document.get("items"), list):
                document = document["items"]
            for item in document if isinstance(document, list) else [document]:
                value = self._field(item) if isinstance(item, dict) else item
                if not isinstance(value, str | None):
                    raise self.file.error("expected strings or numbers as values")
                yield None, value or ""

    def _field(self, item: dict[str, Any]) -> Any:
        for name in self.names:
            value: Any = item
            for key in name.split("."):
                value = value.get(key, ...) if isinstance(value, dict) else ...
            if value is not ...:
                return value
        if "args" in item and self.names[0].startswith("args."):  # a job without this argument
            return None
        raise self._ask(f"an object has no key {self.names[-1]!r}", list(item))

    def _rows(self, text: str) -> Iterator[Row]:
        """Yield the rows that have content, split at the separator that fits best."""
        declared = _DECLARED.match(text)
        if declared:
            return _split(self.file, "\n" + text[declared.end() :], declared[1])
        lines = list(islice(filter(_has_content, io.StringIO(text[: 1024 * 1024])), SAMPLE_ROWS))
        is_header = any(
            self._header([_sample_cells(lines[0], one)]) for one in _SEPARATORS if lines
        )
        if len(lines) == 1 and self.column is None and not is_header:
            return self._of_line(text.strip())
        return _split(self.file, text, self._separator(lines))

    def _of_line(self, line: str) -> Iterator[Row]:
        """Yield the values of a single line, such as 17, 18, 19, as rows."""
        separator = max(_SEPARATORS, key=line.count)
        if re.fullmatch(r"[\d ]+", line):
            line, separator = line.replace(" ", ","), ","
        for _, cells in _split(self.file, line, separator):
            yield from ((1, [cell]) for cell in cells if cell)

    def _separator(self, lines: Sequence[str]) -> str:
        """Return the separator that isolates the column's name, or else gives even rows."""
        tables = {
            separator: [_sample_cells(line, separator) for line in lines]
            for separator in _SEPARATORS + _RARE_SEPARATORS
        }
        alone = [[line.strip().strip('"')] for line in lines]
        usual = {separator: _usual_width(table) for separator, table in tables.items()}
        for separator in sorted(tables, key=lambda one: (one not in _SEPARATORS, -usual[one][1])):
            header = self._header(tables[separator])
            is_row = header and len(tables[separator][header[0]]) > 1
            if is_row and (
                separator in _SEPARATORS or (usual[separator][0] > 1 and not self._header(alone))
            ):
                return separator
        if self._header(alone):
            return "\0"
        wide = [one for one in _SEPARATORS if usual[one][0] > 1]
        return max(wide, key=lambda one: usual[one][1], default="\0")

    def _header(self, rows: Sequence[list[str]]) -> tuple[int, list[int]] | None:
        """Return the index of the row that names the column, and of the cells with that name."""
        for name in map(letters, self.names):
            for at, cells in enumerate(rows[: TITLE_MAX_ROWS + 1]):
                if named := [n for n, cell in enumerate(cells) if letters(cell) == name]:
                    return at, named
        return None

    def _of_table(self, rows: Iterator[Row]) -> Iterator[Cell]:
        head = list(islice(rows, SAMPLE_ROWS))
        first, index = self._locate([cells for _, cells in head])
        header = head[first - 1][1] if first else None
        width = len(head[max(first - 1, 0)][1]) if head else 0
        if width <= index:  # a title without column names
            width = len(head[first][1]) if head[first:] else 0
        for line, cells in chain(head[first:], rows):
            if any(map(str.strip, cells[width:])):
                hint = "put values that contain the separator in double quotes"
                raise self.file.error("it has more cells than the first row", line=line, hint=hint)
            if cells != header and index < len(cells):
                yield line, cells[index]

    def _locate(self, rows: list[list[str]]) -> tuple[int, int]:
        """Return the index of the first row with a value, and that of the column."""
        is_number = self.column is not None and re.fullmatch("[1-9][0-9]{0,3}", self.column)
        if not is_number and (header := self._header(rows)):
            at, (index, *others) = header
            if others:
                raise self._ask("several columns have this name; use the number", rows[at])
            return at + 1, index
        first = _title_rows(rows)
        titles = rows[first - 1] if first else []
        used = {n for cells in rows[first:] for n, cell in enumerate(cells) if cell.strip()}
        if is_number and (index := int(is_number[0]) - 1) < max(map(len, rows), default=0):
            return first, index
        if self.column is not None:
            raise self._ask(f"it has no column {self.column!r}", titles)
        if len(used) > 1:
            raise self._ask(f"it has {len(used)} columns, none named {self.names[-1]!r}", titles)
        index = min(used, default=0)
        title = letters(titles[index]) if index < len(titles) else ""
        if self.only_named and title and "job" not in title and title != "ids":
            raise self._ask("its column isn't named 'id' or 'job_id'", titles)
        return first, index

    def _ask(self, problem: str, titles: Sequence[str]) -> ValidationError:
        names = [title.strip()[:40] for title in titles if title.strip()][:SHOWN_MAX_COLUMNS]
        choices = f"one of {', '.join(map(repr, names))}, or " if names else ""
        hint = f"choose the column with --column: {choices}its number, starting at 1"
        return self.file.error(problem, hint=hint)


def _title_rows(rows: Sequence[list[str]]) -> int:
    """Return the number of rows above the values: those without a cell that looks like one.

    If values look like words, all rows count. A title then shows up as a value without a job.
    """
    is_data = [any(_LIKE_DATA.fullmatch(cell.strip()) for cell in cells) for cells in rows]
    first = is_data.index(True) if any(is_data) else 0
    return first if first <= TITLE_MAX_ROWS and all(is_data[first:-1]) else 0


def _has_content(line: str) -> bool:
    text = line.strip()
    return bool(text) and not _DECORATION.fullmatch(text)


def _sample_cells(line: str, separator: str) -> list[str]:
    """Split a line roughly, to compare separators."""
    plain = re.sub(r'"([^"]*)"', lambda quoted: quoted[1].replace(separator, "_"), line)
    return re.split(separator, plain.strip()) if len(separator) > 1 else plain.split(separator)


def _usual_width(table: Sequence[list[str]]) -> tuple[int, int]:
    """Return the most common number of cells, and how many rows have it."""
    widths = Counter(map(len, table))
    return max(widths.items(), key=lambda pair: (pair[1], pair[0]), default=(1, 0))


def _split(file: File, text: str, separator: str) -> Iterator[Row]:
    lines: Iterable[str] = (found[0] for found in re.finditer(".+\n?|\n", text))
    if len(separator) > 1:
        lines, separator = map(partial(re.sub, separator, "\t"), map(str.strip, lines)), "\t"
    is_drawn = separator in "|│"  # psql doesn't quote
    reader = csv.reader(
        lines,
        delimiter=separator,
        skipinitialspace=True,
        strict=True,
        quoting=csv.QUOTE_NONE if is_drawn and '|"' not in text[:4096] else csv.QUOTE_MINIMAL,
    )
    try:
        for cells in reader:
            if _has_content("".join(cells)):
                yield reader.line_num, cells
    except csv.Error as error:
        raise file.error(f"it is not valid CSV: {error}", line=reader.line_num) from None
