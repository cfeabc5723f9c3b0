"""Describe in a preview what an operation does to the relatives of workflows and children."""

from collections.abc import Awaitable, Callable
from typing import Final

from awa.batch.kinds.base import Sentences
from awa.batch.selecting.time_limits import rows_if_quick
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded

_NOUNS: Final = {"workflows": "workflow", "on_cancel": "job", "expired": "descendant"}
_UNCOUNTED: Final = "The children of the workflows among these jobs could not be counted in time."


async def warnings(
    conn: Connection, sentences: Sentences, count: Callable[[], Awaitable[list[Row]]]
) -> list[str]:
    """Return the sentences that apply. `count` gets only a short time."""
    if not sentences or not await run.value(conn, "selecting/any_workflows"):
        return []
    if (rows := await rows_if_quick(conn, count)) is None:
        return [Coded(Code.RELATIVES, _UNCOUNTED)]
    counts = rows[0]
    words = {name: _in_words(name, number) for name, number in counts.items()}
    return [
        Coded(Code.RELATIVES, text.format_map(words), jobs=counts[name])
        for name, text in sentences.items()
        if counts[name]
    ]


def _in_words(name: str, number: int) -> str:
    if name in _NOUNS:
        return quantity(number, _NOUNS[name])
    return "1 child" if number == 1 else f"{number:,} children"
