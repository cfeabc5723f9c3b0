"""Rules that move, reprioritise and cancel jobs, and which of several rules applies."""

import pytest

from tests.batch import kit as batch
from tests.rules.kit import create, end, get, held, serve, sweep_again, take_ids


@pytest.mark.parametrize(
    ("action", "spec", "place"),
    [
        ("move_queue", {"queue": "slow", "priority": 3}, ("slow", "available", 3)),
        ("set_priority", {"priority": 4}, ("default", "available", 4)),
        ("cancel", {"reason": "spam"}, ("default", "cancelled", 2)),
    ],
)
async def test_changes_of_sweeps_and_claims_are_undone_as_one_operation(
    world, pool, action, spec, place
):
    swept = await world.enqueue(2, kind="bad")
    await world.enqueue(kind="bad", run_at=await world.now(later_s=3600))
    await world.enqueue_keyed(2, kind="bad")
    rule = await create(world, action, spec, kind="bad")
    before = await batch.pictures(world.conn)
    await serve(world)
    claimed = await world.enqueue(2, kind="bad")
    before += (await batch.pictures(world.conn))[-2:]
    good = await world.enqueue(kind="good")
    assert await take_ids(world, 1) == good
    places = await world.audit()
    assert {places[job][:3] for job in swept + claimed} == {place}
    assert (await end(world, rule))["affected"] == 7
    operation = await batch.check_sums(world.conn, rule)
    assert (operation["op_kind"], operation["state"]) == (action, "completed")
    undo = await batch.undone(world.conn, await batch.new_runner(world.conn, pool), operation)
    assert undo["processed"] == 7
    assert (await batch.pictures(world.conn))[:7] == before


async def test_two_moves_dont_pass_a_job_back_and_forth(world):
    jobs = await world.enqueue()
    await create(world, "move_queue", {"queue": "b"}, queue="default")
    await create(world, "move_queue", {"queue": "default"}, queue="b")
    assert await take_ids(world) == await take_ids(world, queue="b") == []
    await sweep_again(world)
    assert await take_ids(world) == jobs


async def test_job_that_has_the_values_already_is_left_to_the_next_rule(world):
    await world.enqueue(priority=4)
    first = await create(world, "set_priority", {"priority": 4}, kind="k")
    await create(world, "move_queue", {"queue": "b"}, kind="k")
    assert await take_ids(world) == []
    assert len(await take_ids(world, queue="b")) == 1
    assert (await get(world, first))["affected"] == 0


@pytest.mark.parametrize("swept", [False, True])
async def test_cancel_wins_over_hold_and_hold_over_older_rules(world, swept):
    (moved,) = await world.enqueue(tags=["m"])
    (kept,) = await world.enqueue(tags=["m", "h"])
    (cancelled,) = await world.enqueue(tags=["m", "h", "c"])
    await create(world, "move_queue", {"queue": "older"}, tag="m", queue="default")
    await create(world, "move_queue", {"queue": "newer"}, tag="m", queue="default")
    await create(world, "hold", tag="h")
    await create(world, "cancel", tag="c")
    await (serve(world) if swept else take_ids(world))
    places = await world.audit()
    assert [places[job][:2] for job in (moved, kept, cancelled)] == [
        ("older", "available"),
        ("default", "available"),
        ("default", "cancelled"),
    ]
    assert await held(world) == [kept]


async def test_new_cancel_rule_reaches_jobs_that_are_held(world):
    jobs = await world.enqueue(2)
    await create(world, "hold", kind="k")
    await serve(world)
    await create(world, "cancel", kind="k")
    await serve(world)
    assert await world.states(jobs) == ["cancelled"] * 2


async def test_job_whose_key_is_taken_in_the_new_queue_is_held_until_it_is_free(world):
    job = await world.enqueue_unique(by_queue=True)
    holder = await world.enqueue_unique(queue="b", by_queue=True)
    rule = await create(world, "move_queue", {"queue": "b"}, queue="default")
    assert await take_ids(world) == []
    assert (await get(world, rule))["conflicts"] == 1
    await world.cancel([holder])
    await sweep_again(world)
    await serve(world)
    assert await take_ids(world, queue="b") == [job]
    assert (await get(world, rule))["conflicts"] == 0


async def test_sweep_follows_arrivals_in_a_queue_without_workers(world):
    await create(world, "move_queue", {"queue": "b"}, queue="default")
    await serve(world)
    jobs = await world.enqueue(3)
    await serve(world)
    assert await take_ids(world, queue="b") == jobs


async def test_older_of_two_moves_wins_as_long_as_it_matches(world):
    jobs = await world.enqueue()
    older = await create(world, "move_queue", {"queue": "a"}, kind="k")
    await create(world, "move_queue", {"queue": "b"}, kind="k")
    for _ in range(2):
        await sweep_again(world)
    assert (await world.fetch("SELECT queue FROM awa.jobs"))[0] == "a"
    await end(world, older)
    assert await take_ids(world, queue="a") == []
    assert await take_ids(world, queue="b") == jobs


@pytest.mark.parametrize("held_already", [False, True])
async def test_older_limit_doesnt_keep_a_job_from_being_moved(world, held_already):
    jobs = await world.enqueue(3)
    await create(world, "limit", {"max_running": 2}, kind="k")
    if held_already:
        await serve(world)
    await create(world, "move_queue", {"queue": "b"}, kind="k")
    await serve(world)
    assert await take_ids(world) == []
    await serve(world)
    assert await take_ids(world, queue="b") == jobs[:2]
