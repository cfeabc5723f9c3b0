"""Write rows as CSV or NDJSON, a page at a time."""

import codecs
import csv
import io
import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from operator import itemgetter
from typing import Any, Final

import orjson

from awa.core.json import dumps_parsed

# A spreadsheet that splits at another separator than the comma ignores our quotes, so its cells can
# begin inside ours. Apostrophes count as padding, so that `unprotected` restores each text.
_CELL_START: Final = r"(?:^|(?<=[;|\t\r\n]))"
_FORMULA: Final = r"""(?=[ "']*+(?:[-=+@\t]|\r(?!\n)))"""
_UNPROTECTED: Final = re.compile(_CELL_START + _FORMULA)
_PROTECTION: Final = re.compile(f"{_CELL_START}'{_FORMULA}")
_FORMULA_IN_COLUMN: Final = re.compile(rf"[;|\t\r\n]{_FORMULA}")
_SEPARATOR_IN_JSON: Final = re.compile(f"[;|]{_FORMULA}")
# A colon after a letter or a digit is in a string, such as a time.
_FRACTION: Final = re.compile(rb"[:,\[](?<!\w:)\s*+-?\d++[.eE]")
_PLAIN: Final = frozenset({int, type(None)})

Rows = Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class Format:
    """A format: the start of the file, and a function for its pages."""

    suffix: str
    media_type: str
    head: Callable[[Sequence[str]], bytes]
    rows: Callable[[Rows, Sequence[str]], bytes]


def with_stored_digits(text: bytes, parsed: Any) -> Any:
    """Return a parsed JSON document with its fractions as written, because a float rounds them."""
    if not _FRACTION.search(text):
        return parsed
    with suppress(ValueError, RecursionError, orjson.JSONEncodeError):  # `parsed` is repaired
        exact = json.loads(text, parse_float=orjson.Fragment, parse_int=_integer)
        orjson.dumps(exact)
        return exact
    return parsed


def unprotected(cell: str) -> str:
    """Return a cell of a CSV file without the apostrophes that keep it from being a formula."""
    return _PROTECTION.sub("", cell) if "'" in cell else cell


def _integer(digits: str) -> int | orjson.Fragment:
    return int(digits) if len(digits) < len(str(2**63)) else orjson.Fragment(digits)


def _csv_head(names: Sequence[str]) -> bytes:
    return codecs.BOM_UTF8 + _csv([map(_cell, names)])  # Excel needs the mark to read UTF-8


def _csv_rows(rows: Rows, names: Sequence[str]) -> bytes:
    return _csv(zip(*(_column(list(map(itemgetter(name), rows))) for name in names), strict=True))


def _column(values: list[Any]) -> Iterable[object]:
    """Return the cells of a column. One search shows that most columns need no change."""
    types = set(map(type, values)) - _PLAIN
    if not types:
        return values
    if types == {str} and not _FORMULA_IN_COLUMN.search(";".join(map(str, ["", *set(values)]))):
        return values
    return map(_cell, values)


def _ndjson_rows(rows: Rows, names: Sequence[str]) -> bytes:
    lines = [dumps_parsed({name: row[name] for name in names}) for row in rows]
    return b"".join(line + b"\n" for line in lines)


def _csv(lines: Iterable[Iterable[object]]) -> bytes:
    text = io.StringIO(newline="")
    csv.writer(text).writerows(lines)
    return text.getvalue().encode()


def _cell(value: object) -> object:
    if isinstance(value, str):
        return _UNPROTECTED.sub("'", value)
    if isinstance(value, (dict, list, orjson.Fragment)):
        # These separators occur only in strings, where an escape keeps the value.
        text = dumps_parsed(value).decode()
        return _SEPARATOR_IN_JSON.sub(_escaped, text) if ";" in text or "|" in text else text
    return value.isoformat() if isinstance(value, datetime) else value


def _escaped(sign: re.Match[str]) -> str:
    return rf"\u{ord(sign[0]):04x}"


CSV: Final = Format("csv", "text/csv; charset=utf-8", _csv_head, _csv_rows)
"""RFC 4180 with a byte order mark and a header. No cell is a formula, whatever the separator."""
NDJSON: Final = Format("ndjson", "application/x-ndjson", lambda _: b"", _ndjson_rows)
"""One JSON object per line."""
