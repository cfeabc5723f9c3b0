"""A limit lets matching jobs start only while it has room."""

import pytest

from awa.rules import service
from tests.rules.kit import create, end, get, held, on, serve, take, take_ids


async def test_max_running_holds_over_queues_while_other_jobs_pass(world):
    flood = await world.enqueue(4, tags=["acme"])
    elsewhere = await world.enqueue(2, "other", tags=["acme"])
    others = await world.enqueue(2)
    await create(world, "limit", {"max_running": 2}, tag="acme")
    running = await take(world)
    assert [job.job_id for job in running] == flood[:2] + others
    assert await take_ids(world, queue="other") == []
    await world.finish(running[:1])
    assert await take_ids(world, queue="other") == elsewhere[:1]
    assert await take_ids(world) == []
    await world.finish(running[1:2], "retried")
    assert await take_ids(world) == flood[2:3]
    await world.audit()


async def test_jobs_that_run_already_count_towards_a_new_limit(world):
    jobs = await world.enqueue(5)
    running = await world.claim(3)
    await create(world, "limit", {"max_running": 2}, kind="k")
    await world.finish(running[:1])
    assert await take_ids(world) == []
    await world.finish(running[1:2])
    assert await take_ids(world) == jobs[3:4]


async def test_new_jobs_dont_pass_those_that_a_limit_holds(world):
    jobs = await world.enqueue(2)
    await create(world, "limit", {"max_running": 1}, kind="k")
    order = []
    for _ in range(5):
        running = await take(world)
        await serve(world)
        order += [job.job_id for job in running]
        jobs += await world.enqueue()
        await world.finish(running)
    assert order == jobs[:5]


async def test_rate_counts_the_starts_within_the_period(world):
    jobs = await world.enqueue(10)
    await create(world, "limit", {"rate_limit": 3, "rate_period_seconds": 3600}, kind="k")
    await world.finish(await take(world, 2))
    await world.conn.execute("UPDATE awa.rule_starts SET at = at - interval '40 min'")
    assert await take_ids(world) == jobs[2:3]
    await world.conn.execute("UPDATE awa.rule_starts SET at = at - interval '40 min'")
    await serve(world)
    assert await take_ids(world) == jobs[3:5]
    assert await take_ids(world) == []


async def test_claim_says_when_to_return_only_while_a_limit_holds_jobs_of_its_queue(world):
    await world.enqueue(2)
    await create(world, "limit", {"max_running": 1}, kind="k")
    await take(world)
    waits = (await world.claim_call()).throttle
    assert waits.why == "rule"
    assert 0 < waits.again_s < 1
    assert (await world.claim_call(queue="other")).throttle is None


async def test_limit_can_be_raised_and_ended(world):
    jobs = await world.enqueue(6)
    rule = await create(world, "limit", {"max_running": 1}, kind="k")
    await serve(world)
    assert await held(world) == jobs
    assert await take_ids(world) == jobs[:1]
    await world.conn.execute(
        "INSERT INTO awa.rule_confirmations VALUES (%s, %s)", [rule, world.runtime_id]
    )
    await service.change(on(world.conn), rule, spec={"max_running": 3}, actor="ada", reason="calm")
    assert await take_ids(world) == jobs[1:3]
    changed = (await get(world, rule))["events"][-1]
    assert (changed["actor"], changed["reason"]) == ("ada", "calm")
    assert changed["changes"] == {"spec": [{"max_running": 1}, {"max_running": 3}]}
    await end(world, rule)
    assert await take_ids(world) == jobs[3:]


async def test_jobs_with_a_concurrency_key_obey_both_limits(world):
    jobs = await world.enqueue_keyed(3, "a") + await world.enqueue_keyed(3, "b", 3)
    await create(world, "limit", {"max_running": 2}, kind="k")
    done = []
    while running := await take(world):
        ids = [job.job_id for job in running]
        assert len(ids) <= 2
        assert len(set(ids) & set(jobs[:3])) <= 1
        await serve(world)
        await world.finish(running)
        done += ids
    assert sorted(done) == jobs


@pytest.mark.parametrize("swept", [False, True])
@pytest.mark.parametrize("strict_is_older", [False, True])
async def test_job_starts_only_if_all_its_limits_have_room(world, swept, strict_is_older):
    tagged = await world.enqueue(5, tags=["x"])
    await world.enqueue(5)
    limits = [
        ({"rate_limit": 4, "rate_period_seconds": 3600}, {"kind": "k"}),
        ({"max_running": 1}, {"tag": "x"}),
    ]
    for spec, wanted in reversed(limits) if strict_is_older else limits:
        await create(world, "limit", spec, **wanted)
    if swept:
        await serve(world)
    running = await take(world)
    started = {job.job_id for job in running}
    # Jobs that the strict limit holds use nothing of the rate.
    assert len(started) == 4
    assert len(started & set(tagged)) <= 1
    await world.finish(running)
    assert await take_ids(world) == []
    await world.audit()
