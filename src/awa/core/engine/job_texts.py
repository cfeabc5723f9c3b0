"""Decode a job that was read on the application's connection.

Each library decodes JSON and UUIDs in its own way, or not at all, so they are selected as text.
"""

from collections.abc import Callable
from typing import Final
from uuid import UUID

from awa.core.db.loaders import load_json
from awa.core.db.run import Row

_DECODERS: Final[dict[str, Callable[[str], object]]] = {
    "args": load_json,
    "metadata": load_json,
    "errors": load_json,
    "progress": load_json,
    "runtime_id": UUID,
}


def decoded(row: Row) -> Row:
    """Return a job's row with the values of its text columns."""
    texts = (column for column in _DECODERS if row[column] is not None)
    return row | {column: _DECODERS[column](row[column]) for column in texts}
