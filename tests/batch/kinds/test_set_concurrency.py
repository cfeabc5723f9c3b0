"""The kind `set_concurrency`: limits, removed keys, places, and its undo."""

import pytest

from awa.batch.kinds.set_concurrency import SetConcurrency
from awa.batch.preview.preview import preview
from awa.batch.request.records import read
from awa.batch.submit.undo import preview_undo
from awa.core.errors import ValidationError
from tests.batch.kinds.states import jobs_in_every_state
from tests.batch.kit import operate, pictures, rows, undone, value
from tests.fixtures.engine import World
from tests.rules import kit as rules

pytestmark = pytest.mark.usefixtures("no_failed_chunks")

QUEUE = {"queue": "default"}
NONE = {"limit": None}
PLACES = "SELECT count(*) FROM awa.concurrency_admissions"


@pytest.fixture
async def world(conn):
    world = await World.on(conn)
    yield world
    await world.audit()


async def keys(conn):
    return await rows(
        conn,
        "SELECT j.id, k.concurrency_key, k.concurrency_limit FROM awa.waiting_backlog j,"
        " awa.keys_of_job(j.id, j.lane_id, j.lane_seq, j.slot) k ORDER BY 1",
    )


@pytest.mark.parametrize(("old", "new"), [(1, 3), (4, 2)])
async def test_new_limit_decides_how_many_start_and_the_undo_restores_the_old(
    conn, runner, world, old, new
):
    ids = await world.enqueue_keyed(6, limit=old)
    done = await operate(conn, runner, "set_concurrency", {"limit": new}, QUEUE)
    async with world.rolled_back():
        assert await world.claim_ids() == ids[:new]
    assert (await preview_undo(conn, done["id"]))["total_matched"] == 6
    await undone(conn, runner, done)
    assert await world.claim_ids() == ids[:old]


async def test_running_jobs_count_towards_the_new_limit(conn, runner, world):
    ids = await world.enqueue_keyed(6, limit=3)
    running = await world.claim(2)
    await operate(conn, runner, "set_concurrency", {"limit": 1}, QUEUE)
    for job in running:
        assert await world.claim_ids() == []
        await world.finish([job])
    await world.admit()
    assert await world.claim_ids() == ids[2:3]


async def test_jobs_of_several_chunks_start_in_order_without_their_key(conn, runner, world):
    ids = await world.enqueue_keyed(250, key="card-4242", limit=2)
    before = await keys(conn)
    done = await operate(conn, runner, "set_concurrency", NONE, QUEUE)
    assert (done["spec"], done["processed"], await value(conn, PLACES)) == (NONE, 250, 0)
    async with world.rolled_back():
        assert await world.claim_ids(300) == ids
    shown = [await read.items_page(conn, done["id"]), await preview_undo(conn, done["id"])]
    assert shown[0][0][0]["before"] == {"concurrency_limit": 2}
    assert "4242" not in str([job["before"] for job in (*shown[0][0], *shown[1]["sample"])])
    back = await undone(conn, runner, done)
    assert await keys(conn) == before
    async with world.rolled_back():
        assert await world.claim_ids(300) == ids[:2]
    await undone(conn, runner, back)
    assert len(await world.claim_ids(300)) == 250


async def test_freed_permit_goes_to_the_next_job_of_the_key(conn, runner, world):
    first, second, _ = await world.enqueue_keyed(3)
    await operate(conn, runner, "set_concurrency", NONE, {"ids": [first]})
    assert await world.claim_ids() == [first, second]


async def test_only_waiting_jobs_with_a_key_change(conn, runner, world):
    await jobs_in_every_state(conn, {}, concurrency_key="k", concurrency_limit=20)
    await world.enqueue(2, kind="work")
    before, where = await pictures(conn), {"kind": "work"}
    seen = await preview(conn, "set_concurrency", where, {"limit": 30})
    assert (seen["total_matched"], seen["noop"]) == (6, 2)
    assert "2 jobs without a concurrency key" in seen["warnings"][-1]
    done = await operate(conn, runner, "set_concurrency", {"limit": 30}, where)
    assert done["totals"] == {"processed": {"changed": 3}, "skipped": {"noop": 2, "claimed": 1}}
    assert await pictures(conn) == before
    assert (await preview(conn, "set_concurrency", where, {"limit": 30}))["noop"] == 5


async def test_held_jobs_stay_held_without_their_key(conn, runner, world):
    ids = await world.enqueue_keyed(3)
    rule = await rules.create(world, "hold", **QUEUE)
    await rules.serve(world)
    await operate(conn, runner, "set_concurrency", NONE, QUEUE)
    await rules.serve(world)
    assert await rules.take_ids(world) == []
    await rules.end(world, rule)
    await rules.serve(world)
    assert sorted(await rules.take_ids(world)) == ids


async def test_undo_never_restores_a_key_of_other_arguments_or_a_replaced_limit(
    conn, runner, world
):
    await conn.execute("INSERT INTO awa.task_keys (kind, concurrency_key) VALUES ('k', '{t}')")
    await world.enqueue_keyed(1, key="a", kind="k", args_json='{"t": "a"}')
    edited = await operate(conn, runner, "edit_args", {"set": {"t": "b"}}, QUEUE)
    raised = await operate(conn, runner, "set_concurrency", {"limit": 2}, QUEUE)
    removed = await operate(conn, runner, "set_concurrency", NONE, QUEUE)
    assert (await undone(conn, runner, edited))["processed"] == 1
    for outdated in (raised, removed):
        assert (await preview_undo(conn, outdated["id"]))["ineligible"] == {"changed_since": 1}
        assert (await undone(conn, runner, outdated))["totals"] == {"skipped": {"changed_since": 1}}
    assert [job["concurrency_key"] for job in await keys(conn)] == [None]


def test_removing_the_key_has_to_be_asked_for():
    texts = {"5": 5, "none": None, "NULL": None}
    assert {text: SetConcurrency.parse_form({"limit": text}).limit for text in texts} == texts
    for spec in ({}, {"limit": 0}, {"limit": 1001}, {"limit": "5"}, {"limit": True}):
        with pytest.raises(ValidationError, match="limit"):
            SetConcurrency.parse(spec)
    for form in ({}, {"limit": "0"}, {"limit": "-1"}, {"limit": "many"}):
        with pytest.raises(ValidationError, match="limit"):
            SetConcurrency.parse_form(form)
