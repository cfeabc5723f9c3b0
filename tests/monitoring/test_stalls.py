"""Jobs that wait while none ends are a problem, and the finding says why."""

import threading
from datetime import timedelta

import pytest

import awa
from awa.core.db import run
from awa.core.engine.maintaining import statistics_task
from awa.core.engine.observing import statistics
from awa.monitoring.diagnosing import stall_findings
from awa.monitoring.diagnosing.diagnosis import examine
from tests.fixtures.waiting import eventually


@pytest.fixture(autouse=True)
async def served(world, monkeypatch):
    monkeypatch.setattr(stall_findings, "OCCUPYING_S", -1)
    await world.conn.execute(
        """UPDATE awa.runtimes SET queues = '{"default": 2, "other": 2}', roles = '{worker}',
                                   started_at = now() - interval '1 day'"""
    )


async def note(world, *, after_s=0, scope="queue", name="default", run_s=0.01, **counts):
    """Store an interval of the statistics that ends this many seconds from now."""
    run = [0] * statistics.BUCKETS
    run[statistics.bucket_of(run_s * 1e3)] = sum(counts.values())
    await world.conn.execute(
        """INSERT INTO awa.activity (at, scope, name, seconds, arrived, started, completed, failed,
                                     retried, cancelled, other, pickup, run)
           VALUES (clock_timestamp() + %s, %s, %s, 60, 0, 0, %s, 0, %s, 0, 0, '{}', %s)""",
        [
            *(timedelta(seconds=after_s), scope, name),
            *(counts.get("completed", 0), counts.get("retried", 0), run),
        ],
    )


async def stalls(world, *, after_s):
    """Return the stalls when the statistics reach this many seconds into the future."""
    until = await world.now(later_s=after_s)
    # The state comes first, as in the leader's transaction, so that the two can't deadlock.
    await world.conn.execute("UPDATE awa.activity_state SET until = %s", [until])
    await note(world, scope="all", name="")
    found = await examine(world.conn, stale_after_s=600)
    return [one for one in found if one.code == "queue_stalled"]


async def occupy(world, **details):
    ids = await world.enqueue(5, kind="charge", **details)
    await world.claim(2)
    return ids


async def test_stall_names_the_jobs_in_the_slots_and_ends_with_the_next_job(world):
    first, second, *_ = await occupy(world)
    assert await stalls(world, after_s=30) == []
    (stall,) = await stalls(world, after_s=90)
    assert stall.title == "Queue default is stuck behind jobs of the kind charge"
    assert (stall.severity, stall.subject, stall.job_id) == ("problem", "default", first)
    assert "Waiting jobs: 3." in stall.detail
    assert f"2 jobs of the kind charge ({first}, {second})" in stall.detail
    await note(world, after_s=80, completed=1)
    assert await stalls(world, after_s=90) == []


async def test_silent_worker_is_named_with_its_jobs_in_all_queues(world):
    await occupy(world)
    await world.enqueue(1, "other", kind="solve")
    await world.claim(queue="other")
    ids = [row[0] async for row in await world.conn.execute("SELECT id FROM awa.runtimes")]
    await run.count(world.conn, "worker/vouch", {"ids": ids})
    (stall,) = await stalls(world, after_s=90)
    assert ("charge" in stall.title, stall.kind) == (False, None)
    assert "solve in other" in stall.detail
    await world.conn.execute("UPDATE awa.runtimes SET heartbeat_at = clock_timestamp()")
    assert [stall.kind for stall in await stalls(world, after_s=90)] == ["charge"]


async def test_calls_that_time_out_and_busy_neighbours_hide_no_stall(world):
    await occupy(world)
    await note(world, after_s=80, retried=2, run_s=80)
    await note(world, after_s=80, name="other", completed=500)
    (stall,) = await stalls(world, after_s=90)
    assert "2 attempts failed" in stall.detail


async def test_slow_queue_gets_its_usual_time_even_after_a_day(world):
    await note(world, after_s=-86_400, completed=4, run_s=300)
    await world.conn.execute("DELETE FROM awa.activity")
    await occupy(world)
    assert await stalls(world, after_s=330) == []
    assert len(await stalls(world, after_s=700)) == 1


