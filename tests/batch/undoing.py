"""Apply each kind of operation to the same jobs, and check its undo against the previews."""

import pytest

from awa.batch.run.runner import Runner
from awa.batch.submit import undo as batch
from tests.batch.kit import WORK, Conn, Row, operate, undone

SPECS: dict[str, Row] = {
    "set_priority": {"priority": 1},
    "add_tags": {"tags": ["new"]},
    "move_queue": {"queue": "esc"},
    "remove_tags": {"tags": ["t"]},
    "reschedule": {"shift_seconds": 900},
    "set_max_attempts": {"max_attempts": 7},
    "cancel": {},
    "move_to_dlq": {},
    "retry": {},
    "retry_from_dlq": {},
}


async def apply(conn: Conn, runner: Runner, kind: str) -> Row:
    return await operate(conn, runner, kind, SPECS[kind], WORK)


async def undo(conn: Conn, runner: Runner, operation: Row, **left_out: int) -> Row:
    """Undo an operation, and check that it and both kinds of preview leave out only these jobs."""
    previews = [await batch.preview_undo(conn, operation["id"])]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(batch, "BY_ID_MAX_JOBS", 0)
        previews.append(await batch.preview_undo(conn, operation["id"]))
    done = await undone(conn, runner, operation)
    assert done["totals"].get("skipped", {}) | done["totals"].get("errored", {}) == left_out
    for seen in previews:
        assert (seen["total_matched"], seen["ineligible"]) == (done["processed"], left_out)
    return done
