"""Run a program's own statement, with the placeholders of psycopg (`%s`) or PostgreSQL (`$1`)."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import psycopg
from psycopg import AsyncRawCursor, errors
from psycopg.rows import dict_row

Cursor = psycopg.AsyncCursor[dict[str, Any]]

_NOT_CODE: Final = re.compile(
    r"""(?<![\w$])[eE]'(?:[^'\\]|\\.|'')*'
      | '[^']*' | "[^"]*" | --[^\n\r]* | /\*
      | (?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1""",
    re.X | re.S,
)
_COMMENT_EDGE: Final = re.compile(r"/\*|\*/")
_NUMBERED: Final = re.compile(r"(?<![\w$])\$([0-9]+)")
# The context tells these from the operator in `a%b` and `a %size`.
_PSYCOPG: Final = re.compile(r"(?<![\w)%])%(?:\(\w+\))?[sbt]\b")
_AS_ARRAY: Final = re.compile(r"\b(?:ANY|ALL|SOME)\s*\(\s*\$1\s*\)|\$1\s*::[\w ]+\[", re.I)
_ONLY_SELECTED: Final = re.compile(r"\s*SELECT\s+\$1(?:\s+AS)?(?:\s+\w+)?[\s;]*", re.I)
# What PostgreSQL reports if it gets a single value for an array, or the other way round.
_WRONG_TYPE: Final = (
    errors.InvalidTextRepresentation,
    errors.DatatypeMismatch,
    errors.WrongObjectType,
    errors.UndefinedFunction,
    errors.AmbiguousFunction,
    errors.CannotCoerce,
)


async def execute(
    conn: psycopg.AsyncConnection[Any], query: str, params: tuple[Any, ...]
) -> Cursor:
    """Run a statement in the open transaction. `params` are the values, or one collection of them.

    The caller must not use the connection meanwhile, because this may roll back to a savepoint.
    """
    is_collection = len(params) == 1 and isinstance(params[0], Mapping | list | tuple)
    values = params[0] if is_collection else params or None
    code = _code_of(query) if params and "$" in query else ""
    highest = max(map(int, _NUMBERED.findall(code)), default=0)
    if not highest or _PSYCOPG.search(code):
        return await conn.cursor(row_factory=dict_row).execute(query, values)
    if highest == 1 and is_collection and not isinstance(values, Mapping):
        return await _with_list(conn, query, code, params[0])
    return await _numbered(conn, query, params if isinstance(values, Mapping) else values)


async def _with_list(
    conn: psycopg.AsyncConnection[Any], query: str, code: str, values: Sequence[Any]
) -> Cursor:
    """Run a statement with only `$1`, for a list that is its value or the list of its values."""
    array = [list(values)]
    if len(values) == 1 and isinstance(values[0], list):
        return await _numbered(conn, query, values)
    if isinstance(values, list) and _ONLY_SELECTED.fullmatch(code):
        if all(isinstance(value, str | None) for value in values):  # psycopg sends no type
            end = code.index("$1") + 2
            query = f"{query[:end]}::text[]{query[end:]}"
        return await _numbered(conn, query, array)
    if len(values) != 1 or (_AS_ARRAY.search(code) and not _can_be_array(values[0])):
        return await _numbered(conn, query, array)
    # Only the server knows whether `SET tags = $1` needs the item or the list.
    try:
        async with conn.transaction():
            return await _numbered(conn, query, values)
    except _WRONG_TYPE as for_item:
        try:
            return await _numbered(conn, query, array)
        except _WRONG_TYPE:
            raise for_item from None


def _can_be_array(value: object) -> bool:
    return value is None or (isinstance(value, str) and value.startswith("{"))


async def _numbered(conn: psycopg.AsyncConnection[Any], query: str, values: Any) -> Cursor:
    return await AsyncRawCursor(conn, row_factory=dict_row).execute(query, values)


def _code_of(query: str) -> str:
    """Return a statement with spaces in the place of its strings, quoted names and comments."""
    parts = []
    position = 0
    while token := _NOT_CODE.search(query, position):
        end = _end_of_comment(query, token.start()) if token[0] == "/*" else token.end()
        parts += [query[position : token.start()], " " * (end - token.start())]
        position = end
    return "".join(parts) + query[position:]


def _end_of_comment(query: str, start: int) -> int:
    depth = 0  # block comments nest
    for edge in _COMMENT_EDGE.finditer(query, start):
        depth += 1 if edge[0] == "/*" else -1
        if not depth:
            return edge.end()
    return len(query)