async def test_one_hang_does_not_make_a_quick_queue_slow(world):
    await note(world, after_s=-900, completed=200)
    await note(world, after_s=-300, completed=2, run_s=600)
    await occupy(world)
    assert len(await stalls(world, after_s=90)) == 1


@pytest.mark.parametrize(
    "explanation",
    [
        "INSERT INTO awa.queue_meta (queue, paused) VALUES ('default', true)",
        "INSERT INTO awa.queue_meta (queue, rate_limit, rate_period_s) VALUES ('default', 1, 300)",
        "UPDATE awa.runtimes SET started_at = now() + interval '80 s'",
        """INSERT INTO awa.events (at, actor, action, subject, details)
           VALUES (now(), 'ada', 'queue.resumed', 'default', '{}')""",
    ],
    ids=["paused", "rate", "new worker", "resumed"],
)
async def test_wait_with_another_explanation_is_no_stall(world, explanation):
    await world.enqueue(5)
    await world.conn.execute("UPDATE awa.ready_entries SET ready_at = now() - interval '1 hour'")
    (stall,) = await stalls(world, after_s=30)
    assert stall.title == "Queue default is stuck: jobs wait, and none ends"
    await world.conn.execute(explanation)
    assert await stalls(world, after_s=30) == []


async def test_long_jobs_are_no_stall_if_nothing_waits_for_them(world, database_url):
    await world.enqueue(2)
    await world.claim(2)
    async with awa.AsyncClient(database_url) as client:
        await client.create_rule("hold", {}, {"kind": "held"})
    await world.enqueue(2, kind="held")
    await world.claim()
    assert await stalls(world, after_s=900) == []


async def test_jobs_that_hang_under_a_limit_rule_are_a_stall(world, database_url):
    async with awa.AsyncClient(database_url) as client:
        await client.create_rule("limit", {"max_running": 1}, {"kind": "charge"})
    await world.enqueue(4, kind="charge")
    (running,) = await world.claim_ids()
    assert [one.job_id for one in await stalls(world, after_s=90)] == [running]


async def test_holder_of_a_concurrency_key_is_named(world):
    holder, _ = await world.enqueue(2, concurrency_key="tenant-7", concurrency_limit=1)
    await world.claim()
    (stall,) = await stalls(world, after_s=90)
    assert (stall.job_id, "concurrency key" in stall.detail) == (holder, True)


async def test_queue_without_running_jobs_names_what_occupies_its_workers(world):
    await world.enqueue(2, "other", kind="export")
    await world.claim(2, "other")
    await world.enqueue(3)
    (stall,) = await stalls(world, after_s=90)
    assert "2 jobs of the kind export in other" in stall.detail
    await world.conn.execute("UPDATE awa.runtimes SET lost_slots = 2, lost_kinds = '{fetch}'")
    assert [one.kind for one in await stalls(world, after_s=90)] == ["fetch"]


async def test_queue_that_shares_its_statistics_is_judged_by_its_running_jobs(world):
    await world.enqueue(5)
    await note(world, after_s=80, name="", completed=9)
    assert await stalls(world, after_s=90) == []
    await world.claim(2)
    assert len(await stalls(world, after_s=90)) == 1


async def test_worker_reports_the_line_at_which_its_handlers_hang(world, database_url):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{}'""")
    answered = threading.Event()
    settings = awa.Settings(heartbeat_interval_s=0.1)
    async with awa.AsyncClient(database_url, settings=settings) as client:

        @client.task
        def call_the_bank() -> None:
            answered.wait()

        async def located():
            async with world.conn.transaction():
                await statistics_task.run_once(world.conn)
            async with world.rolled_back():
                found = await stalls(world, after_s=90)
            return [one for one in found if "in call_the_bank" in one.detail]

        await client.insert_many([{}] * 3, kind=call_the_bank.kind)
        await client.start([("default", 1)])
        try:
            (stall,) = await eventually(located)
        finally:
            answered.set()
        await client.shutdown()
    assert "test_stalls.py:" in stall.detail
    assert "answered" not in stall.detail
