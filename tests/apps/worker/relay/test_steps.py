"""While there is a relay, no durable commit notifies, and no wake-up is lost."""

from uuid import uuid4

import pytest

from awa.core.db import run
from awa.core.engine.inserting.enqueue import enqueue_one
from tests.fixtures.engine import new_job
from tests.fixtures.waiting import eventually

pytestmark = [pytest.mark.server, pytest.mark.storage]

LEADER = ""
AFTER_THE_LEASE_S = 3601


async def moved(world):
    await world.move(await world.enqueue(queue="other"), "default")


async def retried(world):
    ids = await world.enqueue(run_at=await world.now(later_s=600))
    await world.retry(await world.cancel(ids))


async def promoted(world):
    await world.enqueue(run_at=await world.now(later_s=30))
    await world.promote(await world.now(later_s=31))


WAYS_INTO_A_LANE = {
    "SQL": lambda world: world.conn.execute("SELECT awa.enqueue('k')"),
    "alone": lambda world: enqueue_one(world.conn, new_job(), alone=True),
    "many": lambda world: world.enqueue(3),
    "unique": lambda world: world.enqueue_unique(),
    "keyed": lambda world: world.enqueue(concurrency_key="key"),
    "moved": moved,
    "retried": retried,
    "promoted": promoted,
}


async def winds_down(term):
    assert await term.renew(is_heavy=False)
    await term.relay()
    return term.is_finished


@pytest.mark.parametrize("way", WAYS_INTO_A_LANE)
async def test_relay_notifies_once_instead_of_the_producer(stage, world, way):
    term = await stage.start()
    await WAYS_INTO_A_LANE[way](world)
    assert await stage.heard() == []
    await term.relay()
    await term.relay()
    assert await stage.heard() == ["default"]


async def test_only_durable_commits_that_notify_count_as_load(stage, world):
    await enqueue_one(world.conn, new_job(), alone=True)
    await world.enqueue(queue="other")
    assert await stage.heard("awa_relay") == []
    await world.conn.execute("SELECT awa.enqueue('k') FROM generate_series(1, 3)")
    assert await stage.heard("awa_relay") == ["commit"]


async def test_producers_notify_until_the_other_processes_know_of_the_relay(stage, world):
    await stage.take()
    assert await stage.heard("awa_relay") == ["lease"]
    await world.enqueue()
    assert await stage.heard() == ["default"]


async def test_transaction_that_commits_after_the_load_is_relayed(stage, world, connect):
    await world.enqueue()
    term = await stage.start()
    late = await connect()
    await late.execute("BEGIN; SELECT awa.enqueue('k')")
    for _ in range(3):
        assert not await winds_down(term)
    await world.enqueue()
    assert await stage.heard() == ["default"]
    await term.relay()
    await stage.heard()

    await late.execute("COMMIT")
    assert await stage.heard() == []
    await eventually(lambda: winds_down(term))
    assert await stage.heard() == ["default"]
    await term.leave()
    assert await stage.take(is_heavy=False) is None


async def test_transaction_that_begins_during_the_last_renewal_is_waited_for(stage, connect):
    term = await stage.start()
    late = await connect()
    async with stage.conn.transaction():
        await stage.conn.execute("SELECT pg_current_xact_id()")
        await late.execute("BEGIN; SELECT awa.enqueue('k')")
        await term.renew(is_heavy=False)
    assert not await winds_down(term)


async def test_second_burst_makes_the_relay_wait_for_its_transactions_too(stage, connect):
    term = await stage.start()
    await eventually(lambda: winds_down(term))
    await term.renew(is_heavy=True)
    await (await connect()).execute("BEGIN; SELECT awa.enqueue('k')")
    for _ in range(3):
        assert not await winds_down(term)


@pytest.mark.parametrize("shift_s", [AFTER_THE_LEASE_S, -AFTER_THE_LEASE_S])
async def test_producers_notify_again_if_the_relay_stalls_or_the_clock_jumps(stage, world, shift_s):
    await stage.start()
    await stage.shift_clock(shift_s)
    await world.enqueue()
    assert await stage.heard() == ["default"]


@pytest.mark.parametrize("end", ["stalls", "leaves"])
async def test_successor_announces_the_jobs_that_its_predecessor_has_missed(stage, world, end):
    first = await stage.start()
    await world.enqueue()
    assert await stage.take() is None
    await (first.leave() if end == "leaves" else stage.shift_clock(AFTER_THE_LEASE_S))
    await stage.heard()

    second = await stage.take(is_heavy=False)
    await second.relay()
    assert await stage.heard() == ["default"]
    assert not await first.renew(is_heavy=True)
    await first.leave()
    assert await second.renew(is_heavy=True)


async def test_leader_is_woken_when_a_delayed_job_is_due(stage, world):
    term = await stage.start()
    await world.enqueue(run_at=await world.now(later_s=59))
    await term.relay()
    await world.conn.execute("UPDATE awa.deferred_jobs SET run_at = now()")
    assert await stage.heard() == []
    await term.relay()
    assert await stage.heard() == [LEADER]


async def test_leader_is_woken_when_a_callback_expires(stage, world):
    _, callback = await world.waiting()
    term = await stage.start()
    await world.expire(callback)
    assert await stage.heard() == []
    await term.relay()
    assert await stage.heard() == [LEADER]


async def test_leader_is_woken_when_the_relay_leaves(stage):
    await (await stage.start()).leave()
    assert await stage.heard() == [LEADER]


async def test_resumed_queue_is_announced_although_it_has_no_new_job(stage, client):
    await client.pause_queue("default")
    await stage.start()
    await client.resume_queue("default")
    assert await stage.heard("awa_ready") == ["default"]


@pytest.mark.parametrize("purpose", ["producer", "operator", "runtime"])
async def test_all_roles_use_the_relay_but_only_a_runtime_can_be_it(stage, world, purpose):
    await stage.start()
    role = f"relay_{uuid4().hex}"
    async with world.rolled_back():
        await world.conn.execute(f"""
            CREATE ROLE {role}; SELECT awa.grant_role('{role}', '{purpose}'); SET ROLE {role};
            SET LOCAL awa.wake = 'later'; SELECT awa.enqueue('k')""")
        assert await world.fetch("SHOW awa.wake") == ("later",)
        may_write = await world.fetch("SELECT has_sequence_privilege('awa.relay_lease', 'UPDATE')")
        assert may_write == (purpose == "runtime",)
        assert await run.value(world.conn, "awa.is_relayed") == (purpose != "producer")
