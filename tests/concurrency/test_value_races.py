"""Rules for each value against claims, sweeps and the watcher."""

import pytest

from tests.rules.kit import DOWN, create, held, later, serve, states, story, take, take_ids, tenant

NOISY = """
    INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at)
    VALUES (%s, awa.value_key('a'), 'a', 'noisy', now() + '1 hour')
"""


async def noisy(actor):
    rule = await create(actor, "fair", {"per": "tag:tenant"}, kind="k")
    await actor.conn.execute(NOISY, [rule])
    return rule


async def opened(actor):
    await create(actor, "breaker", {"min_attempts": 1}, kind="k")
    await actor.enqueue()
    await actor.finish(await actor.claim(), "retried", delay_s=0.0, error=DOWN)
    await serve(actor)
    await actor.promote()


@pytest.mark.lanes
async def test_snapshot_with_the_own_transaction_hides_the_running_ones(stage):
    visible = """
        SELECT ARRAY(SELECT pg_visible_in_snapshot((own + n)::text::xid8, awa.with_own_transaction(
                                format('%%s:%%1$s:', own - 2)::pg_snapshot))
                       FROM generate_series(-3, 1) n)
          FROM CAST(pg_current_xact_id()::text AS bigint) own WHERE %s
    """
    assert await stage.fetch(visible, True) == ([True, False, False, True, False],)


@pytest.mark.lanes
async def test_released_job_is_claimed_once_if_its_rule_ends_in_the_same_transaction(stage):
    (claimer,) = await stage.actors(1)
    jobs = await claimer.enqueue(**tenant("a"))
    rule = await noisy(claimer)
    await serve(claimer)
    async with claimer.conn.transaction():
        assert await claimer.claim_ids() == jobs
        await claimer.fetch("SELECT awa.end_rule(%s)", rule)
        # After this many positions, a claim renews the heads of idle lanes.
        await claimer.fetch(
            "SELECT count(nextval('awa.job_positions')) FROM generate_series(1, 6000)"
        )
        assert await claimer.claim_ids() == []
    assert await claimer.claim_ids() == []


@pytest.mark.lanes
async def test_noisy_jobs_dont_pass_those_of_a_lane_that_another_claim_has(stage):
    first, second = await stage.actors(2)
    await first.enqueue(2, **tenant("a"))
    await noisy(first)
    await serve(first)
    quiet = await first.enqueue(2, **tenant("b"))
    async with first.stopped_at("claim.before_alive", first.claim_ids(1)):
        assert await second.claim_ids(1) == []
    assert await second.claim_ids(1) == quiet[1:]


async def test_later_jobs_of_a_tenant_dont_pass_those_that_the_sweep_has_locked(stage):
    claimer, leader = await stage.actors(2)
    jobs = await claimer.enqueue(4, **tenant("a"))
    await noisy(leader)
    async with leader.stopped_at("rules.after_match", leader.fetch("SELECT awa.sweep_rules(2)")):
        assert await take_ids(claimer, 1) == []
    assert await take_ids(claimer) == jobs


async def test_claims_know_a_new_value_before_the_sweep_locks_its_jobs(stage):
    claimer, leader = await stage.actors(2)
    jobs = await claimer.enqueue(20, **tenant("a"))
    await claimer.conn.execute("UPDATE awa.ready_entries SET ready_at = ready_at - interval '2 s'")
    await create(leader, "fair", {"per": "tag:tenant"}, kind="k")
    async with leader.conn.transaction():
        await leader.fetch("SELECT awa.sweep_rules(10)")
        assert await states(leader) == {"a": "noisy"}
        assert await claimer.claim_ids(1) == jobs[:1]


async def test_job_that_a_claim_holds_after_its_value_became_calm_is_released(stage):
    claimer, leader = await stage.actors(2)
    await noisy(leader)
    await leader.conn.execute("UPDATE awa.rule_values SET due_at = now()")
    jobs = await claimer.enqueue(**tenant("a"))
    async with claimer.stopped_at("rules.after_match", claimer.claim_ids()):
        await serve(leader)
        assert await states(leader) == {}
    assert await held(leader) == jobs
    await serve(leader)
    assert await take_ids(claimer) == jobs


async def test_retry_of_a_probe_is_held(stage):
    (worker,) = await stage.actors(1)
    await opened(worker)
    await later(worker, 5)
    (probe,) = await take(worker)
    await worker.finish([probe], "retried", delay_s=0.0, error=DOWN)
    await worker.promote()
    assert await take_ids(worker) == []


async def test_wave_that_hasnt_started_is_held_when_the_breaker_opens_again(stage):
    (worker,) = await stage.actors(1)
    await opened(worker)
    await worker.enqueue(10)
    await later(worker, 5)
    await worker.finish(await take(worker))
    await serve(worker)
    await worker.finish(await take(worker, 2), "retried", error=DOWN)
    await serve(worker)
    assert await states(worker) == {None: "open"}
    assert await take_ids(worker) == []


async def test_attempt_that_is_ended_twice_counts_once(stage):
    (worker,) = await stage.actors(1)
    await create(worker, "breaker", {"min_attempts": 10}, kind="k")
    await worker.enqueue(5)
    attempts = await worker.claim()
    for _ in range(2):
        await worker.finish(attempts, "retried", error=DOWN)
    await serve(worker)
    assert await states(worker) == {}


async def test_count_of_running_jobs_keeps_the_attempt_of_a_concurrent_claim(stage):
    counter, claimer = await stage.actors(2)
    jobs = await claimer.enqueue(3, **tenant("a"))
    rule = await create(claimer, "limit", {"max_running": 2, "per": "tag:tenant"}, kind="k")
    await claimer.finish(await claimer.claim(1))
    counting = counter.fetch("SELECT awa.running_by_value(%s)", rule)
    async with counter.stopped_at("rules.after_running", counting):
        assert await claimer.claim_ids(2) == jobs[1:]
    await claimer.enqueue(**tenant("a"))
    assert await take_ids(claimer) == []


async def test_closing_a_rule_deletes_the_value_that_the_watcher_is_adding(stage):
    leader, operator = await stage.actors(2)
    rule = await create(leader, "breaker", {"min_attempts": 1}, kind="k")
    await leader.enqueue()
    await leader.finish(await leader.claim(), "retried", error=DOWN)
    async with (
        stage.until_end() as afterwards,
        leader.stopped_at("rules.before_watch", leader.fetch("SELECT awa.sweep_rules(10)")),
    ):
        await operator.fetch("SELECT awa.end_rule(%s)", rule)
        closing = operator.fetch("SELECT awa.close_rule(%s, 60)", rule)
        await afterwards.enter_async_context(operator.blocked(closing))
    assert [one["action"] for one in await story(leader)] == ["rule.opened", "rule.closed"]


async def test_renewal_of_reservations_does_not_wait_for_a_claim_that_has_the_rule(stage):
    claimer, other = await stage.actors(2)
    quota = {"rate_limit": 100, "rate_period_seconds": 3600, "cost": "arg:tokens"}
    await create(claimer, "limit", quota, kind="k")
    await claimer.enqueue(2, args_json=b'{"tokens": 60}')
    await take(claimer)
    await claimer.conn.execute(
        "UPDATE awa.rule_reservations SET renewed_at = now() - '4 s'::interval"
    )
    await claimer.conn.execute("SET lock_timeout = '1 ms'")
    async with other.conn.transaction():
        await other.conn.execute("SELECT FROM awa.rules FOR NO KEY UPDATE")
        await other.conn.execute("SELECT FROM awa.rule_reservations FOR UPDATE")
        assert await take(claimer) == []
