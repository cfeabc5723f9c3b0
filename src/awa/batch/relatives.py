"""Describe in a preview what an operation does to the relatives of workflows and children."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final
from uuid import UUID

from awa.batch.kinds.base import UNDO
from awa.batch.plan import PlanSubject
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.formatting import format_span, quantity

_OF_CHILDREN: Final = "This includes {children} of {parents}. "
_OF_WORKFLOWS: Final = "This includes {workflows} with a journal. "
_CANCEL: Final = {
    "children": _OF_CHILDREN + "{delay}",
    "open": "Unless they are running, {open} of the selected workflows will be cancelled, too, "
    "with their own descendants. An undo restores them.",
    "on_cancel": "When the time for an undo has passed, {on_cancel} of awa.on_cancel will be "
    "enqueued, and their workflows can't be restored.",
}
_RETRY: Final = {
    "children": _OF_CHILDREN
    + "A child is skipped if its workflow has handled the failure, is cancelled or is gone.",
    "failed": "The selected workflows continue from their journals, after {failed} that failed "
    "or were cancelled run again.",
    "letters": "The dead letter queue has {letters} of the selected workflows. Retry them first, "
    "or their workflows see the failure again.",
}
_DELETE: Final = {
    "children": _OF_CHILDREN + "Their failures become final, and reach the workflows at once.",
    "workflows": _OF_WORKFLOWS + "The journals are deleted, too.",
}
# The sentences of each kind, by the count that has to be above zero.
_SENTENCES: Final[Mapping[str, Mapping[str, str]]] = {
    "cancel": _CANCEL,
    "undo of cancel": {
        "restored": "This also restores {restored} of these workflows, with their descendants.",
        "handled": "This skips {handled}, because the workflow has gone on after the cancellation.",
    },
    "retry": _RETRY,
    "retry_from_dlq": _RETRY,
    "discard": _DELETE,
    "purge_dlq": _DELETE,
    "reschedule": {"waiting": "This skips {waiting} waiting for a step, a signal or a timer."},
    "edit_args": {"workflows": "This skips {workflows} with a journal."},
    "rerun": {
        "children": _OF_CHILDREN + "Their copies belong to no workflow.",
        "workflows": _OF_WORKFLOWS + "Each copy has a new journal, and runs all steps again.",
    },
    "erase": {
        "children": _OF_CHILDREN + "A workflow fails if it still needs an erased result.",
        "workflows": _OF_WORKFLOWS + "The journals are erased, but their children aren't: select "
        "these first, with workflow:ID. Children that still wait are cancelled.",
    },
}
_NOUNS: Final = dict.fromkeys(("workflows", "waiting", "parents"), "workflow") | {
    "on_cancel": "job"
}
_UNCOUNTED: Final = "Workflows and children among these jobs could not be counted in time."
# The kinds after which a workflow's waiting descendants are cancelled, or its failed ones run again
_CANCELS: Final = frozenset({"cancel", "discard", "purge_dlq", "erase"})
_REVIVES: Final = frozenset({"retry", "retry_from_dlq"})


async def descendants(
    conn: Connection,
    subject: PlanSubject,
    read: Callable[..., Awaitable[list[Row]]],
    confirmed_for: UUID | None = None,
) -> int:
    """Return how many other jobs an operation would change, because their workflows are selected.

    `read` is that of its candidates. With `confirmed_for`, only that operation's jobs count.
    """
    # An undo may undo another one, so it can go either way.
    undoes = subject.op_kind == UNDO and subject.spec["op_kind"] in _CANCELS | _REVIVES
    cancels, revives = undoes or subject.op_kind in _CANCELS, undoes or subject.op_kind in _REVIVES
    if not (cancels or revives) or not await run.value(conn, "batch/any_workflows"):
        return 0
    params = {"operation": confirmed_for, "cancels": cancels, "revives": revives}
    return int((await read(conn, "batch/descendants", **params))[0]["jobs"])


async def warnings(
    conn: Connection, op_kind: str, count: Callable[[], Awaitable[list[Row] | None]]
) -> list[str]:
    """Return the sentences that apply. `count` returns None if it would take too long."""
    if (sentences := _SENTENCES.get(op_kind)) is None:
        return []
    (known,) = await run.rows(conn, "batch/any_workflows")
    if not known["found"]:
        return []
    delay = "A cancelled child fails its step at once."
    if known["undo_s"]:
        delay = (
            f"A cancelled child counts as waiting for {format_span(known['undo_s'])}, so that you "
            "can undo this. After that, its step fails."
        )
    if (rows := await count()) is None:
        return [f"{_UNCOUNTED} {delay}" if op_kind == "cancel" else _UNCOUNTED]
    words = {"delay": delay}
    for name, number in rows[0].items():
        words[name] = (
            quantity(number, _NOUNS[name])
            if name in _NOUNS
            else f"{number:,} {'child' if number == 1 else 'children'}"
        )
    return [text.format_map(words) for name, text in sentences.items() if rows[0][name]]
