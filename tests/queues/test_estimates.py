"""An estimate follows the newest starts, and knows what limits and long jobs allow."""

import pytest

from awa.queues import read
from tests.fixtures.statistics import record_minute
from tests.rules import kit

pytestmark = pytest.mark.storage


@pytest.fixture(autouse=True)
async def worker(world):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"mail": 10}'""")


async def mail(world):
    return await read.detail(world.conn, "mail")


async def test_resumed_queue_is_estimated_by_its_newest_starts(world):
    await world.enqueue(1_000, "mail")
    await record_minute(world, "mail", 100)
    await world.conn.execute("UPDATE awa.activity SET seconds = 5")
    await world.conn.execute(
        "INSERT INTO awa.activity SELECT at - interval '5 s', scope, name, 55, 0, 0, 0, 0, 0, 0, 0,"
        " '{}', '{}' FROM awa.activity WHERE scope = 'all'"
    )
    queue = await mail(world)
    assert (queue["starts_in_s"], queue["empty_in_s"]) == (50, 50)
    assert queue["started_per_s"] == pytest.approx(100 / 60, abs=0.01)


async def test_wave_of_long_jobs_is_not_repeated_every_minute(world):
    await world.enqueue(20, "mail")
    await record_minute(world, "mail", 10)
    await world.conn.execute("UPDATE awa.activity SET run_ms = 10 * 100e3")
    assert (await mail(world))["starts_in_s"] == pytest.approx(200)


async def test_jobs_that_were_returned_as_unknown_are_no_starts(world):
    await world.enqueue(1, "mail", kind="removed")
    await world.return_unknown("mail")
    await world.enqueue(100, "mail")
    await record_minute(world, "mail", 300)
    await world.conn.execute("UPDATE awa.activity SET started = started + 4500, other = 4500")
    assert (await mail(world))["starts_in_s"] == pytest.approx(20)


@pytest.mark.parametrize(("waiting", "wait_s"), [(2, 300), (25, 900)])
async def test_jobs_wait_until_the_window_of_a_rate_limit_has_room(world, client, waiting, wait_s):
    await client.set_queue_limits("mail", rate_limit=10, rate_period_seconds=300)
    await world.enqueue(10 + waiting, "mail")
    await world.finish(await world.claim(10, "mail"))
    await record_minute(world, "mail", 10)
    queue = await mail(world)
    assert queue["obstacle"] == "rate"
    for estimate in ("starts_in_s", "empty_in_s", "worked_off_in_s"):
        assert queue[estimate] == pytest.approx(wait_s, abs=60)


async def test_queue_is_not_empty_before_a_rule_has_let_its_jobs_start(world):
    await world.enqueue(201, "mail", kind="limited")
    await kit.create(world, "limit", {"rate_limit": 60, "rate_period_seconds": 60}, kind="limited")
    await record_minute(world, "mail", 6_000)
    assert (await mail(world))["empty_in_s"] == 180
