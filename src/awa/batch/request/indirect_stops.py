"""Find out whether a policy for `cancel` covers an operation because of the jobs that it selects.

The database knows which kinds always stop jobs. Others do so only by way of a cancel rule, an
expiry or a workflow, so the program that counts the jobs has to tell it.
"""

from typing import Final

from awa.batch.kinds.base import UNDO, get
from awa.batch.kinds.undo import Undo
from awa.batch.request import consequence_counts
from awa.batch.request.candidates import Candidates
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import PlanSubject
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.run import Connection
from awa.core.errors import AwaError

CHECK_MAX_MS: Final = 10_000


async def reason(
    conn: Connection, subject: PlanSubject, jobs: Candidates, descendants: int
) -> str | None:
    """Return why the operation needs an approval although its kind doesn't stop jobs, or None."""
    is_undo = subject.op_kind == UNDO
    kind = Undo if is_undo else get(subject.op_kind)
    change = Change(kind.parse(subject.spec), None if is_undo else subject.filter)
    cancels_children = descendants > 0 and kind.descendants == "cancelled"
    if not (cancels_children or any(applied.case.stops for applied in change.cases)):
        return None
    any_cancel = {"op_kind": "cancel", "spec": None, "undo_of": None, "jobs": None}
    if (named := await run.value(conn, "awa.approval_reason", any_cancel)) is None:
        return None
    explanation = (
        "it cancels children of workflows" if cancels_children else await _how(conn, change, jobs)
    )
    return explanation and f"{named}, and {explanation}"


async def _how(conn: Connection, change: Change, jobs: Candidates) -> str | None:
    try:
        async with conn.transaction(force_rollback=True):  # which restores the caller's time limit
            await run.row(conn, "batch/bounds", {"statement_ms": CHECK_MAX_MS})
            return await consequence_counts.stopped(conn, change, jobs)
    except AwaError as error:
        if classify(error) is not Failure.TRY_AGAIN:
            raise
        return "there was no time to check whether a rule or an expiry would cancel its jobs"
