"""Looking jobs up by id costs the same for each, however many lanes and tombstones there are."""

import pytest

from awa.jobs import wait_reasons
from tests.batch.kit import new_runner, operate
from tests.growth.meter import COUNTERS, Meter
from tests.rules.kit import create

pytestmark = pytest.mark.lanes

JOBS = 1_000


@pytest.fixture
async def scattered(world) -> list[int]:
    """Every second job of a backlog, in a database whose statistics show no tombstones."""
    for slot in range(3):
        for queue in "abcdefgh":
            await world.enqueue(300, f"{queue}{slot}")
            await world.finish(await world.claim(300, f"{queue}{slot}"))
        await world.rotate()
    ids = await world.enqueue(2 * JOBS)
    await world.conn.execute("VACUUM ANALYZE")
    return ids[::2]


async def test_preview_of_an_undo_searches_no_lanes_for_each_job(world, pool, client, scattered):
    change, meter = ("set_priority", {"priority": 1}, {"ids": scattered}), Meter()
    operation = await operate(world.conn, await new_runner(world.conn, pool), *change)
    with meter.step("undo"):
        preview = await client.preview_undo_batch_operation(operation["id"])

    def reads(unit: str) -> int:
        return sum(n for cost, n in meter.reads.items() if cost.unit == unit)

    assert preview["total_matched"] == JOBS
    assert reads("rows") < 30 * JOBS
    assert reads("buffers") < 100 * JOBS


@pytest.mark.parametrize("view", ["job_places", "waiting_places", "lane_waiting"])
async def test_lookup_reads_no_earlier_tombstones(world, scattered, view):
    await world.cancel(scattered)
    async with world.rolled_back():
        before, _ = await world.fetch(COUNTERS)
        waiting = f"SELECT count(*) FROM awa.{view} WHERE id = ANY (%s) AND state = 'available'"
        assert await world.fetch(waiting, scattered) == (0,)
        after, _ = await world.fetch(COUNTERS)
    assert after - before < 30 * JOBS


async def test_wait_reasons_read_only_the_listed_jobs(world, scattered):
    await create(world, "hold", kind="k")
    page = scattered[::50]
    async with world.rolled_back():
        before, _ = await world.fetch(COUNTERS)
        reasons = await wait_reasons.of_jobs(world.conn, page)
        after, _ = await world.fetch(COUNTERS)
    assert reasons == {job: ["held by a rule"] for job in page}
    assert after - before < 30 * len(page)
