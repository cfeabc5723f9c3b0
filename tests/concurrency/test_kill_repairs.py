"""Workflows are signalled and rerun from a step beside live workers, while leaders are killed."""

from collections import Counter
from functools import partial

import pytest

import awa
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from tests.batch.kit import check_sums, rows, value
from tests.concurrency.kill import invoices
from tests.concurrency.kill.chaos import FREE_LEASE
from tests.concurrency.kill.processes import ProcessGroup
from tests.fixtures.waiting import eventually

ORDERS, TRIAL_JOBS = 2_000, 20
LEADER = """
    SELECT l.holder, r.pid FROM awa.leases l JOIN awa.runtimes r ON r.id = l.holder
     WHERE l.name = 'maintenance' AND r.pid = ANY (%s)
"""
HAS_BEGUN = "SELECT processed > %s FROM awa.batch_operations WHERE id = %s"
HAS_ENDED = "SELECT finalized_at IS NOT NULL FROM awa.batch_operations WHERE id = %s"
HAVE_COMPLETED = """
    SELECT count(*) >= %s FROM awa.finished_jobs WHERE kind = 'order' AND state = 'completed'
"""
RESULTS = """
    SELECT r.value FROM awa.finished_jobs j JOIN awa.job_results r USING (job_id)
     WHERE j.kind = 'order'
"""


async def operate_and_kill(conn, processes, op_kind, spec, **options):
    """Kill the leader in the middle of an operation, and return the ended operation."""
    # Once it has begun, it is too slow to end before the kill.
    begun = await submit(conn, op_kind, {"kind": "order"}, spec, max_rows_per_second=20, **options)
    await eventually(lambda: value(conn, HAS_BEGUN, TRIAL_JOBS, begun["id"]))
    (lease,) = await eventually(lambda: rows(conn, LEADER, list(processes.of("leader"))))
    processes.kill(lease["pid"])
    assert not await value(conn, HAS_ENDED, begun["id"])
    await conn.execute(FREE_LEASE, [lease["holder"]])
    await control.change(conn, begun["id"], {"max_rows_per_second": None})
    await eventually(lambda: value(conn, HAS_ENDED, begun["id"]))
    return await check_sums(conn, begun["id"])


async def until_completed(conn, workflows):
    """Wait in parts, so that the limit of one wait is enough on a slow machine."""
    for wanted in range(100, workflows + 1, 100):
        await eventually(partial(value, conn, HAVE_COMPLETED, wanted))


@pytest.mark.long
@pytest.mark.essential
@pytest.mark.slow
@pytest.mark.storage
@pytest.mark.timeout(900)
async def test_kept_steps_run_once_and_later_steps_twice(database_url, conn, tmp_path):
    await conn.execute("CREATE TABLE handled (n int, step text, job bigint, UNIQUE (step, job))")
    async with awa.AsyncClient(database_url) as client:
        order = invoices.define(client)
        await order.enqueue_many(order.draft(n) for n in range(ORDERS))
    with ProcessGroup(database_url, tmp_path / "log", "invoices") as processes:
        for role in ("worker", "worker", "leader"):
            processes.start(role)
        signal = await operate_and_kill(
            conn, processes, "signal", {"name": "approved", "payload": 7}
        )
        assert signal["processed"] == ORDERS
        await until_completed(conn, ORDERS)
        assert await value(conn, "SELECT count(*) FROM awa.workflow_signals") == ORDERS
        trial = {"jobs": TRIAL_JOBS}
        rerun = await operate_and_kill(
            conn, processes, "rerun", {"from_step": "invoice"}, trial=trial
        )
        assert (rerun["processed"], rerun["trial"]["state"]) == (ORDERS, "passed")
        await until_completed(conn, 2 * ORDERS)

    handled = Counter((row["n"], row["step"]) for row in await rows(conn, "SELECT * FROM handled"))
    times = {"charge": 1, "book": 1, "invoice": 2, "send": 2}
    assert handled == {(n, step): times[step] for n in range(ORDERS) for step in times}
    results = Counter(tuple(row["value"]) for row in await rows(conn, RESULTS))
    assert results == {(f"charge {n}", 7): 2 for n in range(ORDERS)}
