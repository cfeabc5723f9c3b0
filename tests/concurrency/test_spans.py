"""Jobs whose positions lie close together are read as one span. The jobs in between stay as they
are.
"""

import pytest

from tests.batch.kit import add_jobs, operate, value
from tests.concurrency.runners import leading

LOCK = """
    SELECT (awa.lock_waiting_set(array_agg(job_id), array_agg(lane_id), array_agg(lane_seq),
                                 array_agg(slot))).ids
      FROM awa.ready_entries WHERE job_id = ANY (%s) AND job_id = lane_seq"""
CHANGED = "SELECT array_agg(id ORDER BY id) FROM awa.jobs WHERE queue = 'b' OR state = 'cancelled'"


async def test_locking_a_span_leaves_the_jobs_in_between_to_workers(stage):
    operator, worker = await stage.actors(2)
    ids = await operator.enqueue(9)
    async with operator.conn.transaction():
        assert await operator.fetch(LOCK, ids[::4]) == (ids[::4],)
        assert await worker.claim_ids() == [one for one in ids if one not in ids[::4]]


@pytest.mark.parametrize("every", [2, 40])
async def test_jobs_that_have_left_a_span_are_not_locked_again(stage, every):
    operator = await stage.actor()
    ids = (await operator.enqueue(4 * every))[::every]
    await operator.cancel([ids[0], ids[2]])
    await operator.cancel(await operator.enqueue())
    assert await operator.fetch(LOCK, ids) == ([ids[1], ids[3]],)


@pytest.mark.parametrize("kind", ["move_queue", "cancel"])
async def test_operation_changes_only_its_own_jobs_of_a_span(stage, kind):
    async with leading(stage) as leader:
        ids = [(await add_jobs(leader.conn, 1, tags=[f"t{n % 3}"]))[0] for n in range(9)]
        spec = {"queue": "b"} if kind == "move_queue" else {}
        done = await operate(leader.conn, leader.runner, kind, spec, {"tag": "t0"})
        assert done["totals"] == {"processed": {"changed": 3}}
        assert await value(leader.conn, CHANGED) == ids[::3]
        await stage.audit()
