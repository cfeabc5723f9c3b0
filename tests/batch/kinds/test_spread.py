"""Jobs keep their spacing if the operation that spreads them is delayed."""

from datetime import timedelta
from itertools import pairwise
from typing import Any

import pytest

from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from tests.batch.kinds.states import add_letters
from tests.batch.kit import Conn, add_scheduled, operate, run_to_end, value

PAST = {"run_at": "2020-01-01T00:00:00Z"}
WORK = {"kind": "work"}


@pytest.mark.parametrize("done", [0, 100])
@pytest.mark.parametrize(
    ("kind", "spec"), [("retry", {}), ("reschedule", PAST), ("retry_from_dlq", PAST)]
)
async def test_delay_does_not_release_the_remaining_jobs_at_once(
    conn: Conn, runner: Runner, kind: str, spec: dict[str, Any], done: int
) -> None:
    ids = await (add_letters if kind == "retry_from_dlq" else add_scheduled)(conn, 150)
    where = WORK
    if kind == "retry":
        await operate(conn, runner, "cancel", {}, WORK)
        where = {"state": "cancelled"}
    operation = await submit(conn, kind, where, spec | {"spread_seconds": 150 * 300})
    while (operation["state"], operation["processed"]) != ("running", done):
        assert await runner.step()
        operation = await batch.get(conn, operation["id"])
    await conn.execute(
        "UPDATE awa.batch_operations SET started_at = started_at - interval '1 day', "
        "spread_from = spread_from - interval '1 day'"
    )
    await run_to_end(runner)
    due = await value(
        conn,
        "SELECT ARRAY(SELECT run_at FROM awa.deferred_jobs WHERE job_id > %s ORDER BY job_id)",
        ids[done],
    )
    assert [b - a for a, b in pairwise(due)] == [timedelta(seconds=300)] * (148 - done)
