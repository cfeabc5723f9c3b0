"""Read JSON and text of the database without errors.

Other programs can store values that Python can't represent. One of them must not make all rows of a
result unreadable, so it is replaced by something similar and marked as `Inexact`.
"""

import json
from typing import Any, Final

import psycopg
from psycopg.types.json import set_json_dumps, set_json_loads
from psycopg.types.string import TextBinaryLoader, TextLoader

from awa.core import json as core

_TEXT_TYPES: Final = ("text", "varchar", "bpchar", "name", 0)  # 0: types without a loader


class Inexact:
    """Marks a value that differs from the stored one."""


class InexactText(Inexact, str):
    """A text with bytes that aren't UTF-8, which are replaced."""


class InexactObject(Inexact, dict[str, Any]):
    """A JSON object with replaced values."""


def register_loaders(conn: psycopg.AsyncConnection[Any]) -> None:
    """Read JSON and text of this connection with the functions below."""
    set_json_loads(load_json, conn)
    set_json_dumps(core.dumps_parsed, conn)
    if conn.info.parameter_status("server_encoding") == "SQL_ASCII":  # stores any bytes
        for name in _TEXT_TYPES:
            conn.adapters.register_loader(name, _TextLoader)
            conn.adapters.register_loader(name, _TextBinaryLoader)


def load_json(text: str | bytes) -> Any:
    """Parse JSON, exactly if possible.

    Numbers beyond the range of a float are infinite. Longer integers than Python reads, and
    documents that are too deep, are returned as text. Lone surrogates are replaced.
    """
    try:
        return core.loads(text)
    except ValueError:
        plain = text if isinstance(text, str) else text.decode(errors="replace")
    try:
        written = json.dumps(json.loads(plain, parse_int=_integer), ensure_ascii=False)
        document = json.loads(written.encode(errors="replace"))
    except RecursionError:
        return InexactText(plain)
    return InexactObject(document) if isinstance(document, dict) else document


def _integer(digits: str) -> int | str:
    try:
        return int(digits)
    except ValueError:  # Python limits the number of digits
        return digits


class _TextLoader(TextLoader):
    def load(self, data: psycopg.abc.Buffer) -> str:
        return _text(bytes(data))


class _TextBinaryLoader(TextBinaryLoader):
    def load(self, data: psycopg.abc.Buffer) -> str:
        return _text(bytes(data))


def _text(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return InexactText(data.decode(errors="replace"))
