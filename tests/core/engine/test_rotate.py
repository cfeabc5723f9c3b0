"""Rotate: the next slot is opened when the current one is old or large, and only if it is empty."""

from datetime import timedelta

import pytest

from awa.core.engine.maintaining import maintenance_tasks
from awa.monitoring.diagnosing.space_findings import about_space
from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import store_retention

pytestmark = pytest.mark.lanes

YEAR_S = 365 * 86_400.0
NO_LIMIT = 1 << 40


async def current(world: World) -> int:
    """Return the slot that new rows are written to."""
    return int((await maintenance_tasks.ring_state(world.conn))["current_slot"])


async def test_new_store_uses_its_first_slot(world: World) -> None:
    state = await maintenance_tasks.ring_state(world.conn)
    assert (state["current_slot"], state["slots"], state["trusted_from"]) == (0, 8, 0)


async def test_empty_slot_stays_open_and_its_age_restarts(world: World) -> None:
    before = await maintenance_tasks.ring_state(world.conn)
    later = await world.now(later_s=YEAR_S)
    assert (
        await maintenance_tasks.rotate(world.conn, max_age_s=60, max_bytes=NO_LIMIT, now=later)
        == "empty"
    )
    after = await maintenance_tasks.ring_state(world.conn)
    assert (after["current_slot"], after["opened_at"]) == (before["current_slot"], later)


async def test_slot_is_closed_at_its_maximum_age(world: World) -> None:
    await world.enqueue()
    opened_at = (await maintenance_tasks.ring_state(world.conn))["opened_at"]
    early, late = opened_at + timedelta(seconds=59), opened_at + timedelta(seconds=60)
    assert (
        await maintenance_tasks.rotate(world.conn, max_age_s=60, max_bytes=NO_LIMIT, now=early)
        == "young"
    )
    assert (
        await maintenance_tasks.rotate(world.conn, max_age_s=60, max_bytes=NO_LIMIT, now=late)
        == "rotated"
    )
    assert await current(world) == 1
    assert (await maintenance_tasks.ring_state(world.conn))["opened_at"] == late


async def test_slot_is_closed_at_its_maximum_size(world: World) -> None:
    await world.enqueue(100)
    assert (
        await maintenance_tasks.rotate(world.conn, max_age_s=YEAR_S, max_bytes=1 << 30) == "young"
    )
    assert await maintenance_tasks.rotate(world.conn, max_age_s=YEAR_S, max_bytes=8192) == "rotated"


async def test_jobs_of_the_old_slot_run_before_jobs_of_the_new_slot(world: World) -> None:
    (old,) = await world.enqueue()
    assert await world.rotate() == "rotated"
    (new,) = await world.enqueue()
    slots = await world.fetch("SELECT array_agg(slot ORDER BY lane_seq) FROM awa.ready_entries")
    assert slots == ([0, 1],)
    jobs = await world.claim()
    assert [job.job_id for job in jobs] == [old, new]
    assert await world.finish(jobs) == {old: "completed", new: "completed"}


async def test_claims_and_tombstones_are_stored_in_the_slot_of_their_jobs(world: World) -> None:
    """Otherwise a slot could be emptied while another slot refers to its rows."""
    await world.enqueue(2)
    await world.rotate()
    moved, *_ = await world.enqueue(3)
    await world.move([moved], "other")
    jobs = await world.claim()
    await world.finish(jobs[:3], "failed")
    for table, column in (("lane_claims", "seqs"), ("attempt_closures", "seqs")):
        strays = await world.fetch(
            f"SELECT count(*) FROM awa.{table} t JOIN awa.ready_entries r"
            f" ON t.lane_id = r.lane_id AND t.{column} @> r.lane_seq WHERE t.slot <> r.slot"
        )
        assert strays == (0,)
    strays = await world.fetch(
        "SELECT count(*) FROM awa.ready_tombstones t JOIN awa.ready_entries r ON t.lane_id = "
        "r.lane_id"
        "   AND r.lane_seq BETWEEN t.first_seq AND t.last_seq WHERE t.slot <> r.slot"
    )
    assert strays == (0,)


async def test_rotation_is_blocked_while_the_next_slot_holds_jobs(world: World) -> None:
    (job,) = await world.enqueue()
    for _ in range(7):
        assert await world.rotate() == "rotated"
        await world.enqueue()
    assert await world.rotate() == "blocked"
    assert await current(world) == 7
    assert await world.prune(0, carry_limit=0) == "live"
    assert await world.rotate() == "blocked"
    assert (await world.claim_ids())[0] == job


