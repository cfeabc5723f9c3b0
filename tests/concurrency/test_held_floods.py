"""Claims leave a flood to the operation that holds it, unless other jobs would pay for that."""

import pytest

from awa.batch.controlling import control
from awa.batch.submitting.submit import submit
from tests.batch import kit as batch
from tests.concurrency.stage import Actor, Rewrite, Stage
from tests.core.engine.work import counted
from tests.rules.kit import create, held, serve, take_ids

# On a busy machine, a test can take longer than an operation may rest between its steps.
PATIENT = Rewrite(
    "rules/operation_holds", "step_max_s constant float8 := 1;", "step_max_s float8 := 3600;"
)
SLOWDOWNS = {
    "pending": "state = 'pending'",
    "paused": "state = 'paused', paused_from = 'running'",
    "limited": "max_rows_per_second = 10",
    "throttled": """throttle = '{"action": "slowed"}'""",
    "behind another": "waits_for = '{}'",
    "waiting": "wait_until = now() + '1 h'",
    "on trial": """trial = '{"state": "sampling"}'""",
    "without a leader": "updated_at = now() - interval '2 h'",
    "ahead of the clock": "updated_at = now() + interval '2 h'",
}


async def start_move(stage: Stage, actor: Actor, state: str = "running") -> None:
    """Start to move the jobs of the kind `news` with a hold, and stop before the first change."""
    await stage.rewrite([PATIENT])
    await submit(actor.conn, "move_queue", {"kind": "news"}, {"queue": "slow"}, hold_jobs=True)
    async with batch.pool_of(stage.url) as pool:
        runner = await batch.new_runner(actor.conn, pool)
        while await actor.fetch("SELECT state FROM awa.batch_operations") != (state,):
            assert await runner.step()


async def flood(stage: Stage, state: str = "running") -> tuple[Actor, list[int], list[int]]:
    """Return an actor, the jobs of a move that has started, and the jobs behind them."""
    actor = await stage.actor()
    news = await actor.enqueue(400, kind="news")
    resets = await actor.enqueue(2, kind="reset")
    await start_move(stage, actor, state)
    return actor, news, resets


async def overwrite_operation(actor: Actor, assignments: str) -> None:
    async with actor.conn.transaction():
        await actor.conn.execute("SET LOCAL session_replication_role = replica")
        await actor.conn.execute(f"UPDATE awa.batch_operations SET {assignments}")


@pytest.mark.parametrize("state", ["scanning", "running"])
async def test_claim_leaves_a_flood_to_its_operation(stage: Stage, state: str) -> None:
    actor, news, resets = await flood(stage, state)
    claimed = await actor.claim_call()
    assert claimed.jobs == []
    assert claimed.held == ("rule", pytest.approx(0.25, abs=0.001))
    assert await held(actor) == []
    async with batch.pool_of(stage.url) as pool:
        await batch.run_to_end(await batch.new_runner(actor.conn, pool))
    assert await take_ids(actor) == resets
    assert await take_ids(actor, 500, "slow") == news
    await stage.audit()


async def test_claims_stop_parking_once_they_have_met_the_flood(stage: Stage) -> None:
    actor = await stage.actor()
    news = await actor.enqueue(400, kind="news")
    assert await actor.claim_ids(10) == news[:10]
    await start_move(stage, actor)
    assert (await actor.claim_call(10)).held.again_s > 0
    assert len(await held(actor)) <= 10


@pytest.mark.parametrize("how", SLOWDOWNS)
async def test_jobs_dont_wait_behind_the_flood_of_a_slow_operation(stage: Stage, how: str) -> None:
    actor, news, resets = await flood(stage)
    assert await take_ids(actor) == []
    await overwrite_operation(actor, SLOWDOWNS[how])
    assert await take_ids(actor) == resets
    assert await held(actor) == news


async def test_jobs_dont_wait_behind_the_flood_of_a_frozen_operation(stage: Stage) -> None:
    actor, _, resets = await flood(stage)
    await control.hold_all(actor.conn)
    assert await take_ids(actor) == resets


