"""The rows and cells of a list, whatever file they came from."""

import re
from typing import Final, NamedTuple, Self

from awa.core.formats.files import letters
from awa.core.json import INPUT_MAX_ITEMS
from awa.core.query.listed import key_of

Row = tuple[int, list[str]]
"""The number of a line, and its cells."""

ROW_MAX_CELLS: Final = 200_000
NAME_MAX_CHARS: Final = 1_000
NO_VALUE: Final = frozenset({"", "NULL", "null", "#N/A", r"\N", "(null)", "[NULL]", "<NA>", "NaN"})
"""What programs print for an empty cell."""
ELLIPSES: Final = frozenset({"..", "...", "…"})
CUT_OFF: Final = "values are left out here, as in a shortened printout; save the whole list"

# Spaces, and the invisible marks that chat programs put around text.
_BLANKS: Final = "".join(filter(str.isspace, map(chr, range(0x3001)))) + "".join(
    map(chr, [*range(0x200B, 0x2010), *range(0x202A, 0x202F), *range(0x2060, 0x206A), 0xFEFF])
)
_DIGIT: Final = re.compile(r"\d")


class Limits(NamedTuple):
    """The limits on an unpacked list. Its items take far more memory than its text."""

    text_chars: int
    row_chars: int
    lines: int
    """Also the limit of values or records, including repeated ones."""
    json_items: int
    workbook_bytes: int


_MI: Final = 1024 * 1024
FILE_LIMITS: Final = Limits(128 * _MI, 16 * _MI, 2 * _MI, INPUT_MAX_ITEMS, 128 * _MI)
UPLOAD_LIMITS: Final = Limits(32 * _MI, 4 * _MI, _MI, 2 * _MI, 32 * _MI)
"""A server shares its memory with other requests, and often with an application."""
TOO_LARGE_HINT: Final = "keep only the rows and the column that you need"


class UnusableCell(str):
    """A cell that can't be used as a value. It doesn't matter in other columns."""

    __slots__ = ("problem",)
    problem: str

    @classmethod
    def of(cls, text: str, problem: str) -> Self:
        """Return the text, with the reason and the remedy."""
        cell = cls(text)
        cell.problem = problem
        return cell


def trimmed(cell: str) -> str:
    """Return the visible text of a cell."""
    return cell.strip() if cell.isascii() else cell.strip(_BLANKS)


def text_at(row: list[str], at: int) -> str:
    """Return the text of a row's cell, or nothing if it is empty or missing."""
    text = trimmed(row[at]) if at < len(row) else ""
    return "" if text in NO_VALUE else text


def width(row: list[str]) -> int:
    """Return the number of cells with text."""
    return sum(map(bool, map(str.strip, row)))


def name_of(text: str) -> str:
    """Normalize a column name, so that its different spellings are equal."""
    return letters(trimmed(text)[:NAME_MAX_CHARS].strip("*`'").replace(".", " "))


def number_of(text: str) -> int:
    """Return the positive whole number in a cell, or else 0."""
    return int(key) if len(key := key_of(trimmed(text))) < 20 and key.isdecimal() else 0


def has_digit(text: str) -> bool:
    """Return whether a text has a digit, as most values and few names do."""
    return _DIGIT.search(text) is not None