async def test_rotation_is_blocked_while_the_next_slot_is_partly_pruned(
    world: World,
) -> None:
    """Such a slot has no visible rows, but its files are not empty yet."""
    (job,) = await world.enqueue()
    for _ in range(7):
        assert await world.rotate() == "rotated"
        await world.enqueue()
    assert await world.prune_step() == "more"
    assert await world.fetch("SELECT count(*) FROM awa.ready_entries WHERE slot = 0") == (0,)
    assert await world.rotate() == "blocked"
    assert await world.prune() == "pruned"
    assert await world.rotate() == "rotated"
    assert await current(world) == 0
    assert (await world.claim_ids())[0] == job


async def test_slots_are_reused_in_turn(world: World) -> None:
    for turn in range(20):
        ids = await world.enqueue(3)
        assert await world.finish(await world.claim()) == dict.fromkeys(ids, "completed")
        assert await world.rotate() == "rotated"
        assert await current(world) == (turn + 1) % 8
        assert await world.prune(turn % 8) == "pruned"
    (job,) = await world.enqueue()
    assert await world.claim_ids() == [job]
    await world.audit()


async def test_backlog_keeps_only_its_own_slot(world: World) -> None:
    await world.enqueue(maintenance_tasks.CARRY_LIMIT + 1, queue="old")
    await store_retention(world.conn, completed_retention_hours=0)
    assert await about_space(world.conn) == []
    opened = []
    for _ in range(10):
        closed = await current(world)
        await world.enqueue()
        await world.finish(await world.claim())
        assert await world.rotate() == "rotated"
        assert await world.prune(closed) == ("pruned" if closed else "live")
        opened.append(await current(world))
    assert opened == [1, 2, 3, 4, 5, 6, 7, 1, 2, 3]
    assert [finding.queues for finding in await about_space(world.conn)] == [("old",)]
    await store_retention(world.conn, completed_retention_hours=8760)
    assert await about_space(world.conn) == []


async def test_kept_space_is_judged_by_the_retention_of_the_leader(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance_tasks, "SLOT_MAX_BYTES", 0)
    await world.enqueue(maintenance_tasks.CARRY_LIMIT + 1, queue="old")
    assert await maintenance_tasks.rotate_due(0, world.conn)
    assert [finding.queues for finding in await about_space(world.conn)] == [("old",)]
    await world.enqueue()
    await maintenance_tasks.rotate_due(YEAR_S, world.conn)
    assert await about_space(world.conn) == []


async def test_backlog_that_grows_in_every_slot_does_not_end_retention(world: World) -> None:
    waiting = []
    for _ in range(12):
        waiting += await world.enqueue(3, queue="old")
        await world.enqueue(20)
        await world.finish(await world.claim(20))
        assert await world.rotate() == "rotated"
        for slot in range(8):
            while await world.prune_step(slot, carry_limit=2) == "more":
                pass
    await world.audit()
    assert await world.claim_ids(100, queue="old") == waiting


@pytest.mark.parametrize(
    ("slots", "completed", "running", "step"),
    [(7, 3, 0, "more"), (7, 3, 2, "more"), (6, 3, 0, "more"), (7, 2, 0, "live"), (7, 3, 3, "more")],
    ids=["ring is full", "some run", "a slot is free", "frees too little", "all run"],
)
async def test_backlog_leaves_its_slot_only_if_that_helps(
    world: World, connect, *, slots: int, completed: int, running: int, step: str
) -> None:
    await world.enqueue(completed + 3)
    await world.finish(await world.claim(completed))
    if running:
        await world.claim(running)
    for _ in range(slots):
        await world.rotate()
        await world.enqueue(queue="other")
    assert await world.prune_step(0, keep_s=YEAR_S, carry_limit=2) == "young"
    other = await connect()
    async with other.transaction():  # like a claim that has chosen its jobs
        await other.execute("SELECT FROM awa.ready_entries")
        assert await world.prune_step(0, carry_limit=2) == ("busy" if step == "more" else step)
    assert await world.prune_step(0, carry_limit=2) == step
    await world.audit()


@pytest.mark.parametrize(("slots", "step"), [(7, "more"), (6, "live")])
async def test_full_ring_carries_a_backlog_to_close_a_larger_slot(world, slots, step) -> None:
    await world.enqueue(3, queue="old")
    for _ in range(slots):
        await world.rotate()
        await world.enqueue(3)
        await world.finish(await world.claim())
    assert await world.prune_step(0, carry_limit=2) == step


async def test_rotation_by_size_leaves_the_slots_that_rotation_by_age_needs(world: World) -> None:
    results = []
    for _ in range(3):
        await world.enqueue()
        await world.finish(await world.claim())
        results.append(await maintenance_tasks.rotate(world.conn, max_age_s=3600, max_bytes=0))
    assert results == ["rotated", "young", "young"]
