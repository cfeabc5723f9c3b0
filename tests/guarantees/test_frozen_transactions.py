"""A worker that freezes in the middle of a transaction doesn't keep its jobs from being rescued."""

from uuid import uuid4

import psycopg
import pytest

from awa.core.db import run
from awa.workflows.journal import Entry
from awa.workflows.running.store import Owner, record_steps
from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.waiting import eventually

pytestmark = [pytest.mark.server, pytest.mark.storage]

WAITS_FOR_CLIENT = "SELECT wait_event_type = 'Client' FROM pg_stat_activity WHERE pid = %s"


def record_step(worker, job):
    owner = Owner(worker.runtime_id, job.job_id, job.lane_id, job.claim_no, job.lane_seq)
    return record_steps(worker.conn, [(owner, [Entry("step#1", "step")])])


CALLS = {
    "claim": lambda worker, job: worker.claim(),
    "completion": lambda worker, job: worker.finish([job], "completed"),
    "failure": lambda worker, job: worker.finish([job], "failed"),
    "step": record_step,
}


@pytest.mark.new_sessions
@pytest.mark.parametrize("call", CALLS)
async def test_leader_ends_the_transaction_only_once_its_worker_is_dead(
    world, connect, call, caplog
):
    async def is_frozen():
        return await world.fetch(WAITS_FOR_CLIENT, worker.conn.info.backend_pid) == (True,)

    worker, rescue = await World.on(await connect()), maintenance_task("rescue")
    registered_at = await world.now()
    await world.enqueue(2)
    (job,) = await worker.claim(1)
    await worker.conn.execute("BEGIN")
    await CALLS[call](worker, job)
    await eventually(is_frozen)
    await world.conn.execute("SET lock_timeout = '15s'")

    assert await rescue(world.conn, now=registered_at) == 0
    assert "ended database session" not in caplog.text
    async with world.conn.transaction():
        assert await rescue(world.conn, now=await world.now(later_s=3600)) == 1
    assert "ended database session" in caplog.text
    with pytest.raises(psycopg.OperationalError):
        await worker.conn.execute("COMMIT")


@pytest.mark.new_sessions
async def test_frozen_candidate_does_not_block_the_election(conn, connect):
    frozen, candidate = await connect(), {"name": "maintenance", "holder": uuid4(), "idle_ms": 50}
    await frozen.execute("BEGIN")
    assert await run.value(frozen, "maintenance/close_barrier", candidate)
    await eventually(lambda: run.value(conn, "maintenance/close_barrier", candidate))