async def test_job_near_the_front_of_a_flood_starts_at_once(stage: Stage) -> None:
    actor = await stage.actor()
    await actor.enqueue(200, kind="news")
    resets = await actor.enqueue(kind="reset")
    await actor.enqueue(300, kind="news")
    await start_move(stage, actor)
    assert await take_ids(actor, 1) == resets


async def test_few_held_jobs_are_parked(stage: Stage) -> None:
    actor = await stage.actor()
    news = await actor.enqueue(20, kind="news")
    await start_move(stage, actor)
    assert await take_ids(actor) == []
    assert await held(actor) == news


@pytest.mark.parametrize("jobs_behind", [1, 400])
async def test_jobs_dont_wait_for_an_operation_that_mostly_changes_another_queue(
    stage: Stage, jobs_behind: int
) -> None:
    actor = await stage.actor()
    await actor.enqueue(2_500, "other", kind="news")
    await actor.enqueue(260, kind="news")
    resets = await actor.enqueue(jobs_behind, kind="reset")
    await start_move(stage, actor)
    assert await take_ids(actor, 1) == resets[:1]


async def test_jobs_dont_wait_for_the_scan_of_a_much_larger_selection(stage: Stage) -> None:
    actor, _, resets = await flood(stage, "scanning")
    await overwrite_operation(actor, "confirmed = 100000")
    assert await take_ids(actor) == resets


async def test_claim_leaves_a_flood_in_many_shards_to_its_operation(stage: Stage) -> None:
    actor = await stage.actor()
    await actor.force_shards("default", 8)
    await actor.enqueue(2_600, kind="news")
    await start_move(stage, actor)
    assert await actor.fetch("SELECT count(DISTINCT lane_id) FROM awa.ready_entries") == (8,)
    assert await take_ids(actor) == []
    assert await held(actor) == []


async def test_other_lanes_are_served_beside_a_flood(stage: Stage) -> None:
    actor, _, _ = await flood(stage)
    others = await actor.enqueue(priority=1) + await actor.enqueue(priority=4)
    assert await take_ids(actor) == others
    assert await held(actor) == []


@pytest.mark.lanes
async def test_lane_whose_jobs_are_starting_is_not_searched_for_a_flood(stage: Stage) -> None:
    actor, _, _ = await flood(stage)
    await actor.enqueue(300, "other")
    await actor.claim(1, "other")
    async with counted(actor.conn) as work:
        assert await actor.claim(1, "other")
    assert work.rows < 500


async def test_flood_of_a_standing_rule_is_parked_during_an_operation(stage: Stage) -> None:
    actor, _, _ = await flood(stage)
    spam = await actor.enqueue(400, "other", kind="spam")
    behind = await actor.enqueue(1, "other")
    await create(actor, "hold", kind="spam")
    assert await take_ids(actor, queue="other") == behind
    assert await held(actor) == spam


async def test_sweep_leaves_a_flood_to_its_operation(stage: Stage) -> None:
    actor, _, resets = await flood(stage)
    await create(actor, "hold", kind="reset")
    await serve(actor)
    assert await held(actor) == resets


async def test_limit_on_other_jobs_doesnt_make_claims_park_a_flood(stage: Stage) -> None:
    actor, _, resets = await flood(stage)
    await create(actor, "limit", {"max_running": 1}, kind="reset")
    urgent = await actor.enqueue(kind="reset", priority=1)
    assert await take_ids(actor) == urgent
    await serve(actor)
    assert await take_ids(actor) == []
    assert await held(actor) == resets


async def test_claim_leaves_the_jobs_behind_an_open_chunk(stage: Stage) -> None:
    actor, news, resets = await flood(stage)
    mover = await stage.actor()
    async with mover.rolled_back():
        await mover.relocate(await mover.lock(news[:300]), "slow")
        assert await take_ids(actor) == []
    assert await held(actor) == []
    (operation,) = await actor.fetch("SELECT id FROM awa.batch_operations")
    await control.cancel(actor.conn, operation)
    async with batch.pool_of(stage.url) as pool:
        await batch.run_to_end(await batch.new_runner(actor.conn, pool))
    assert await take_ids(actor, 500) == news + resets
    await stage.audit()
