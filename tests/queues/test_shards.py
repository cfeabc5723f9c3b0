"""The number of shards never changes between two unfinished jobs of an ordering key."""

import psycopg
import pytest

import awa
from awa.batch.preview.preview import preview
from awa.queues.service import set_enqueue_shards
from tests.concurrency.stage import Stage
from tests.fixtures.engine import World


@pytest.mark.parametrize("state", ["available", "scheduled", "running"])
async def test_change_is_refused_until_ordered_jobs_have_ended(world: World, state: str) -> None:
    later = {"run_at": await world.now(later_s=600)} if state == "scheduled" else {}
    ids = await world.enqueue(1, "default", ordering_key="k", **later)
    running = await world.claim() if state == "running" else []
    await world.enqueue()
    with pytest.raises(awa.Conflict, match="order"):
        await set_enqueue_shards(world.conn, "default", 4)
    await set_enqueue_shards(world.conn, "default", 1)
    await set_enqueue_shards(world.conn, "other", 4)
    await (world.finish(running) if running else world.cancel(ids))
    assert (await set_enqueue_shards(world.conn, "default", 4))["enqueue_shards"] == 4


async def test_change_is_refused_if_it_races_with_an_enqueue(database_url: str) -> None:
    async with Stage(database_url) as stage:
        producer, operator = await stage.actors(2)

        async def refused(reason: str) -> None:
            with pytest.raises(awa.Conflict, match=reason):
                await set_enqueue_shards(operator.conn, "default", 4)

        async with producer.rolled_back():
            await producer.enqueue(ordering_key="k")
            await refused("open transaction")
        async with operator.stopped_at("shards.before_lock", refused("order")):
            await producer.enqueue(ordering_key="k")


async def test_deleting_the_settings_of_a_queue_counts_as_a_change(world: World) -> None:
    await set_enqueue_shards(world.conn, "default", 4)
    await world.enqueue(ordering_key="k")
    with pytest.raises(psycopg.errors.ObjectInUse, match="order"):
        await world.conn.execute("DELETE FROM awa.queue_meta")


async def test_preview_warns_if_a_move_can_split_an_ordering_key(world: World) -> None:
    await set_enqueue_shards(world.conn, "default", 4)
    await world.enqueue(ordering_key="k")
    for shards, warns in {1: False, 2: False, 3: True, 4: False, 8: True}.items():
        await set_enqueue_shards(world.conn, "other", shards)
        seen = await preview(world.conn, "move_queue", {"queue": "default"}, {"queue": "other"})
        assert any("ordering key" in text for text in seen["warnings"]) == warns
