"""Workers and leaders are killed while claims pass a flood: no held job starts, no other is lost."""

import asyncio
import random

import pytest

from awa.batch.submit.submit import submit
from awa.core.engine.change import retry_jobs
from tests.batch.kit import rows, value
from tests.concurrency.kill.accounting import EFFECTS, STARTED_TWICE, WRONG_SUMS
from tests.concurrency.kill.processes import ProcessGroup
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually
from tests.rules.kit import create

RUNS = 5
RUN_JOBS = 1_200
ALL_STARTED = "SELECT %s::int[] <@ ARRAY(SELECT pid FROM awa.runtimes)"
RESCUED = "SELECT ARRAY(SELECT id FROM awa.jobs WHERE state = 'retryable')"
LEFT = "SELECT count(*) FROM awa.jobs WHERE state NOT IN ('completed', 'cancelled')"
STARTED = "SELECT ARRAY(SELECT DISTINCT job_id FROM effects ORDER BY 1)"
END_LEASE = """
    UPDATE awa.leases l SET expires_at = '-infinity' FROM awa.runtimes r
     WHERE r.id = l.holder AND r.pid = %s
"""


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("remedy", ["operation", "rule"])
async def test_only_the_other_jobs_start_when_processes_die_during_a_flood(
    database_url, conn, tmp_path, remedy
):
    pick, world, log = random.Random(1), World(conn, None), tmp_path / "log"
    flood, others = [], []
    await conn.execute(EFFECTS)
    for _ in range(RUNS):
        flood += await world.enqueue(RUN_JOBS, kind="work", tags=["flood"])
        others += await world.enqueue(3, kind="work")
    if remedy == "operation":
        await submit(conn, "cancel", {"tag": "flood"}, {}, hold_jobs=True)
    else:
        await create(world, "cancel", tag="flood")

    with ProcessGroup(database_url, log) as processes:
        for role in ("worker", "worker", "leader", "leader"):
            processes.start(role)
        for _ in range(8):
            await eventually(lambda: value(conn, ALL_STARTED, list(processes.roles)))
            others += await world.enqueue(3, kind="work")
            await asyncio.sleep(pick.random() * 0.1)
            killed = pick.choice(sorted(processes.roles))
            processes.kill(killed)
            await conn.execute(END_LEASE, [killed])

        async def more_have_ended():
            await retry_jobs(conn, await value(conn, RESCUED))  # without their backoff
            return await value(conn, LEFT) < left

        while left := await value(conn, LEFT):
            await eventually(more_have_ended, invariant=True)
    assert await value(conn, STARTED) == others
    assert set(await world.states(flood)) == {"cancelled"}
    assert set(await world.states(others)) == {"completed"}
    for query in (STARTED_TWICE, WRONG_SUMS):
        assert await rows(conn, query) == []
    assert "deadlock" not in log.read_text()
