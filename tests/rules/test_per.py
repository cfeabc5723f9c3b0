"""A limit with `per` applies to each value separately."""

import pytest

from awa.core.errors import ValidationError
from awa.rules import service
from tests.rules.kit import (
    create,
    end,
    get,
    held,
    later,
    on,
    serve,
    states,
    story,
    sweep_again,
    take,
    take_ids,
    tenant,
    tenants,
)

PER = {"per": "tag:tenant"}


@pytest.mark.parametrize(
    ("per", "first", "second", "without"),
    [
        ("kind", {"kind": "a"}, {"kind": "b"}, {"kind": "c"}),
        ("tag:tenant", tenant("a"), tenant("a:b"), {"tags": ["tenants:a"]}),
        (
            "arg:customer.id",
            {"args_json": '{"customer": {"id": 7}}'},
            {"args_json": '{"customer": {"id": "x"}, "odd": "\\u0000"}'},
            {"args_json": '{"customer": 7}'},
        ),
    ],
)
async def test_each_value_has_its_own_slots_and_jobs_without_one_share_theirs(
    world, per, first, second, without
):
    groups = [await world.enqueue(4, **details) for details in (first, second, without)]
    rule = await create(world, "limit", {"max_running": 2, "per": per}, queue="default")
    running = await take(world)
    assert [job.job_id for job in running] == [one for jobs in groups for one in jobs[:2]]
    await world.finish(running[2:3])
    assert await take_ids(world) == groups[1][2:3]
    assert (await get(world, rule))["expires_at"] is None
    await world.audit()
    await end(world, rule)
    assert len(await take(world)) == 5


async def test_running_jobs_count_for_their_own_value(world):
    for name in "aab":
        await world.enqueue(**tenant(name))
    await world.claim()
    await create(world, "limit", {"max_running": 2, **PER}, kind="k")
    for name in "abb":
        await world.enqueue(**tenant(name))
    assert tenants(await take(world)) == "b"


async def test_rate_counts_the_starts_of_each_value(world):
    await create(world, "limit", {"rate_limit": 2, "rate_period_seconds": 3600, **PER}, kind="k")
    for name in "aaaab":
        await world.enqueue(**tenant(name))
    assert tenants(await take(world)) == "aab"
    await world.conn.execute("UPDATE awa.rule_starts SET at = at - interval '40 min'")
    await world.enqueue(3, **tenant("b"))
    assert tenants(await take(world)) == "b"
    await world.conn.execute("UPDATE awa.rule_starts SET at = at - interval '40 min'")
    assert sorted(tenants(await take(world))) == list("aab")


async def test_sweep_holds_only_the_jobs_of_values_that_are_at_their_limit(world):
    flood = await world.enqueue(600, **tenant("a"))
    await world.enqueue(3, **tenant("b"))
    await create(world, "limit", {"max_running": 1, **PER}, kind="k")
    await serve(world)
    assert await held(world) == []
    await world.claim(2)
    await sweep_again(world)
    assert set(flood[1:]) <= set(await held(world))


async def test_change_keeps_the_value_and_refuses_another(world):
    rule = await create(world, "limit", {"max_running": 1, **PER}, kind="k")
    changed = await service.change(on(world.conn), rule, spec={"max_running": 3})
    assert changed["spec"] == {"max_running": 3, **PER}
    with pytest.raises(ValidationError, match="per"):
        await service.change(on(world.conn), rule, spec={"max_running": 3, "per": "kind"})


async def test_observed_limit_holds_nothing_and_reports_the_values_above_it(world):
    await create(world, "limit", {"max_running": 1, "observe": True, **PER}, kind="k")
    for name in "aab":
        await world.enqueue(**tenant(name))
    await serve(world)
    assert tenants(await take(world)) == "aab"
    assert await states(world) == {"a": "limited"}
    await later(world, 61)
    assert [one["action"] for one in await story(world)] == [
        "rule.limit_exceeded",
        "rule.limit_kept",
    ]
