"""The shortcuts that keep routine work small don't change its results."""

from itertools import combinations

import pytest

from awa.core.engine.maintaining import maintenance_tasks
from awa.monitoring import api as monitoring
from awa.monitoring.figures import finished
from tests.fixtures.api import local_app
from tests.fixtures.engine import World, age_lanes
from tests.fixtures.maintenance_tasks import maintenance_task

DAY_S = 86_400
ERROR = {"error": "refused"}


async def fail(world: World, jobs: int) -> list[int]:
    ids = await world.enqueue(jobs)
    await world.finish(await world.claim(), "failed", error=ERROR)
    return ids


async def test_used_lanes_are_the_given_ones_that_have_rows(world):
    lanes = {
        queue: (await world.fetch("SELECT awa.lane_for(%s, 2, 0)", queue))[0] for queue in "abcdef"
    }
    for queue in "bce":
        await world.enqueue(2, queue)
        await world.rotate()
    used = [lanes[queue] for queue in "bce"]

    query = "SELECT ARRAY(SELECT awa.used_lanes(%s::int[]))"
    assert await world.fetch(query, None) == (used,)
    for size in range(4):
        for given in combinations(reversed(lanes.values()), size):
            expected = [lane for lane in used if lane in given]
            assert await world.fetch(query, [*given, *given]) == (expected,)


async def test_aged_lane_gets_its_priority_back_after_its_last_row_is_gone(world):
    await world.fetch("SELECT awa.lane_for('former', 3, 0)")
    await world.conn.execute("UPDATE awa.lanes SET effective_priority = 1")
    assert await age_lanes(world.conn, step_s=60) == 1
    assert await world.fetch("SELECT effective_priority FROM awa.lanes") == (3,)


async def test_former_dead_letter_expires_like_other_failed_jobs(world, client, monkeypatch):
    monkeypatch.setattr(maintenance_tasks, "DELETE_MAX_JOBS", 1)
    await client.set_dlq("default", True)
    letter, retried = await fail(world, 2)
    expired = await world.now(later_s=31 * DAY_S)
    assert [await maintenance_task("job-retention")(world.conn, now=expired) for _ in range(3)] == [
        1,
        1,
        0,
    ]
    assert set(await world.audit()) == {letter, retried}

    await client.set_dlq("default", False)
    await world.retry([retried])
    await world.finish(await world.claim(), "failed", error=ERROR)
    assert await maintenance_task("job-retention")(world.conn, now=expired) == 1
    assert set(await world.audit()) == {letter}
    assert (
        await maintenance_task("dlq-retention")(world.conn, now=await world.now(later_s=91 * DAY_S))
        == 1
    )


@pytest.mark.lanes
@pytest.mark.parametrize("recent", [None, 1, 300, 700, 1000])
async def test_recent_closure_is_found_on_any_page(world, recent):
    await world.conn.execute(
        """INSERT INTO awa.attempt_closures (claim_no, closed_at, lane_id, jobs, slot, outcome, seqs)
           SELECT n, CASE WHEN n = %s THEN now() ELSE '2020-01-01' END, 1, 1, 0, 'completed', '{}'
             FROM generate_series(1, 1000) n""",
        [recent],
    )
    (found,) = await world.fetch("SELECT awa.has_closures_since(0, now() - interval '1 day')")
    assert found == (recent is not None)


@pytest.mark.lanes
async def test_prune_reads_no_old_closures_under_its_lock(world):
    await world.enqueue(12)
    for _ in range(10):
        await world.finish(await world.claim(1))
    await world.claim(1)
    await world.rotate()
    closures_read = """(
        SELECT sum(pg_stat_get_xact_tuples_returned(c.oid)) FROM pg_class c
         WHERE starts_with(c.relname, 'attempt_closures_0'))"""
    async with world.rolled_back():
        await world.conn.execute(
            f"""CREATE OR REPLACE FUNCTION awa.close_tables(p_slot int) RETURNS void LANGUAGE sql
                AS $$ SELECT set_config('test.before_lock', {closures_read}::text, true) $$"""
        )
        assert await world.prune_step() == "more"
        (under_lock,) = await world.fetch(
            f"SELECT {closures_read} - current_setting('test.before_lock')::bigint"
        )
    assert under_lock == 0


async def test_live_overview_keeps_large_counts_for_longer(world, pool, new_api, monkeypatch):
    monkeypatch.setattr(finished, "COUNTED_ROWS_PER_S", 2)
    app = local_app(pool)

    async def failed_at(clock_s: float) -> int:
        monkeypatch.setattr(finished, "monotonic", lambda: clock_s)
        app.state.served.recent.forget("overview")
        return (await monitoring.overview(app.state.served))["totals"]["failed"].jobs

    await fail(world, 1)
    assert await failed_at(0) == 1
    await fail(world, 19)
    assert await failed_at(0) == 20
    await fail(world, 1)
    assert await failed_at(9) == 20
    stats = (await new_api(app=app).get("/api/stats")).json()
    assert stats["totals"]["failed"]["jobs"] == 21
    assert await failed_at(10) == 21


@pytest.mark.lanes
async def test_statistics_start_no_parallel_workers_and_skip_unchanged_slots(world):
    await world.enqueue(2)
    await world.finish(await world.claim(1))
    late = await world.claim(1)
    await world.rotate()
    since, plans = await world.now(), []
    ended = "SELECT sum(jobs) FROM awa.activity_ended(0, '(0,0)', %s, clock_timestamp(), 10, 10)"
    world.conn.add_notice_handler(lambda notice: plans.append(notice.message_detail))
    # With these costs, the planner chooses for a small table as it does for a large one.
    await world.conn.execute(
        """SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0;
           SET min_parallel_table_scan_size = 0; SET max_parallel_workers_per_gather = 2;
           SET debug_print_plan = on; SET client_min_messages = log"""
    )
    assert await world.fetch(ended, since) == (None,)
    plans_if_unchanged = "".join(plans)
    await world.finish(late)  # into the same page
    plans.clear()
    assert await world.fetch(ended, since) == (1,)
    assert "TIDRANGESCAN" in "".join(plans)
    assert "GATHER" not in plans_if_unchanged + "".join(plans)
    assert "WINDOWAGG" not in plans_if_unchanged
