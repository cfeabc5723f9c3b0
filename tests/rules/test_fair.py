"""A fair rule gives a flooding tenant the slots that the others leave."""

from collections import Counter

import pytest

from awa.core.db.reading import run_query
from awa.monitoring.diagnosing.rule_findings import about_values
from awa.rules import described_states, holding, service, states_query
from tests.rules.kit import (
    attempt,
    create,
    get,
    held,
    later,
    on,
    serve,
    states,
    story,
    take,
    take_ids,
    tenant,
    tenants,
)


async def fair(world, **spec):
    rule = await create(world, "fair", {"per": "tag:tenant", **spec}, queue="default")
    await later(world, 2)
    await nobody_starves(world)
    return rule


async def nobody_starves(world):
    """Restart the five seconds after which a tenant gets a slot out of turn."""
    await world.conn.execute("UPDATE awa.rule_values SET turn_at = now()")


async def test_other_tenants_pass_a_flood_which_gets_the_slots_that_are_left(world):
    flood = await world.enqueue(100, **tenant("a"))
    quiet = await world.enqueue(2, **tenant("b")) + await world.enqueue()
    rule = await fair(world)
    assert await states(world) == {"a": "noisy"}
    assert await held(world) == flood
    claimed = await world.claim_call(5)
    assert [job.job_id for job in claimed.jobs] == quiet + flood[:2]
    assert claimed.throttle is None
    assert "tenant=a" in (await holding(world.conn, flood[-1]))["why"]
    assert (await get(world, rule))["values"][0]["held"] == 98
    await world.audit()


async def test_equal_backlogs_of_many_tenants_are_floods_only_if_a_small_one_waits(world):
    for name in range(15):
        await world.enqueue(20, **tenant(name))
    await fair(world)
    await later(world, 3)
    assert await states(world) == {}
    quiet = await world.enqueue(**tenant("quiet"))
    await later(world, 2)
    assert await take_ids(world, 1) == quiet


async def test_tenant_whose_few_jobs_keep_the_slots_is_noisy_beside_a_larger_flood(world):
    await world.enqueue(200, **tenant("a"))
    await fair(world)
    await world.enqueue(14, **tenant("slow"))
    await world.claim(4)
    await world.conn.execute("SELECT pg_sleep(0.11)")
    await later(world, 3)
    assert await states(world) == {"a": "noisy", "slow": "noisy"}


async def test_jobs_of_a_tenant_start_by_priority_and_then_by_age(world):
    normal = await world.enqueue(20, **tenant("a"))
    await fair(world)
    urgent = await world.enqueue(2, priority=1, **tenant("a"))
    normal += await world.enqueue(2, **tenant("a"))
    order = []
    while jobs := await take(world, 1):
        await world.finish(jobs)
        order += [job.job_id for job in jobs]
    assert order == urgent + normal


async def test_flood_that_the_sweep_hasnt_reached_leaves_no_slot_idle(world):
    flood = await world.enqueue(20, **tenant("a"))
    await fair(world)
    await world.enqueue(1600, **tenant("a"))
    await nobody_starves(world)
    assert await world.claim_ids(3) == flood[:3]


async def test_flood_that_was_committed_behind_the_cursor_is_swept(world, connect):
    await create(world, "fair", {"per": "tag:tenant"}, queue="default")
    await world.enqueue()
    producer = await type(world).on(await connect())
    async with producer.conn.transaction():
        flood = await producer.enqueue(2100, **tenant("a"))
        await world.enqueue()
        await world.claim()
    await later(world, 2)
    assert await held(world) == flood


async def test_free_slot_goes_to_the_tenant_with_the_fewest_running_jobs(world):
    for name in "abc":
        await world.enqueue(30, **tenant(name))
    await fair(world)
    running = await take(world, 6)
    assert Counter(tenants(running)) == dict.fromkeys("abc", 2)
    await world.finish([job for job in running if tenants([job]) == "b"])
    assert tenants(await take(world, 2)) == "bb"


async def test_tenants_share_a_single_slot_by_running_time(world):
    for name in "ab":
        await world.enqueue(30, **tenant(name))
    await fair(world)
    order = ""
    for _ in range(22):
        await nobody_starves(world)
        jobs = await take(world, 1)
        order += tenants(jobs)
        # Recorded as the next claim would, so that the speed of the machine doesn't count.
        await world.conn.execute(
            "UPDATE awa.rule_values SET used_s = used_s + running * %s, running = 0,"
            " counted_at = 'now'::timestamptz + '1 hour'",
            [1.0 if order[-1] == "a" else 0.1],
        )
        await world.finish(jobs)
    assert 2 <= order.count("a") <= 3


