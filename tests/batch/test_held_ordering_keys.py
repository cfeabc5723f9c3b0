"""The default hold of an operation doesn't change the order of an ordering key."""

import pytest
from psycopg.types.json import Jsonb

from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.core.engine import confirm
from awa.core.errors import ValidationError
from tests.batch.kit import add_jobs, add_scheduled, check_sums, run_to_end, value
from tests.batch.ordering import confirmed, now
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

EDITS = {
    "edit_args": {"set": {"v": 1}},
    "set_concurrency": {"limit": 2},
    "set_kind": {"kind": "other"},
}
EDIT = ("edit_args", {"tag": "wrong"}, EDITS["edit_args"])
ORDERED = {"ordering_key": "account"}


@pytest.fixture
async def events(conn, monkeypatch):
    """Three jobs of one ordering key, of which the second has the tag `wrong`."""
    monkeypatch.setattr(confirm, "CONFIRM_MAX_S", 0.0)
    return [(await add_jobs(conn, 1, tags=tags, **ORDERED))[0] for tags in (None, ["wrong"], None)]


@pytest.mark.parametrize("kind", EDITS)
@pytest.mark.parametrize("by_id", [False, True])
async def test_edit_of_an_ordered_job_is_refused(conn, world, events, kind, by_id):
    with pytest.raises(ValidationError) as refusal:
        await submit(conn, kind, {"ids": events[1:2]} if by_id else EDIT[1], EDITS[kind])
    assert [problem.field for problem in refusal.value.fields] == ["hold_jobs"]
    assert await world.claim_ids() == events


async def test_preview_announces_the_refusal_only_if_it_will_come(conn, world, events):
    async def is_announced(**options):
        seen = await preview(conn, *EDIT, **options)
        return any("awa queue pause default" in warning for warning in seen["warnings"])

    assert await is_announced()
    assert not await is_announced(hold_jobs=False)
    assert not await is_announced(max_jobs=1)
    await world.pause()
    assert not await is_announced()


@pytest.mark.parametrize("term", [{}, {"state": "available"}])
async def test_edit_of_a_prefetched_ordered_job_is_refused(conn, world, events, term):
    await world.claim()
    with pytest.raises(ValidationError):
        await confirmed(conn, "edit_args", EDIT[1] | term, EDIT[2])


async def test_edit_from_sql_keeps_the_order_and_fails(conn, world, runner, events):
    statement = "SELECT awa.submit_batch_operation(%s, %s, %s)"
    operation = {"id": await value(conn, statement, EDIT[0], *map(Jsonb, EDIT[1:]))}
    async with world.rolled_back():
        assert await world.claim_ids() == events
    await run_to_end(runner)
    assert (await now(conn, operation))["state"] == "failed"


async def test_edit_in_a_paused_queue_keeps_the_order(conn, world, runner, events):
    await world.pause()
    operation = await submit(conn, *EDIT)
    await run_to_end(runner)
    await conn.execute("UPDATE awa.queue_meta SET paused = false")
    assert (await check_sums(conn, operation["id"]))["processed"] == 1
    assert await world.claim_ids() == events


@pytest.mark.parametrize("options", [{"hold_jobs": True}, {"hold_jobs": False}, {"max_jobs": 1}])
async def test_edit_with_a_chosen_hold_is_accepted(conn, runner, events, options):
    operation = await submit(conn, *EDIT, **options)
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 1


async def test_edit_holds_jobs_that_have_no_place_in_an_order(conn, world, events):
    await add_jobs(conn, 1, kind="plain")
    await add_scheduled(conn, 1, kind="plain", **ORDERED)
    await submit(conn, "edit_args", {"kind": "plain"}, EDIT[2])
    assert await world.claim_ids() == events


async def test_move_keeps_the_order_of_parked_and_other_jobs(conn, world, runner):
    ids = await add_jobs(conn, 3, **ORDERED)
    await submit(conn, "move_queue", {"kind": "work"}, {"queue": "slow"})
    await conn.execute("SELECT awa.sweep_lane(lane_id, 0, 1) FROM awa.lanes")  # parks the first
    await run_to_end(runner)
    await rules.serve(world)
    assert await world.claim_ids(queue="slow") == ids
