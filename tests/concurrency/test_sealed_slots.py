"""Claims leave the closed slots out only if no job waits there, and none can enter them."""

import pytest

from awa.core.engine.maintaining import maintenance_tasks
from tests.concurrency.scenes import make_pending, move_cursor_past
from tests.concurrency.stage import Actor, Stage
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.lanes

FREEZE_SNAPSHOT = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM awa.ring"
NEW_HEADS = "SELECT count(*) FROM awa.lane_claims WHERE slot = 1"
# Plans lock the tables of all slots, but only the indexes that they open.
OPENED_SLOTS = r"""
    SELECT array_agg(DISTINCT substring(c.relname FROM '_(\d)_')::int)
      FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
     WHERE l.pid = pg_backend_pid() AND c.relkind = 'i' AND c.relname ~ '_\d_'
"""


async def try_to_seal(leader: Actor) -> bool:
    """Run the leader's check of the ring without rotating it, and return whether it is sealed."""
    await maintenance_tasks.rotate(leader.conn, max_age_s=1e9, max_bytes=1 << 40)
    (is_sealed,) = await leader.fetch("SELECT sealed_txid IS NOT NULL FROM awa.ring")
    return bool(is_sealed)


async def seal(leader: Actor) -> None:
    """Seal the closed slots, and wait until the transactions of that time have ended."""

    async def can_settle() -> bool:
        (has_passed,) = await leader.fetch(
            "SELECT pg_snapshot_xmin(pg_current_snapshot()) > sealed_txid FROM awa.ring"
        )
        await try_to_seal(leader)
        return bool(has_passed)

    await eventually(can_settle)


async def settle(worker: Actor) -> None:
    await seal(worker)
    await move_cursor_past(worker)


