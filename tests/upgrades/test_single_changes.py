"""A call of 1.0.0 for a single job still overrules an earlier move."""

import asyncio

import pytest

from tests.batch.kit import WORK, add_jobs, new_runner, rows
from tests.batch.ordering import finish, stalled
from tests.upgrades.releases import RELEASES, Version, check_out

pytestmark = [pytest.mark.long, pytest.mark.slow]

CALLS = """
import sys, awa
moved, prioritised, rescheduled = map(int, sys.argv[1:])
with awa.Client() as client:
    client.move_job(moved, "urgent")
    client.set_job_priority(prioritised, 1)
    client.reschedule_job(rescheduled, "2100-01-01T00:00:00Z")
"""


async def test_move_keeps_the_values_that_an_older_program_has_set(database_url, conn, pool):
    runner = await new_runner(conn, pool)
    ids = await add_jobs(conn, 3)
    spec = {"queue": "slow", "priority": 4}
    move = await stalled(conn, runner, "move_queue", WORK, spec, state="running")
    older = Version(check_out(RELEASES[15]), database_url)
    await asyncio.to_thread(older.run, "-c", CALLS, *map(str, ids))
    await finish(conn, runner, move)
    jobs = await rows(conn, "SELECT queue, priority FROM awa.jobs ORDER BY id")
    assert [tuple(job.values()) for job in jobs] == [("urgent", 2), ("default", 1), ("slow", 4)]
