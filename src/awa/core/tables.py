"""Write rows as CSV or NDJSON, a page at a time."""

import csv
import io
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

import orjson

from awa.core.json import with_long_integers

# Spreadsheets interpret cells that begin with these characters as formulas.
FORMULA_STARTS: Final = ("=", "+", "-", "@", "\t", "\r")

Rows = Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class Format:
    """A format: the start of the file, and a function for its pages."""

    suffix: str
    media_type: str
    head: Callable[[Sequence[str]], bytes]
    rows: Callable[[Rows, Sequence[str]], bytes]


def _csv_head(names: Sequence[str]) -> bytes:
    return _csv([map(_cell, names)])


def _csv_rows(rows: Rows, names: Sequence[str]) -> bytes:
    return _csv([_cell(row[name]) for name in names] for row in rows)


def _ndjson_head(_names: Sequence[str]) -> bytes:
    return b""


def _ndjson_rows(rows: Rows, names: Sequence[str]) -> bytes:
    lines = [_json({name: row[name] for name in names}) for row in rows]
    return b"".join(line + b"\n" for line in lines)


def _json(value: object) -> bytes:
    return orjson.dumps(with_long_integers(value))


def _csv(lines: Iterable[Iterable[object]]) -> bytes:
    text = io.StringIO(newline="")
    csv.writer(text).writerows(lines)
    return text.getvalue().encode()


def _cell(value: object) -> object:
    match value:
        case None:
            return ""
        case str():
            return f"'{value}" if value.startswith(FORMULA_STARTS) else value
        case datetime():
            return value.isoformat()
        case dict() | list():
            return _json(value).decode()
    return value


CSV: Final = Format("csv", "text/csv; charset=utf-8", _csv_head, _csv_rows)
"""RFC 4180 with a header. No cell is a formula."""
NDJSON: Final = Format("ndjson", "application/x-ndjson", _ndjson_head, _ndjson_rows)
"""One JSON object per line."""
