"""A spread covers all waiting jobs of a rule, also if the leader hasn't set them aside yet."""

import asyncio
from contextlib import nullcontext

import psycopg
import pytest

from awa.core.errors import AwaError, DatabaseError
from awa.rules import service
from awa.rules.maintenance_tasks import STEP_MAX_JOBS
from tests.rules.kit import create, end, get, serve, take_ids

MONTH_S = 30 * 86_400
NO_LEADER = (
    "No maintenance leader is running, so the remaining jobs stay held. "
    "Start a worker, or run: awa maintenance run"
)


@pytest.mark.parametrize("arrive_later", [False, True])
async def test_spread_covers_jobs_that_no_leader_has_set_aside(world, arrive_later):
    rule = await create(world, "hold", kind="k")
    if arrive_later:
        await serve(world)
    jobs = await world.enqueue(STEP_MAX_JOBS + 10)
    others = await world.enqueue(2, kind="other")
    assert (await end(world, rule, spread_seconds=MONTH_S))["held"] == len(jobs) - 1
    assert await take_ids(world) == others + jobs[:1]
    await world.audit()


async def test_spread_covers_the_backlog_of_a_limit(world):
    jobs = await world.enqueue(50)
    rule = await create(world, "limit", {"max_running": 1}, kind="k")
    assert await world.claim_ids(1) == jobs[:1]
    assert (await end(world, rule, spread_seconds=MONTH_S))["held"] == 48
    assert await take_ids(world) == jobs[1:2]


async def test_spread_covers_jobs_that_an_overlapping_hold_is_releasing(world):
    await world.enqueue(10, tags=["acme"])
    await world.enqueue(3)
    first = await create(world, "hold", kind="k")
    await serve(world)
    last = await create(world, "hold", tag="acme")
    await serve(world)
    await end(world, first, spread_seconds=MONTH_S)
    assert (await end(world, last, spread_seconds=2 * MONTH_S))["held"] == 9
    assert (await get(world, first))["held"] == 3
    await world.audit()


@pytest.mark.parametrize("spread_s", [MONTH_S, None])
async def test_end_warns_if_no_leader_can_release_the_rest(world, monkeypatch, spread_s):
    monkeypatch.setattr(service, "RELEASE_AT_ONCE_JOBS", 2)
    await world.enqueue(3)
    rule = await create(world, "hold", kind="k")
    await serve(world)
    assert (await end(world, rule, spread_seconds=spread_s))["warnings"] == [NO_LEADER]
    finished = await end(world, rule, spread_seconds=0)
    assert (finished["held"], finished.get("warnings")) == (0, None)


async def test_end_does_not_warn_while_a_leader_runs(world):
    await world.enqueue(3)
    rule = await create(world, "hold", kind="k")
    await world.conn.execute(
        "INSERT INTO awa.leases (name, holder, acquired_at, expires_at) "
        "VALUES ('maintenance', gen_random_uuid(), now(), now() + '1 hour')"
    )
    ended = await end(world, rule, spread_seconds=MONTH_S)
    assert (ended["held"], ended.get("warnings")) == (2, None)


async def test_spread_waits_for_the_leaders_step(world, database_url):
    await world.enqueue(10)
    rule = await create(world, "hold", kind="k")
    blockers = f"SELECT unnest(pg_blocking_pids({world.conn.info.backend_pid}))"
    async with await psycopg.AsyncConnection.connect(database_url) as leader:
        await leader.execute("SELECT awa.sweep_rules(3)")
        ending = asyncio.create_task(end(world, rule, spread_seconds=MONTH_S))
        while not ending.done() and not (await leader.execute(blockers)).rowcount:
            await asyncio.wait([ending], timeout=0.01)
    assert (await ending)["held"] == 9


async def test_failed_sweep_leaves_the_rule_in_force_until_it_ends_without_a_spread(
    world, database_url
):
    jobs = await world.enqueue(3)
    rule = await create(world, "hold", kind="k")
    await world.conn.execute("SET lock_timeout = '50ms'")
    async with await psycopg.AsyncConnection.connect(database_url) as leader:
        await leader.execute("SELECT FROM awa.rule_sweep FOR UPDATE")
        with pytest.raises(AwaError):
            await end(world, rule, spread_seconds=MONTH_S)
        assert (await get(world, rule))["state"] == "active"
        await end(world, rule)
    assert await take_ids(world) == jobs


async def test_operator_role_can_spread_a_backlog(world):
    await world.enqueue(3)
    rule = await create(world, "hold", kind="k")
    await world.conn.execute("SELECT awa.grant_role('pg_monitor', 'operator'); SET ROLE pg_monitor")
    ended = await end(world, rule, spread_seconds=MONTH_S)
    await world.conn.execute("RESET ROLE")
    assert ended["held"] == 2


async def test_http_spreads_a_backlog(new_api, world):
    await world.enqueue(3)
    rule = await create(world, "hold", kind="k")
    ended = await new_api().delete(f"/api/rules/{rule}", params={"spread_seconds": MONTH_S})
    assert ended.json()["held"] == 2


async def test_fleet_spreads_a_backlog_although_another_database_is_down(world):
    def refuse():
        raise DatabaseError("connection refused")

    await world.enqueue(3)
    rule = await create(world, "hold", kind="k")
    fleet = {"eu": lambda: nullcontext(world.conn), "us": refuse}
    ended = await service.end(fleet, rule, spread_seconds=MONTH_S)
    assert (ended["held"], list(ended["unreachable"])) == (2, ["us"])
    assert ended["warnings"] == [
        "The rule is still in force in us: connection refused.",
        NO_LEADER.replace("running", "running in eu"),
    ]
