"""Convert statements and parameters for other drivers.

Statements use psycopg's placeholders, `%(name)s` and, for binary values, `%(name)b`. JSON and
packed arrays become text and lists, which the statements cast.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import orjson
from psycopg import sql
from psycopg.types.json import Jsonb

from awa.bridge.adapter import Statement
from awa.core.db.arrays import JsonArray

CACHED_MAX_STATEMENTS: Final = 32
_PLACEHOLDER: Final = re.compile(r"%\((\w+)\)[sbt](::jsonb?\b(?:\[\])?)?")
_BINARY: Final = re.compile(r"%\((\w+)\)b")


def named(
    statement: Statement, params: Mapping[str, Any] | None
) -> tuple[str, dict[str, Any] | None]:
    """Convert for drivers with `%(name)s`: psycopg2, and psycopg behind another library."""
    text = _BINARY.sub(r"%(\1)s", _text(statement))
    return text, None if params is None else {name: _plain(v) for name, v in params.items()}


def numbered(statement: Statement, params: Mapping[str, Any] | None) -> tuple[str, tuple[Any, ...]]:
    """Convert for drivers with `$1`. JSON is sent as text, whatever codec the program uses."""
    if params is None:
        return _text(statement), ()
    text, names = _with_numbers(_text(statement))
    return text, tuple(_plain(params[name]) for name in names)


@lru_cache(CACHED_MAX_STATEMENTS)
def _with_numbers(text: str) -> tuple[str, tuple[str, ...]]:
    """Return the statement with `$1`, and the names of its parameters in order."""
    numbers: dict[str, int] = {}

    def numbered_placeholder(match: re.Match[str]) -> str:
        name, cast = match.groups()
        number = numbers.setdefault(name, len(numbers) + 1)
        if cast is None:
            return f"${number}"
        return f"${number}::text{'[]' if cast.endswith('[]') else ''}{cast}"

    return _PLACEHOLDER.sub(numbered_placeholder, text).replace("%%", "%"), tuple(numbers)


def _text(statement: Statement) -> str:
    return statement.as_string() if isinstance(statement, sql.Composable) else statement


def _plain(value: Any) -> Any:
    if isinstance(value, Jsonb):
        return orjson.dumps(value.obj).decode()
    if isinstance(value, JsonArray):
        return [text.decode() for text in value.values]
    if isinstance(value, list):
        return [_plain(item) for item in value]
    return value
