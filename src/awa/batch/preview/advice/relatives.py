"""Describe in a preview what an operation does to the relatives of workflows and children."""

from collections.abc import Awaitable, Callable
from typing import Final

from awa import workflows
from awa.batch.kinds.base import Sentences
from awa.batch.request.time_limits import rows_if_quick
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded

_NOUNS: Final = {
    "on_cancel": "job",
    "expired": "descendant",
    "letters": "descendant",
    "overtaken": "descendant",
}
_UNCOUNTED: Final = "The children of the workflows among these jobs could not be counted in time."


async def warnings(
    conn: Connection, sentences: Sentences, count: Callable[[], Awaitable[list[Row]]]
) -> list[str]:
    """Return the sentences that apply. `count` gets only a short time."""
    if not sentences or not await run.value(conn, "request/any_workflows"):
        return []
    if (rows := await rows_if_quick(conn, count)) is None:
        return [Coded(Code.RELATIVES, _UNCOUNTED)]
    counts = dict(rows[0])
    letter_ids = counts.pop("letter_ids", None) or []
    words = {name: _in_words(name, number) for name, number in counts.items()}
    words["retry_letters"] = _retry_command(letter_ids)
    return [
        Coded(Code.RELATIVES, text.format_map(words), jobs=counts[name])
        for name, text in sentences.items()
        if counts[name]
    ]


async def about_dead_letters(conn: Connection, job_id: int) -> list[str]:
    """Return the warning for the retry of one workflow, if it leaves descendants failed."""
    if not (ids := await workflows.dead_letters_of(conn, job_id)):
        return []
    problem = "Its dead letters stay failed, so the workflow will see their failure again."
    return [f"{problem} Retry them, and then the workflow: {_retry_command(ids)}"]


def _retry_command(ids: list[int]) -> str:
    """Return the command that retries the first dead letters."""
    named = ids[: workflows.DEAD_LETTERS_MAX_JOBS]
    search = f"id:{','.join(map(str, named))}"
    command = Command.of("bulk", "retry", search, "--dead-letters", "only")
    is_whole = len(ids) < workflows.DEAD_LETTERS_MAX_JOBS
    return str(command) if is_whole else f"for the first {len(named)}, {command}"


def _in_words(name: str, number: int) -> str:
    if name in _NOUNS:
        return quantity(number, _NOUNS[name])
    return "1 child" if number == 1 else f"{number:,} children"
