"""A worker whose jobs wait for a limit sleeps until there is room, or until the rule changes."""

import pytest
from psycopg.types.json import Jsonb

from awa.apps.worker.claiming.queue_turns import QueueTurns
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.engine.working.claim import Claimed, ClaimThrottle
from tests.fixtures.engine import new_job
from tests.rules.kit import create, take, take_ids, tenant

pytestmark = pytest.mark.storage

RATE = {"rate_limit": 1, "rate_period_seconds": 3600}
QUOTA = RATE | {"rate_limit": 100, "cost": "arg:tokens"}
PER = {"per": "tag:tenant"}
TOKENS = b'{"tokens": 60}'
POLL_S = pytest.approx(0.1, abs=0.001)
each_rate = pytest.mark.parametrize("spec", [RATE, QUOTA], ids=["rate", "quota"])


async def use_up(world, spec, tenants=1):
    """Start one job of each tenant, and leave another one held. Returns the rule."""
    rule = await create(world, "limit", spec | PER, kind="k")
    jobs = [new_job(args_json=TOKENS, **tenant(name)) for name in range(tenants)]
    await enqueue_many(world.conn, jobs * 2)
    assert len(await take(world, 5000)) == tenants
    await wait_s(world)  # makes the last reservations
    return rule


async def wait_s(world, queue="default"):
    claimed = await world.claim_call(1000, queue)
    assert (claimed.jobs, claimed.throttle.why) == ([], "rule")
    return claimed.throttle.again_s


@pytest.mark.parametrize("spec", [RATE, QUOTA, {"max_running": 1}], ids=str)
async def test_many_waiting_values_are_checked_rarely(world, spec):
    await use_up(world, spec, 100)
    assert await wait_s(world) == 5


async def test_values_beyond_the_sample_are_checked_soon(world):
    await use_up(world, RATE, 260)
    assert await wait_s(world) == 0.25


@each_rate
async def test_wait_ends_when_the_first_start_leaves_its_period(world, spec):
    rule = await use_up(world, spec, 3)
    await world.conn.execute(
        "UPDATE awa.rule_starts SET at = now() - '20 min'::interval "
        "WHERE value_key = awa.value_key('1')"
    )
    keys = "SELECT awa.held_keys(%(rule)s, 10)"
    cursor = await world.conn.execute(
        f"""SELECT extract(epoch FROM least(
                (SELECT min(opens_at) FROM awa.rooms_in_limit(%(rule)s, %(spec)s, ({keys}))),
                (awa.awaiting_quota(%(rule)s, %(spec)s, ({keys}), 'default', NULL)).opens_at)
                - (SELECT min(at) FROM awa.rule_starts))""",
        {"rule": rule, "spec": Jsonb(spec)},
    )
    assert await cursor.fetchone() == (3600,)
    shortened = "SELECT awa.limit_wait_s(%s, %s, 'default', 100, statement_timestamp() + '2 s')"
    assert await world.fetch(shortened, rule, Jsonb(spec)) == (2,)


async def test_job_that_waits_for_one_of_another_queue_is_checked_soon(world):
    await use_up(world, {"max_running": 1}, 100)
    await world.enqueue(1, "other", **tenant(0))
    await take(world, queue="other")
    assert await wait_s(world, "other") == POLL_S


@each_rate
async def test_room_behind_a_locked_rule_is_checked_soon(world, connect, spec):
    await use_up(world, spec)
    await world.conn.execute("UPDATE awa.rule_starts SET at = at - '2 h'::interval")
    other = await connect()
    async with other.transaction():
        await other.execute("SELECT FROM awa.rules FOR NO KEY UPDATE")
        assert await wait_s(world) == POLL_S
    assert len(await take(world)) == 1


async def test_locked_job_of_another_value_is_checked_soon(world, connect):
    await use_up(world, RATE)
    job, behind = await world.enqueue(**tenant("a")) + await world.enqueue(**tenant("b"))
    other = await connect()
    async with other.transaction():
        await other.execute("SELECT FROM awa.ready_entries WHERE job_id = %s FOR UPDATE", [job])
        assert await take_ids(world) == [behind]
        assert await wait_s(world) == POLL_S
    assert await take_ids(world) == [job]


async def test_rare_checks_renew_the_reservations(world):
    await use_up(world, QUOTA, 2)
    await world.conn.execute(
        "UPDATE awa.rule_reservations SET renewed_at = now() - '4 s'::interval"
    )
    (before,) = await world.fetch("SELECT clock_timestamp()")
    assert await wait_s(world) in (1, POLL_S)  # on a slow machine, they have lapsed first
    renewed = "SELECT count(*) FROM awa.rule_reservations WHERE renewed_at > %s"
    assert await world.fetch(renewed, before) == (2,)


async def test_job_whose_cost_was_lowered_starts_at_the_renewal(world):
    await use_up(world, QUOTA)
    cheaper = QUOTA | PER | {"cost": "arg:pages"}
    await world.conn.execute("UPDATE awa.rules SET spec = %s", [Jsonb(cheaper)])
    await world.conn.execute(
        "UPDATE awa.rule_reservations SET renewed_at = now() - '4 s'::interval"
    )
    assert len(await take(world)) == 1


@each_rate
async def test_raised_limit_wakes_a_sleeping_worker(world, connect, spec):
    await use_up(world, spec)
    listener = await connect()
    await listener.execute("LISTEN awa_ready")
    await listener.execute("SELECT awa.mark_idle('default')")
    raised = spec | PER | {"rate_limit": 1000}
    await world.conn.execute("UPDATE awa.rules SET spec = %s", [Jsonb(raised)])
    await world.conn.execute("NOTIFY awa_ready, 'last'")
    first, *_ = [note.payload async for note in listener.notifies(stop_after=1)]
    assert first == "default"
    assert len(await take(world)) == 1


def test_new_job_ends_the_wait_of_a_queue_that_is_not_named(monkeypatch):
    monkeypatch.setattr("awa.apps.worker.claiming.queue_turns.monotonic", lambda: 100.0)
    turns = QueueTurns()
    turns.keep({"mail"}, ())
    turns.claimed("mail", Claimed([], more=False, throttle=ClaimThrottle("rule", 5.0)))
    assert turns.take(1) is None
    turns.jobs_found("mail")
    assert turns.take(1) == ("mail", 1)
