"""Calls about a few jobs don't read the other jobs, or the operations that can't concern them."""

from datetime import timedelta

import orjson
import pytest

from awa.batch.preview.preview import preview
from awa.core.engine.inserting.enqueue import enqueue_many
from tests.batch.ordering import confirmed
from tests.fixtures.engine import new_job
from tests.growth.meter import COUNTERS, Meter

pytestmark = pytest.mark.storage

JOBS = 5_000
VIEWS = pytest.mark.parametrize("view", ["jobs", "waiting_jobs", "waiting_backlog"])
AWAIT_TURN = """UPDATE awa.deferred_jobs SET parent_step = 1, run_at = awa.behind_window(run_at)
                 WHERE job_id = ANY (%s)"""


async def read(world, query, *params):
    """Return the value of a query, and the number of rows that it has read."""
    async with world.rolled_back():
        before, _ = await world.fetch(COUNTERS)
        (found,) = await world.fetch(query, *params)
        after, _ = await world.fetch(COUNTERS)
    return found, after - before


@pytest.fixture
async def scheduled(world) -> list[int]:
    """Many jobs that are due in days, and then three that are due in minutes."""
    now = await world.now()
    times = [now + timedelta(days=1, minutes=n) for n in range(JOBS)]
    times += [now + timedelta(minutes=n) for n in (1, 2, 3)]
    jobs = await enqueue_many(world.conn, [new_job(run_at=time) for time in times])
    await world.conn.execute("ANALYZE awa.deferred_jobs")
    return [job.job_id for job in jobs]


@pytest.mark.parametrize(
    ("view", "rest"),
    [
        ("jobs", "ORDER BY run_at LIMIT 3"),
        ("jobs", "AND run_at < now() + '1 hour' ORDER BY run_at"),
        ("waiting_jobs", "AND run_at < now() + '1 hour' ORDER BY run_at"),
        ("waiting_backlog", "AND run_at < now() + '1 hour' ORDER BY run_at"),
    ],
)
async def test_query_by_due_time_reads_only_the_jobs_that_are_due(world, scheduled, view, rest):
    await world.conn.execute(AWAIT_TURN, [[scheduled[0], scheduled[-2]]])
    query = f"SELECT ARRAY(SELECT id FROM awa.{view} WHERE state = 'scheduled' {rest})"
    found, rows = await read(world, query)
    assert found == scheduled[-3:]
    assert rows < 50


@VIEWS
async def test_lookup_by_id_reads_no_other_child_of_a_new_window(world, scheduled, view):
    await world.conn.execute(AWAIT_TURN, [scheduled[:-3]])
    query = f"SELECT count(*) FROM awa.{view} WHERE id = %s AND state = 'scheduled'"
    found, rows = await read(world, query, scheduled[0])
    assert found == 1
    assert rows < 50


@VIEWS
async def test_view_shows_each_deferred_job_once_with_its_due_time(world, view):
    ids = await world.enqueue(3, run_at=await world.now(later_s=60))
    await world.enqueue(1, run_at=(await world.now()).replace(year=9200))
    await world.conn.execute(AWAIT_TURN, [ids[:2]])
    rows = (
        "SELECT jsonb_agg(to_jsonb(j) - '{{lane_id,lane_seq,slot}}'::text[] ORDER BY id) FROM {} j"
    )
    shown = await world.fetch(rows.format(f"awa.{view}"))
    assert shown == await world.fetch(rows.format("awa.deferred_places"))


async def test_retry_of_a_few_jobs_examines_no_earlier_failures(world, client):
    async def fail(jobs):
        keyed = [new_job(concurrency_key=f"k{n}", concurrency_limit=1) for n in range(jobs)]
        await enqueue_many(world.conn, keyed)
        while claimed := await world.claim(1_000):
            await world.finish(claimed, "failed", error={"error": "no"})
            last = claimed[-1].job_id
        return last

    earlier = 2_000
    await fail(earlier)
    job_id, meter = await fail(1), Meter()
    await fail(1)
    await world.conn.execute("ANALYZE")
    with meter.step("preview"):
        seen = await preview(world.conn, "retry", {"ids": [job_id]}, {})
    with meter.step("retry"):
        await client.retry(job_id)
    assert "overtaken" in [each["tie"] for each in seen["consequences"]]
    costly = {cost: n for cost, n in meter.reads.items() if cost.unit == "rows" and n >= earlier}
    assert costly == {}


async def test_duplicates_are_not_compared_with_each_scheduled_cancellation(world):
    unique = {"by_args": True, "on_conflict": "ignore"}
    calls = [new_job("u", orjson.dumps({"n": n}), unique_opts=unique) for n in range(100)]
    holders, meter = await enqueue_many(world.conn, calls), Meter()
    await world.enqueue(3, "other")
    later = await world.now(later_s=3_600)
    await confirmed(world.conn, "cancel", {"ids": [holders[0].job_id]}, {}, not_before=later)
    await enqueue_many(world.conn, calls[:1])

    operations = 20
    with meter.step("one"):
        await enqueue_many(world.conn, calls)
    for _ in range(operations):
        await confirmed(world.conn, "cancel", {"queue": "other"}, {}, not_before=later)
    with meter.step("many"):
        assert {job.insertion for job in await enqueue_many(world.conn, calls)} == {"ignored"}

    def rows(step: str) -> int:
        return sum(n for cost, n in meter.reads.items() if (cost.step, cost.unit) == (step, "rows"))

    assert rows("many") - rows("one") < 20 * operations


async def test_scheduled_cancellation_supersedes_only_its_confirmed_jobs(world):
    unique = {"by_args": True, "on_conflict": "ignore"}
    calls = [new_job("u", orjson.dumps({"n": n}), unique_opts=unique) for n in range(5)]
    await world.conn.execute("SELECT setval('awa.job_positions', 3 * 4096 - 3)")  # two blocks
    ids = [job.job_id for job in await enqueue_many(world.conn, calls)]
    later = await world.now(later_s=3_600)
    await confirmed(world.conn, "cancel", {"ids": [ids[0], *ids[3:]]}, {}, not_before=later)
    again = await enqueue_many(world.conn, calls)
    assert [job.insertion == "inserted" for job in again] == [True, False, False, True, True]
