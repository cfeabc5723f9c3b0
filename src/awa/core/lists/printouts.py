"""Split text into rows: CSV, and the tables that programs print."""

import csv
import re
from collections.abc import Iterator
from itertools import islice, pairwise
from typing import Final

from awa.core.errors import ValidationError
from awa.core.formats.files import File
from awa.core.lists.cells import ROW_MAX_CELLS, Row

NO_SEPARATOR: Final = "\0"
SPACES: Final = "  "
SEPARATORS: Final = (*"\t│|;,", SPACES)
RARE_SEPARATORS: Final = ":^~#\x1f\x01"  # values have them too, so the header has to show them
HEAD_ROWS: Final = 20
CELL_MAX_CHARS: Final = 256 * 1024 * 1024
LINE_MAX_SEPARATORS: Final = 4_000_000  # also counts those in quoted cells

FRAME: Final = re.compile(  # the rules and footers of database clients, pandas, Markdown and Awa
    r"(?=.*[-=─═]{2})[-+=|: ─-╿]+"
    r"|\(\d+ \w+(?: affected)?\)|\d+ rows? (?:in set.*|selected\.)|\[\d+ rows x \d+ columns\]"
    r"|Time: [\d.,]+ ms.*|Completion time: .*|(?:Name: .*)?dtype: \w+|More: --.*"
)
_FENCE: Final = re.compile(
    r"(?im)^ *```(?:(?:text|txt|plain|plaintext|[ct]sv|(?:nd)?json[cl]?|sql|py|python|js|sh|bash"
    r"|shell|console|md|markdown) *$)?|``` *$"
)
_BULLETS: Final = re.compile(r"\s*(?:[-*•] +\S.*+\s*){2,}+")
_RECORD: Final = re.compile(r"-\[ RECORD \d+ \][-+]*|\*{3,} \d+\. row \*{3,}")
_FIELD: Final = re.compile(r"([^|:]+)[|:](.*)")
_RULER: Final = re.compile(r" *-{2,}(?: +-+)++ *")


def without_markup(text: str) -> str:
    """Return a text without the code fences of Markdown and chats, and a list without bullets."""
    text = _FENCE.sub("", text) if "```" in text else text
    return re.sub(r"(?m)^ *[-*•] +", "", text) if _BULLETS.fullmatch(text) else text


def check_lines(file: File, text: str, max_chars: int) -> None:
    """Raise ValidationError if a line is too long to be split into cells."""
    if len(text) > max_chars and re.search(rf"(?m)^.{{{max_chars}}}.", text):
        raise _too_long(file, max_chars)


def aligned(text: str) -> Iterator[Row] | None:
    """Return the rows of a text whose layout shows its cells, or None if it needs a separator."""
    head = [line for _, line in islice(_lines(text), HEAD_ROWS) if line.strip()]
    if any(_RECORD.fullmatch(line.strip()) for line in head[:2]):
        return _records(text)
    for ruler in filter(_RULER.fullmatch, head[1:]):
        starts = [0, *(dashes.start() for dashes in re.finditer("(?<= )-", ruler.strip(" ")))]
        body = (line for line in head[head.index(ruler) - 1 :] if not FRAME.fullmatch(line.strip()))
        if not ruler[0].isspace() and all(_cells_between(starts, line) for line in body):
            return ((at, _cells_between(starts, line) or [line]) for at, line in _lines(text))
    return None


def split(file: File, text: str, separator: str, max_chars: int, *, strict: bool) -> Iterator[Row]:
    """Yield the rows of a text. Unless `strict`, a row that can't be read ends them."""
    lines = (line[0] for line in re.finditer(".+\n?|\n", text))
    if separator == SPACES:
        lines = (re.sub(" {2,}", "\t", line.strip()) for line in lines)
        separator = "\t"
    csv.field_size_limit(max(csv.field_size_limit(), CELL_MAX_CHARS))
    quote = None if separator in "|│" and '|"' not in text[:4096] else '"'  # psql has none
    chars = 0  # of the row so far, whose quoted cells can span lines

    def measured(line: str) -> str:
        nonlocal chars
        if (chars := chars + len(line)) > max_chars + 1:
            raise _TooLong
        if len(line) > LINE_MAX_SEPARATORS and line.count(separator) > LINE_MAX_SEPARATORS:
            raise _TooWide
        return line

    rows = csv.reader(
        map(measured, lines),
        delimiter=separator,
        quotechar=quote,
        skipinitialspace=True,
        strict=strict,
    )
    try:
        for row in rows:
            if len(row) > ROW_MAX_CELLS:
                raise _TooWide
            chars = 0
            yield rows.line_num, row
    except _TooLong:
        if strict:
            raise _too_long(file, max_chars) from None
    except _TooWide:
        if strict:
            raise file.error(f"a row has more than {ROW_MAX_CELLS:,} cells") from None
    except csv.Error:
        raise file.error("it is not valid CSV; check its quotes", line=rows.line_num) from None


def with_index_named(text: str) -> str:
    """Return a table of pandas with a name for its first column, which numbers the rows."""
    lines = (line for _, line in islice(_lines(text), HEAD_ROWS))
    header, *rows = [line for line in lines if line and not FRAME.fullmatch(line)] or [""]
    cells = len(re.split(" {2,}", header.strip())) + 1
    has_index = all(
        row[0] in "0123456789." and len(re.split(" {2,}", row.strip())) == cells for row in rows
    )
    return f"#{text}" if rows and has_index and text.startswith(SPACES) else text


class _TooWide(Exception):
    """A row would take too much memory."""


class _TooLong(Exception):
    """A row has too many characters."""


def _too_long(file: File, max_chars: int) -> ValidationError:
    return file.error(f"a row has more than {max_chars:,} characters", hint=file.size_hint)


def _lines(text: str) -> Iterator[tuple[int, str]]:
    return enumerate((line[0].rstrip("\n") for line in re.finditer(".+\n?|\n", text)), 1)


def _cells_between(starts: list[int], line: str) -> list[str] | None:
    """Return the cells of a line with fixed columns, or None if text crosses their borders."""
    if any(line[start - 1 : start].strip() for start in starts[1:]):
        return None
    return [line[start:end] for start, end in pairwise([*starts, len(line) + starts[-1]])]


def _records(text: str) -> Iterator[Row]:
    """Yield a header and a row for each record of psql's `\\x` or MySQL's `\\G`."""
    names: list[str] = []
    for line, fields in _fields(text):
        if list(fields) != names:
            yield line, (names := list(fields))
        yield line + 1, list(fields.values())


def _fields(text: str) -> Iterator[tuple[int, dict[str, str]]]:
    start = 0
    fields = dict[str, str]()
    for line, content in _lines(text):
        if _RECORD.fullmatch(content.strip()):
            if fields:
                yield start, fields
            start = line
            fields = {}
        elif start and not FRAME.fullmatch(content.strip()) and (field := _FIELD.match(content)):
            fields.setdefault(field[1].strip(), field[2])
    if fields:
        yield start, fields