async def test_claim_from_a_settled_lane_opens_only_the_current_slot(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    await move_cursor_past(worker)
    await worker.rotate()
    await settle(worker)
    for _ in range(2):  # the first pass makes the plans, which opens everything
        await worker.enqueue(20, queue="other")
        jobs = await worker.enqueue()
        async with worker.conn.transaction():
            assert await worker.claim_ids() == jobs
            (opened,) = await worker.fetch(OPENED_SLOTS)
    assert opened == [1]
    await stage.audit()


async def test_backlog_of_the_current_slot_does_not_delay_settling(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    await move_cursor_past(worker)
    await worker.rotate()
    jobs = await worker.enqueue(4)
    await seal(worker)
    for job in jobs[:3]:  # the first claim settles the lane, and the second makes the plans
        async with worker.conn.transaction():
            assert await worker.claim_ids(limit=1) == [job]
            (opened,) = await worker.fetch(OPENED_SLOTS)
    assert opened == [1]
    await stage.audit()


async def test_seal_covers_the_last_job_of_every_lane_and_closed_slot(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    await worker.enqueue()
    await worker.rotate()
    await worker.enqueue()
    *_, last = await worker.enqueue(2, queue="other")
    await worker.rotate()
    await worker.enqueue()
    await seal(worker)
    assert await worker.fetch("SELECT sealed_seq FROM awa.ring") == (last,)


async def test_idle_lane_is_settled_with_one_head(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    await move_cursor_past(worker)
    await worker.rotate()
    await seal(worker)
    for _ in range(3):
        await worker.enqueue(queue="other")
        assert await worker.claim_ids() == []
    assert await worker.fetch(NEW_HEADS) == (1,)
    await stage.audit()


async def test_idle_lane_gets_no_head_until_its_snapshot_is_beyond_the_seal(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    await move_cursor_past(worker)
    await worker.rotate()
    await eventually(lambda: try_to_seal(worker))
    async with other.conn.transaction():
        (txid,) = await other.fetch("SELECT pg_current_xact_id()::text")
        await worker.conn.execute("UPDATE awa.ring SET sealed_txid = %s::xid8", [txid])
        await worker.enqueue(queue="other")
        assert await worker.claim_ids() == []
    assert await worker.fetch(NEW_HEADS) == (0,)


async def test_idle_lane_gets_no_head_while_a_job_is_pending(stage: Stage) -> None:
    worker, mover = await stage.actors(2)
    jobs = await make_pending(worker, mover)
    await worker.rotate()
    await seal(worker)
    async with mover.rolled_back():
        await mover.lock(jobs)
        await worker.enqueue(queue="other")
        assert await worker.claim_ids() == []
    assert await worker.fetch(NEW_HEADS) == (0,)


async def test_idle_lane_gets_no_head_from_a_caller_that_ignores_the_seal(stage: Stage) -> None:
    """Such a caller never finds the lane settled, so each of its polls would write a head."""
    (worker,) = await stage.actors(1)
    await move_cursor_past(worker)
    await worker.rotate()
    await seal(worker)
    await worker.enqueue(queue="other")
    assert await worker.fetch(
        "SELECT o_jobs FROM awa.lanes, awa.claim_lane(%s, lane_id, 10, now(), NULL)"
        " WHERE queue = 'default'",
        worker.runtime_id,
    ) == (0,)
    assert await worker.fetch(NEW_HEADS) == (0,)


async def test_idle_installation_writes_no_head_into_an_empty_slot(stage: Stage) -> None:
    """The slot would no longer be empty, so the ring would rotate forever."""
    (worker,) = await stage.actors(1)
    await move_cursor_past(worker)
    await worker.rotate()
    await seal(worker)
    assert await worker.claim_ids() == []
    assert await worker.rotate() == "empty"


async def test_pending_job_of_a_closed_slot_is_claimed(stage: Stage) -> None:
    worker, mover = await stage.actors(2)
    jobs = await worker.enqueue()
    await worker.rotate()
    await seal(worker)
    async with mover.rolled_back():
        await mover.lock(jobs)
        await move_cursor_past(worker)
    assert await worker.claim_ids() == jobs
    assert await worker.claim_ids() == []
    await stage.audit()


async def test_late_job_of_a_closed_slot_is_claimed(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    await move_cursor_past(worker)
    async with producer.conn.transaction():
        jobs = await producer.enqueue()
        await worker.rotate()
        await move_cursor_past(worker)
    await seal(worker)
    assert await worker.claim_ids() == jobs
    await stage.audit()


async def test_job_of_a_closed_slot_is_claimed_after_one_of_the_current_slot(stage: Stage) -> None:
    """A move can read the slot's number before a rotation, and draw its positions afterwards."""
    (worker,) = await stage.actors(1)
    await move_cursor_past(worker)
    await worker.rotate()
    first, second = await worker.enqueue(2)
    await worker.conn.execute("UPDATE awa.ready_entries SET slot = 0 WHERE job_id = %s", [second])
    await seal(worker)
    assert await worker.claim_ids(limit=1) == [first]
    assert await worker.claim_ids() == [second]
    await stage.audit()


async def test_rotation_ends_the_seal(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    await settle(worker)
    async with producer.conn.transaction():
        jobs = await producer.enqueue()
        await worker.rotate()
        await move_cursor_past(worker)
    assert await worker.claim_ids() == jobs
    await stage.audit()


async def test_claim_notices_a_rotation_after_its_plan(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    await settle(worker)
    async with worker.stopped_at("claim.before_snapshot", worker.claim_ids()) as claiming:
        await leader.rotate()
        jobs = await leader.enqueue()
    assert claiming.result() == jobs
    await stage.audit()


async def test_head_of_a_closed_slot_is_not_settled(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    jobs = await worker.enqueue()
    await worker.rotate()
    await seal(worker)
    assert await worker.claim_ids() == jobs
    await worker.enqueue()
    assert await worker.fetch(
        "SELECT o_jobs FROM awa.lanes,"
        " awa.claim_lane(%s, lane_id, 10, now(), NULL, p_slot => 0::smallint)",
        worker.runtime_id,
    ) == (1,)


async def test_old_snapshot_delays_the_seal(stage: Stage) -> None:
    """A statement with that snapshot would put its jobs into the closed slot."""
    worker, producer = await stage.actors(2)
    await move_cursor_past(worker)
    async with producer.conn.transaction():
        await producer.conn.execute(FREEZE_SNAPSHOT)
        await worker.rotate()
        assert not await try_to_seal(worker)
    await seal(worker)


async def test_seal_reads_the_sessions_again(stage: Stage) -> None:
    """PostgreSQL keeps the rows of pg_stat_activity until the transaction ends."""
    leader, other, producer = await stage.actors(3)
    await leader.enqueue()
    async with leader.conn.transaction(), producer.conn.transaction():
        await leader.fetch("SELECT count(*) FROM pg_stat_activity")
        await producer.conn.execute(FREEZE_SNAPSHOT)
        await other.rotate()
        assert not await try_to_seal(leader)


async def test_open_enqueue_into_a_closed_slot_delays_the_seal(stage: Stage) -> None:
    leader, producer = await stage.actors(2)
    await leader.enqueue()
    async with producer.conn.transaction():
        await producer.enqueue()
        await producer.conn.execute("SELECT", prepare=False)  # releases the enqueue's snapshot
        await leader.rotate()
        assert not await try_to_seal(leader)


async def test_rotation_is_not_sealed_before_its_commit(stage: Stage) -> None:
    (leader,) = await stage.actors(1)
    await leader.enqueue()
    async with leader.conn.transaction():
        await leader.rotate()
        assert not await try_to_seal(leader)


async def test_seal_waits_for_a_rotation_in_another_session(stage: Stage) -> None:
    leader, other, producer = await stage.actors(3)
    await leader.enqueue()
    async with producer.conn.transaction():
        async with stage.until_end() as stopped, other.conn.transaction():
            await other.rotate()
            await producer.conn.execute(FREEZE_SNAPSHOT)
            sealing = await stopped.enter_async_context(leader.blocked(try_to_seal(leader)))
        assert not sealing.result()


async def test_seal_covers_the_jobs_of_its_own_transaction(stage: Stage) -> None:
    """Its snapshot ends before its own ID, unless a younger transaction has ended."""
    leader, rotator, other = await stage.actors(3)
    await leader.enqueue()

    async def seal_beyond_own_snapshot() -> bool:
        async with other.conn.transaction(), leader.conn.transaction():
            async with rotator.conn.transaction():
                assert await rotator.rotate() == "rotated"
                await other.fetch("SELECT pg_current_xact_id()")
                await leader.enqueue()  # into the slot that is being closed
            is_sealed = await try_to_seal(leader)
            is_beyond, is_covered = await leader.fetch(
                "SELECT pg_current_xact_id() > pg_snapshot_xmax(pg_current_snapshot()),"
                " sealed_txid >= pg_current_xact_id() FROM awa.ring"
            )
        assert is_covered or not is_sealed
        # Any transaction of the server can spoil the scene, so prepare another try.
        await leader.conn.execute("UPDATE awa.ring SET current_slot = 0")
        return is_sealed and bool(is_beyond)

    await eventually(seal_beyond_own_snapshot)


async def test_slots_are_sealed_again_after_a_restore(stage: Stage) -> None:
    """No snapshot would pass the other cluster's transaction ID, so no lane could be settled."""
    (worker,) = await stage.actors(1)
    jobs = await worker.enqueue()
    await worker.rotate()
    await seal(worker)
    await worker.conn.execute(
        "UPDATE awa.ring SET system_identifier = 1, sealed_txid = '1000000000000'"
    )
    assert await maintenance_tasks.repair_after_restore(worker.conn)
    await eventually(lambda: try_to_seal(worker))
    assert await worker.fetch("SELECT sealed_txid < pg_current_xact_id() FROM awa.ring") == (True,)
    assert await worker.claim_ids() == jobs
    await stage.audit()
