"""A deploy that changes a declaration keeps the jobs held that are still covered."""

from uuid import uuid4

import pytest

from awa.core.engine.working import runtimes
from awa.core.settings import Settings
from awa.rules.defining import declarations
from awa.timeline import service as timeline
from tests.rules.kit import attempt, later, on, serve, states, take, take_ids

BOTH = {"kinds": ["k", "refund"]}


async def deploy(world, *rules):
    """Replace the workers of the app by one that declares these rules."""
    options = {"allow_all": False, "settings": Settings()}
    declared = [declarations.Declaration.parse(*rule, **options) for rule in rules]
    entries = await declarations.declare(world.conn, "shop", declared)
    await world.conn.execute("UPDATE awa.runtimes SET schedules = NULL")
    await runtimes.register(world.conn, uuid4(), ["worker"], {}, app="shop", schedules=entries)
    await declarations.follow_workers(world.conn)
    # No probe is due, however slow the machine is.
    await world.conn.execute("UPDATE awa.rule_values SET due_at = now() + '2 minutes'")
    await serve(world)


@pytest.fixture
async def outage(world):
    """Return a sleeping job, a held charge and a held refund."""
    await deploy(world, ("payments", "breaker", {}, BOTH))
    sleepers = await attempt(world, 5)
    await world.conn.execute("UPDATE awa.rule_values SET due_at = now() + '2 minutes'")
    jobs = [*await world.enqueue(), *await world.enqueue(kind="refund")]
    assert await take(world) == []
    return sleepers[0], *jobs


@pytest.mark.parametrize(
    "rules",
    [
        [("payments", "breaker", {}, {"kinds": ["k", "refund", "payout"]})],
        [("payments", "breaker", {}, {"queue": "default"})],
        [("payments", "breaker", {"per": "kind"}, BOTH)],
        [("provider", "breaker", {}, BOTH)],
        [
            ("payments", "breaker", {}, {"kind": "k"}),
            ("refunds", "breaker", {}, {"kind": "refund"}),
        ],
    ],
    ids=["wider", "by-queue", "per-kind", "renamed", "split"],
)
async def test_jobs_stay_held_and_all_run_after_the_outage(world, outage, rules):
    await deploy(world, *rules)
    await world.enqueue()
    assert await take(world) == []
    await later(world, 120)
    while jobs := await take(world):
        await world.finish(jobs)
        await later(world, 1)
    assert await world.states(list(outage)) == ["completed"] * 3
    assert await states(world) == {}


async def test_jobs_that_are_no_longer_covered_are_released(world, outage):
    await deploy(world, ("payments", "breaker", {}, {"kind": "k"}))
    assert await take_ids(world) == [outage[-1]]
    events, _ = await timeline.page(on(world.conn), timeline.EventFilter())
    actions = [event["action"] for event in events if event["action"].startswith("rule.")]
    assert actions == ["rule.changed", "rule.opened", "rule.created"]


@pytest.mark.parametrize(
    ("action", "spec", "started"),
    [("hold", {}, 0), ("limit", {"rate_limit": 2, "rate_period_seconds": 3600}, 2)],
)
async def test_other_rules_start_no_more_jobs_with_a_wider_filter(world, action, spec, started):
    await deploy(world, ("payments", action, spec, {"kind": "k"}))
    await world.enqueue(5)
    assert len(await take(world)) == started
    await deploy(world, ("payments", action, spec, BOTH))
    assert await take(world) == []
