"""Rules against claims, sweeps, releases and their own end."""

from awa.core.db import run
from tests.rules.kit import create, get, held, serve, take_ids, unconfirmed


async def end(actor, rule):
    await actor.fetch("SELECT awa.end_rule(%s)", rule)


async def close(actor, rule):
    await run.rows(actor.conn, "awa.close_rule", {"id": rule, "retention_s": 60})


async def test_creator_waits_for_a_claim_that_has_missed_the_rule(stage):
    claimer, operator = await stage.actors(2)
    jobs = await claimer.enqueue()
    async with claimer.stopped_at("claim.before_alive", claimer.claim_ids()) as claim:
        rule = await create(operator, "hold", kind="k")
        assert [one["pid"] for one in await unconfirmed(operator, rule)] == [claimer.pid]
    assert claim.result() == jobs
    late = await unconfirmed(operator, rule)
    assert [one["runtime_id"] for one in late] == [claimer.runtime_id]


async def test_creator_doesnt_wait_for_workers_without_a_matching_attempt(stage):
    claimer, operator = await stage.actors(2)
    await claimer.enqueue(kind="other")
    await claimer.enqueue()
    _, matching = await claimer.claim()
    rule = await create(operator, "hold", kind="k")
    await claimer.finish([matching])
    assert await unconfirmed(operator, rule) == []


async def test_claim_after_the_commit_of_a_rule_obeys_it(stage):
    claimer, operator = await stage.actors(2)
    first, second = await claimer.enqueue(2)
    async with operator.conn.transaction():
        await create(operator, "hold", kind="k")
        assert await claimer.claim_ids(1) == [first]
    assert await take_ids(claimer) == []
    assert await held(claimer) == [second]


async def test_job_that_a_claim_holds_after_the_end_of_its_rule_is_released(stage):
    claimer, operator = await stage.actors(2)
    jobs = await claimer.enqueue()
    rule = await create(operator, "hold", kind="k")
    async with claimer.stopped_at("rules.after_match", claimer.claim_ids()):
        await end(operator, rule)
        await close(operator, rule)
        await serve(operator)
    assert await held(operator) == jobs
    await serve(operator)
    assert await take_ids(claimer) == jobs


async def test_rule_that_has_ended_changes_no_more_jobs(stage):
    claimer, operator = await stage.actors(2)
    jobs = await claimer.enqueue()
    rule = await create(operator, "cancel", kind="k")
    async with claimer.stopped_at("rules.after_match", claimer.claim_ids()):
        await end(operator, rule)
        await close(operator, rule)
    await serve(operator)
    assert await take_ids(claimer) == jobs


async def test_operation_of_a_rule_includes_the_changes_of_a_claim_in_flight(stage):
    claimer, operator = await stage.actors(2)
    await claimer.enqueue(2)
    rule = await create(operator, "cancel", kind="k")
    async with (
        stage.until_end() as later,
        claimer.stopped_at("rules.before_change", claimer.claim_ids()),
    ):
        await end(operator, rule)
        await later.enter_async_context(operator.blocked(close(operator, rule)))
    assert await stage.fetch("SELECT processed FROM awa.batch_operations") == (2,)


async def test_concurrent_claims_of_two_queues_dont_exceed_a_limit(stage):
    first, second = await stage.actors(2)
    mine = await first.enqueue(1, "a")
    await first.enqueue(1, "b")
    await create(first, "limit", {"max_running": 1}, kind="k")
    async with first.stopped_at("claim.before_alive", first.claim_ids(queue="a")) as claim:
        assert await take_ids(second, queue="b") == []
    assert claim.result() == mine
    assert await take_ids(second, queue="b") == []


async def test_sweep_leaves_a_job_that_was_claimed_after_it_had_matched(stage):
    claimer, leader = await stage.actors(2)
    jobs = await claimer.enqueue()
    await create(leader, "limit", {"max_running": 1}, kind="k")
    async with leader.stopped_at("rules.before_sweep_locks", serve(leader)):
        assert await claimer.claim_ids() == jobs
    assert await claimer.states(jobs) == ["running"]


async def test_claim_skips_the_jobs_that_a_sweep_is_holding(stage):
    claimer, leader = await stage.actors(2)
    jobs = await claimer.enqueue(2)
    rule = await create(leader, "hold", kind="k")
    async with leader.stopped_at("rules.after_match", serve(leader)):
        assert await claimer.claim_ids() == []
    assert await take_ids(claimer) == []
    assert await held(claimer) == jobs
    assert (await get(claimer, rule))["affected"] == 2


async def test_release_leaves_a_job_that_an_operator_is_cancelling(stage):
    operator, leader = await stage.actors(2)
    cancelled, released = await operator.enqueue(2)
    rule = await create(operator, "hold", kind="k")
    await serve(leader)
    await end(operator, rule)
    async with operator.stopped_at("change.after_locks", operator.cancel([cancelled])):
        await leader.conn.execute("SET lock_timeout = '100ms'")
        await serve(leader)
    assert await leader.states([cancelled, released]) == ["cancelled", "available"]
    assert await take_ids(leader) == [released]


async def test_second_release_doesnt_pass_the_first(stage):
    first, second = await stage.actors(2)
    jobs = await first.enqueue(4)
    rule = await create(first, "hold", kind="k")
    await serve(first)
    await end(first, rule)
    async with first.stopped_at("rules.before_release", first.fetch("SELECT awa.release_held(2)")):
        await serve(second)
    await serve(second)
    assert await take_ids(second) == jobs


async def test_next_leader_continues_a_sweep_and_a_release_that_were_cut_off(stage):
    dying, leader = await stage.actors(2)
    jobs = await leader.enqueue(4)
    rule = await create(leader, "hold", kind="k")
    await dying.fetch("SELECT awa.sweep_rules(1)")
    async with dying.rolled_back():
        await serve(dying)
    await serve(leader)
    assert await held(leader) == jobs
    await end(leader, rule)
    await dying.fetch("SELECT awa.release_held(1)")
    async with dying.rolled_back():
        await serve(dying)
    await serve(leader)
    assert await take_ids(leader) == jobs


async def test_jobs_of_a_promotion_and_a_retry_in_flight_are_held(stage):
    leader, operator, claimer = await stage.actors(3)
    (failed,) = await claimer.enqueue()
    await claimer.finish(await claimer.claim(), "failed")
    (scheduled,) = await claimer.enqueue(run_at=await claimer.now(later_s=60))
    promotion = leader.promote(await claimer.now(later_s=600))
    async with leader.stopped_at("promote.after_locks", promotion), operator.conn.transaction():
        await operator.retry([failed])
        rule = await create(claimer, "hold", kind="k")
        assert await unconfirmed(claimer, rule) == []
        await serve(claimer)
        assert await take_ids(claimer) == []
    assert await take_ids(claimer) == []
    assert await held(claimer) == [failed, scheduled]
