"""Describe in a preview what an operation does to the relatives of workflows and children."""

from collections.abc import Awaitable, Callable
from typing import Final
from uuid import UUID

from awa.batch.kinds.base import UNDO, Sentences, get
from awa.batch.selecting.plan import PlanSubject
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, coded

_NOUNS: Final = {"workflows": "workflow", "on_cancel": "job", "expired": "descendant"}
_UNCOUNTED: Final = "The children of the workflows among these jobs could not be counted in time."


async def descendants(
    conn: Connection,
    subject: PlanSubject,
    read: Callable[..., Awaitable[list[Row]]],
    confirmed_for: UUID | None = None,
) -> int:
    """Return how many other jobs an operation would change, because their workflows are selected.

    `read` queries the selected jobs. With `confirmed_for`, only that operation's jobs count.
    """
    # An undo may undo another one, so it can go either way.
    is_undo = subject.op_kind == UNDO
    fate = get(subject.spec["op_kind"] if is_undo else subject.op_kind).descendants
    cancels, revives = (
        fate == word or (is_undo and bool(fate)) for word in ("cancelled", "revived")
    )
    if not (cancels or revives) or not await run.value(conn, "previewing/any_workflows"):
        return 0
    params = {"operation": confirmed_for, "cancels": cancels, "revives": revives}
    return int((await read(conn, "previewing/descendants", **params))[0]["jobs"])


async def warnings(
    conn: Connection, sentences: Sentences, count: Callable[[], Awaitable[list[Row] | None]]
) -> list[str]:
    """Return the sentences that apply. `count` returns None if it would take too long."""
    if not sentences or not await run.value(conn, "previewing/any_workflows"):
        return []
    if (rows := await count()) is None:
        return [Coded(Code.RELATIVES, _UNCOUNTED)]
    counts = rows[0]
    words = {name: _in_words(name, number) for name, number in counts.items()}
    texts = [text.format_map(words) for name, text in sentences.items() if counts[name]]
    return coded(Code.RELATIVES, texts)


def _in_words(name: str, number: int) -> str:
    if name in _NOUNS:
        return quantity(number, _NOUNS[name])
    return "1 child" if number == 1 else f"{number:,} children"
