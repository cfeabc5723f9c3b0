"""Move against move: two opposite moves at the same time never duplicate a job."""

from tests.concurrency.scenes import served_once
from tests.concurrency.stage import Stage


async def test_second_of_two_moves_skips_a_locked_job(stage: Stage) -> None:
    out, back = await stage.actors(2)
    (job,) = await out.enqueue()
    async with out.stopped_at("change.after_locks", out.move([job], "other")) as going:
        assert await back.move([job], "default") == {}
    assert going.result() == {job: "moved"}
    await served_once(job, out, queues=("default", "other"))
    await stage.audit()


async def test_move_to_the_present_queue_is_a_noop_but_locks_the_job(stage: Stage) -> None:
    out, back = await stage.actors(2)
    (job,) = await out.enqueue()
    async with back.stopped_at("change.after_locks", back.move([job], "default")) as coming:
        assert await out.move([job], "other") == {}
    assert coming.result() == {job: "noop"}
    assert await out.move([job], "other") == {job: "moved"}
    await served_once(job, out, queues=("default", "other"))
    await stage.audit()


async def test_move_wins_between_the_snapshot_and_the_lock_of_another_move(stage: Stage) -> None:
    out, back = await stage.actors(2)
    (job,) = await out.enqueue()
    await stage.open_inner_point("change.in_locks")
    async with out.stopped_at("change.in_locks", out.move([job], "other")) as going:
        assert await back.move([job], "third") == {job: "moved"}
    assert going.result() == {}
    await served_once(job, out, queues=("default", "other", "third"))
    await stage.audit()


async def test_job_moved_there_and_back_keeps_its_original_queue_in_its_metadata(
    stage: Stage,
) -> None:
    out, back = await stage.actors(2)
    (job,) = await out.enqueue(priority=3)
    assert await out.move([job], "other", 1) == {job: "moved"}
    assert await back.move([job], "default", 3) == {job: "moved"}
    row = await out.job(job)
    assert (row["queue"], row["priority"]) == ("default", 3)
    assert row["metadata"] == {"_awa_original_queue": "default", "_awa_original_priority": 3}
    await served_once(job, out, queues=("default", "other"))


async def test_opposite_moves_in_opposite_order_do_not_deadlock(stage: Stage) -> None:
    """Each move has locked one job and tries the other's.

    Moves skip locked jobs instead of waiting.
    """
    out, back = await stage.actors(2)
    first, second = await out.enqueue(2)
    async with out.conn.transaction(), back.conn.transaction():
        held_out, held_back = await out.lock([first]), await back.lock([second])
        assert await out.lock([second]) == []
        assert await back.lock([first]) == []
        await out.relocate(held_out, "other")
        await back.relocate(held_back, "third")
    assert await out.claim_ids() == []
    assert await out.claim_ids(queue="other") == [first]
    assert await out.claim_ids(queue="third") == [second]
    await stage.audit()