async def test_noisy_tenant_doesnt_starve_while_others_fill_every_claim(world):
    flood = await world.enqueue(100, **tenant("a"))
    await fair(world)
    quiet = await world.enqueue(2, **tenant("b"))
    await later(world, 6)
    order = await take_ids(world, 1)
    await world.enqueue(2, **tenant("c"))
    assert order + await take_ids(world, 2) == quiet + flood[:1]


async def test_slots_of_a_tenant_that_a_limit_holds_go_to_the_next(world):
    for name in "ab":
        await world.enqueue(30, **tenant(name))
    await fair(world)
    await create(world, "limit", {"max_running": 1}, tag="tenant:a")
    assert Counter(tenants(await world.claim(8))) == {"a": 1, "b": 7}


async def test_jobs_with_concurrency_keys_take_turns_and_keep_their_limit(world):
    flood = await world.enqueue_keyed(15, "k", 12, **tenant("a"))
    await fair(world)
    done = []
    while jobs := await take(world, 20):
        assert len(jobs) <= 12
        await world.finish(jobs)
        done += [job.job_id for job in jobs]
    assert sorted(done) == flood
    await world.audit()


async def test_turns_of_jobs_that_a_breaker_holds_go_to_the_tenants_other_jobs(world):
    await create(world, "breaker", kind="k")
    await world.enqueue(10, **tenant("a"))
    mails = await world.enqueue(10, kind="mail", **tenant("a"))
    await fair(world)
    await attempt(world, 5, **tenant("b"))
    assert await states(world) == {"a": "noisy", None: "open"}
    assert await take_ids(world) == mails
    await world.audit()


async def test_tenant_is_calm_again_after_its_flood(world):
    await world.enqueue(20, **tenant("a"))
    await fair(world)
    await later(world, 60)
    assert await states(world) == {"a": "noisy"}
    await world.finish(await take(world))
    await later(world, 11)
    assert await floods(world) == [("rule.flood_began", "a"), ("rule.flood_ended", "a")]


async def states_of(world):
    return await described_states(world.conn, await run_query(world.conn, states_query()))


async def floods(world):
    return [(one["action"], one["details"]["value"]) for one in await story(world)]


@pytest.mark.parametrize("observe", [False, True])
async def test_tenants_behind_a_flood_take_turns_but_are_no_floods(world, observe):
    await world.enqueue(3_000, **tenant("a"))
    for name, jobs in ("b", 30), ("c", 150), ("d", 300):
        await world.enqueue(jobs, **tenant(name))
    rule = await fair(world, observe=observe)
    await later(world, 6)
    assert await floods(world) == [("rule.flood_began", "a")]
    shown = await get(world, rule)
    is_beside = {one["value"]: one["is_beside_flood"] for one in shown["values"]}
    assert is_beside == {"a": False, "c": True, "d": True}
    assert [finding.title[-8:] for finding in about_values(await states_of(world))] == ["tenant=a"]
    await service.end(on(world.conn), rule)
    assert await floods(world) == [("rule.flood_began", "a"), ("rule.flood_ended", "a")]


async def test_doctor_reports_a_held_tenant_once_the_larger_flood_is_gone(world):
    flood = await world.enqueue(1_500, **tenant("a"))
    await world.enqueue(200, **tenant("b"))
    await fair(world)
    await world.cancel(flood)
    await later(world, 11)
    (finding,) = about_values(await states_of(world))
    assert (finding.code, finding.title[-8:]) == ("flood", "tenant=b")
    assert ("rule.flood_began", "b") not in await floods(world)


async def test_tenant_that_takes_turns_becomes_a_flood_when_its_backlog_grows(world):
    await world.enqueue(1_500, **tenant("a"))
    await world.enqueue(200, **tenant("b"))
    await fair(world)
    assert await floods(world) == [("rule.flood_began", "a")]
    await world.enqueue(600, **tenant("b"))
    await later(world, 6)
    assert await floods(world) == [("rule.flood_began", "a"), ("rule.flood_began", "b")]


async def test_observing_rule_reports_a_flood_and_holds_nothing(world):
    flood = await world.enqueue(20, **tenant("a"))
    rule = await fair(world, observe=True)
    assert (await states(world), await held(world)) == ({"a": "noisy"}, [])
    await service.change(on(world.conn), rule, spec={})
    assert await take_ids(world, 1) == flood[:1]
    assert await held(world) == flood[1:]
    await service.change(on(world.conn), rule, spec={"observe": True})
    await serve(world)
    assert await held(world) == []
