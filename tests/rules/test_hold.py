"""A hold keeps matching jobs from starting, and loses nothing."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.submit.undo import preview_undo
from awa.core.errors import UniqueConflict
from awa.rules import maintenance_tasks, service
from tests.batch import kit as batch
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.rules.kit import create, end, get, held, on, serve, sweep_again, take, take_ids


@pytest.mark.parametrize("swept", [False, True])
async def test_held_jobs_stay_as_they_are_while_others_pass(world, swept):
    bad = await world.enqueue(3, kind="bad", tags=["t"], metadata={"m": 1})
    good = await world.enqueue(2, kind="good")
    before = await batch.pictures(world.conn)
    rule = await create(world, "hold", kind="bad")
    if swept:
        await serve(world)
    assert await take_ids(world, 2) == good
    assert await held(world) == bad
    assert (await batch.pictures(world.conn))[:3] == before[:3]
    found = await get(world, rule)
    assert (found["affected"], found["held"], bool(found["swept_at"])) == (3, 3, swept)
    await world.audit()


async def test_released_jobs_run_in_their_original_order(world, monkeypatch):
    monkeypatch.setattr(service, "RELEASE_AT_ONCE_JOBS", 4)
    monkeypatch.setattr(maintenance_tasks, "STEP_MAX_JOBS", 3)
    first = await world.enqueue(6, kind="bad")
    claimed_ahead = await world.claim(2)
    rule = await create(world, "hold", kind="bad")
    later = await world.enqueue(6, kind="bad")
    await world.finish(claimed_ahead, "returned")
    assert await take_ids(world) == []
    assert (await end(world, rule))["held"] == 8
    await serve(world)
    jobs = await take(world)
    assert [(job.job_id, job.attempt) for job in jobs] == [(job, 1) for job in first + later]


async def test_hold_covers_retries_and_scheduled_jobs_when_they_are_due(world):
    (retried,) = await world.enqueue(kind="bad")
    await world.finish(await world.claim(), "retried")
    (failed,) = await world.enqueue(kind="bad")
    await world.finish(await world.claim(), "failed")
    (scheduled,) = await world.enqueue(kind="bad", run_at=await world.now(later_s=60))
    await create(world, "hold", kind="bad")
    await serve(world)
    assert await world.states([retried, scheduled]) == ["retryable", "scheduled"]
    await world.promote(await world.now(later_s=600))
    await world.retry([failed])
    assert await take_ids(world) == []
    assert await held(world) == [retried, failed, scheduled]


async def test_held_job_keeps_a_unique_key_that_only_available_jobs_hold(world):
    job = await world.enqueue_unique(by_states=["available"])
    rule = await create(world, "hold", kind="k")
    assert await take_ids(world) == []
    with pytest.raises(UniqueConflict):
        await world.enqueue_unique(by_states=["available"])
    await end(world, rule)
    assert await take_ids(world) == [job]
    await world.audit()


@pytest.mark.parametrize("swept", [False, True])
async def test_held_jobs_leave_the_capacity_of_their_concurrency_key_to_others(world, swept):
    bad = await world.enqueue_keyed(3, kind="bad")
    (good,) = await world.enqueue_keyed(kind="good")
    rule = await create(world, "hold", kind="bad")
    if swept:
        await serve(world)
    running = await take(world)
    assert [job.job_id for job in running] == [good]
    assert await world.admit() == 0
    assert await held(world) == bad
    await end(world, rule)
    order = []
    while running:
        assert await take_ids(world) == []
        await world.finish(running)
        running = await take(world)
        order += [job.job_id for job in running]
    assert order == bad


async def test_held_jobs_dont_use_the_rate_of_their_queue(world):
    await world.limit(rate_limit=2, rate_period_seconds=3600)
    await world.enqueue(5, kind="bad")
    good = await world.enqueue(3, kind="good")
    await create(world, "hold", kind="bad")
    assert await take_ids(world) == good[:2]


@pytest.mark.lanes
async def test_held_jobs_dont_keep_their_slot_from_being_truncated(world):
    jobs = await world.enqueue(5)
    await create(world, "hold", kind="k")
    await serve(world)
    await world.rotate()
    await world.advance()
    await world.prune(carry_limit=0)
    assert await world.fetch("SELECT count(*) FROM awa.ready_entries") == (0,)
    assert await world.states(jobs) == ["available"] * 5


async def test_job_stays_held_until_its_last_rule_has_ended(world):
    jobs = await world.enqueue(2, tags=["a"])
    first, second = await create(world, "hold", kind="k"), await create(world, "hold", tag="a")
    await serve(world)
    await end(world, first)
    assert await take_ids(world) == []
    assert (await get(world, second))["held"] == 2
    await end(world, second)
    assert await take_ids(world) == jobs


async def test_spread_releases_jobs_evenly_and_doesnt_catch_up_after_an_outage(world):
    jobs = await world.enqueue(100)
    rule = await create(world, "hold", kind="k")
    await serve(world)
    ended = await end(world, rule, spread_seconds=timedelta(hours=100))
    assert ended["held"] == 99
    assert round((ended["released_by"] - ended["ended_at"]) / timedelta(hours=1)) == 99
    await end(world, rule)
    await serve(world)
    assert await take_ids(world) == jobs[:1]
    await world.conn.execute("UPDATE awa.rules SET release_at = now() - interval '50 h'")
    await serve(world)
    assert await take_ids(world) == jobs[1:2]
    assert [row["id"] for row in (await service.page(on(world.conn)))[0]] == [rule]
    await end(world, rule, spread_seconds=0)
    assert await take_ids(world) == jobs[2:]
    assert await service.page(on(world.conn)) == ([], None)


async def expire(world):
    async with world.conn.transaction():
        await world.conn.execute("SET LOCAL session_replication_role = replica")
        await world.conn.execute("UPDATE awa.rules SET expires_at = now() - interval '1 s'")


async def test_expired_rule_stops_applying_at_once_and_the_leader_releases_its_jobs(world):
    old = await world.enqueue(2)
    rule = await create(world, "hold", kind="k")
    await serve(world)
    await expire(world)
    new = await world.enqueue()
    assert await take_ids(world) == new
    await serve(world)
    assert await take_ids(world) == old
    found = await get(world, rule)
    assert (found["state"], found["events"][-1]["event"]) == ("expired", "expired")


async def test_held_job_that_is_moved_out_of_its_rule_is_released(world):
    moved, stays = await world.enqueue(2)
    await create(world, "hold", queue="default")
    await serve(world)
    await world.move([moved], "other")
    await world.move([stays], priority=1)
    await serve(world)
    assert await take_ids(world, queue="other") == [moved]
    assert await take_ids(world) == []
    assert await held(world) == [stays]


async def test_sweep_finds_a_job_that_was_committed_after_it_had_passed(world, connect):
    producer = await type(world).on(await connect())
    await world.enqueue(kind="other")
    await create(world, "hold", kind="k")
    async with producer.conn.transaction():
        late = await producer.enqueue()
        await world.enqueue(kind="other")
        await serve(world)
        assert len(await take(world)) == 2
    await sweep_again(world)
    assert await held(world) == late


async def test_operation_can_be_undone_after_its_jobs_were_held(world, pool):
    jobs = await world.enqueue(4)
    runner = await batch.new_runner(world.conn, pool)
    moved = await batch.operate(world.conn, runner, "move_queue", {"queue": "x"}, {"kind": "k"})
    rule = await create(world, "hold", kind="k")
    await serve(world)
    await end(world, rule, spread_seconds=3600)  # one is back in its lane
    assert (await batch.undone(world.conn, runner, moved))["processed"] == 4
    await serve(world)
    assert sorted(await take_ids(world)) == jobs


@pytest.mark.parametrize(
    ("kind", "spec"), [("retry", {"spread_seconds": 600}), ("reschedule", {"shift_seconds": 600})]
)
async def test_undo_restores_jobs_that_became_due_and_were_then_held(world, pool, kind, spec):
    jobs = await world.enqueue(4)
    if kind == "retry":
        await world.cancel(jobs)
    before = await batch.pictures(world.conn)
    runner = await batch.new_runner(world.conn, pool)
    operation = await batch.operate(world.conn, runner, kind, spec, {"ids": jobs})
    await world.promote(datetime.now(UTC) + timedelta(hours=1))
    await create(world, "hold", kind="k")
    await serve(world)
    assert await held(world) == jobs
    assert (await preview_undo(world.conn, operation["id"]))["total_matched"] == 4
    assert (await batch.undone(world.conn, runner, operation))["processed"] == 4
    await serve(world)
    assert await batch.pictures(world.conn) == before
    await world.audit()


async def test_undo_skips_a_job_that_became_due_and_ran_before_it_was_held(world, pool):
    later = datetime.now(UTC) + timedelta(hours=1)
    jobs = await world.enqueue(run_at=later)
    runner = await batch.new_runner(world.conn, pool)
    moved = await batch.operate(world.conn, runner, "move_queue", {"queue": "x"}, {"kind": "k"})
    await world.promote(later)
    await world.finish(await world.claim(queue="x"), "retried")
    await world.promote(later)
    await create(world, "hold", kind="k")
    await serve(world)
    assert await held(world) == jobs
    undo = await batch.undone(world.conn, runner, moved)
    assert undo["totals"] == {"skipped": {"changed_since": 1}}


@pytest.mark.parametrize("spec", [{}, {"spread_seconds": 600}])
async def test_undo_of_a_retry_skips_a_held_job_that_was_retried_again(world, pool, spec):
    _, again = jobs = await world.enqueue(2)
    await world.cancel(jobs)
    runner = await batch.new_runner(world.conn, pool)
    retry = await batch.operate(world.conn, runner, "retry", spec, {"state": "cancelled"})
    await world.promote(datetime.now(UTC) + timedelta(hours=1))
    rule = await create(world, "hold", kind="k")
    await serve(world)
    await world.cancel([again])
    await batch.operate(world.conn, runner, "retry", {}, {"ids": [again]})
    await end(world, rule)
    undo = await batch.undone(world.conn, runner, retry)
    assert undo["totals"] == {"processed": {"changed": 1}, "skipped": {"changed_since": 1}}


async def test_ended_rules_are_deleted_after_the_retention_of_operations(world):

    await world.enqueue(3)
    rule = await create(world, "hold", kind="k")
    await serve(world)
    await end(world, rule)
    retention = maintenance_task("rule-retention")
    assert await retention(world.conn, now=None) == 0
    assert await retention(world.conn, now=await world.now(later_s=400 * 86_400)) == 1
    counts = "SELECT (SELECT count(*) FROM awa.rules), (SELECT count(*) FROM awa.rule_jobs)"
    assert await world.fetch(counts) == (0, 0)
