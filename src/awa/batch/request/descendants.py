"""Count the descendants of workflows, for approval policies and the previews of erasures."""

from collections.abc import Awaitable, Callable
from uuid import UUID

from awa.batch.kinds.base import UNDO, get
from awa.batch.request.plan import PlanSubject
from awa.core.db import run
from awa.core.db.run import Connection, Row


async def count_descendants(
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
    kind = get(subject.spec["op_kind"] if is_undo else subject.op_kind)
    if kind.erases_records:
        (counted,) = await read(conn, "run/count_descendants", operation=confirmed_for)
        return int(counted["jobs"])
    fate = kind.descendants
    cancels, revives = (
        fate == word or (is_undo and bool(fate)) for word in ("cancelled", "revived")
    )
    if not (cancels or revives) or not await run.value(conn, "request/any_workflows"):
        return 0
    params = {"operation": confirmed_for, "cancels": cancels, "revives": revives}
    return int((await read(conn, "request/descendants", **params))[0]["jobs"])
