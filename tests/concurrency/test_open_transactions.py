"""Enqueues that commit late or never: each job is claimed once, and delays no other job.

A claim decides by the one snapshot that it took. The tests commit on either side of that snapshot.
"""

import pytest

from awa.core.engine.working.claim import claim
from tests.concurrency.scenes import cursor_of, make_late, move_cursor_past, served_once
from tests.concurrency.stage import Actor, Stage

PASSED_AND_YOUNGER = """
    SELECT h.cursor > %s, pg_current_xact_id() >= pg_snapshot_xmax(h.seen) FROM awa.lane_heads h
"""
COMMITTED_SINCE = "SELECT pg_current_xact_id() < pg_snapshot_xmax(pg_current_snapshot())"


@pytest.mark.lanes
async def test_job_of_a_transaction_listed_as_running_is_late(stage: Stage) -> None:
    """The snapshot lists the transaction as running, because a younger one has ended."""
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    async with producer.conn.transaction():
        (job,) = await producer.enqueue()
        await move_cursor_past(claimer)
        assert await cursor_of(claimer) > job
        assert await claimer.claim_ids() == []
    await served_once(job, claimer, producer, queues=("default",))
    await stage.audit()


@pytest.mark.lanes
async def test_job_of_a_transaction_beyond_the_snapshot_is_late(stage: Stage) -> None:
    """No younger transaction had ended, so the id is beyond the snapshot's end."""
    claimer, producer, other = await stage.actors(3)
    await move_cursor_past(claimer)
    async with producer.conn.transaction():
        job, waiting = await overtake(producer, other)
        assert await claimer.claim_ids() == [waiting]
        assert await producer.fetch(PASSED_AND_YOUNGER, job) == (True, True)
    await served_once(job, claimer, producer, queues=("default",))
    await stage.audit()


@pytest.mark.lanes
async def test_job_of_a_transaction_younger_than_the_claims_is_late(stage: Stage) -> None:
    """The claim's transaction is the oldest, as when it has claimed from another lane before."""
    claimer, producer, other = await stage.actors(3)
    await move_cursor_past(claimer)
    async with producer.conn.transaction(), claimer.conn.transaction():
        await claimer.fetch("SELECT pg_current_xact_id()")
        job, waiting = await overtake(producer, other)
        assert await claimer.claim_ids() == [waiting]
    await served_once(job, claimer, producer, queues=("default",))
    await stage.audit()


async def test_late_jobs_are_claimed_once_and_in_order(stage: Stage) -> None:
    claimer, producer = await stage.actors(2)
    ids = await make_late(claimer, producer, jobs=5)
    assert await claimer.claim_ids(limit=2) == ids[:2]
    assert await claimer.claim_ids(limit=2) == ids[2:4]
    assert await claimer.claim_ids(limit=2) == ids[4:]
    assert await claimer.claim_ids() == []
    await stage.audit()


async def test_rolled_back_enqueue_leaves_no_job(stage: Stage) -> None:
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    async with producer.rolled_back():
        (job,) = await producer.enqueue()
        await move_cursor_past(claimer)
    assert await claimer.claim_ids() == []
    await move_cursor_past(claimer)
    assert job not in await claimer.audit()


@pytest.mark.lanes
async def test_job_committed_after_the_claims_snapshot_is_claimed_once(stage: Stage) -> None:
    """The claim's later statements can see the job, but the snapshot that decides can't."""
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    async with claimer.stopped_at("claim.after_snapshot", claimer.claim_ids()) as claiming:
        (job,) = await producer.enqueue()
    served = [*claiming.result(), *await claimer.claim_ids(), *await claimer.claim_ids()]
    assert served == [job]
    await stage.audit()


@pytest.mark.lanes
async def test_late_job_committed_after_the_claims_snapshot_is_claimed_once(
    stage: Stage,
) -> None:
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    async with stage.until_end() as go_on, producer.conn.transaction():
        (job,) = await producer.enqueue()
        await move_cursor_past(claimer)
        (other,) = await claimer.enqueue()
        claiming = await go_on.enter_async_context(
            claimer.stopped_at("claim.after_snapshot", claimer.claim_ids())
        )
    served = [*claiming.result(), *await claimer.claim_ids(), *await claimer.claim_ids()]
    assert sorted(served) == [job, other]
    await stage.audit()


@pytest.mark.lanes
async def test_job_committed_while_a_claim_holds_its_locks_is_late(stage: Stage) -> None:
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    async with stage.until_end() as go_on, producer.conn.transaction():
        (job,) = await producer.enqueue()
        (other,) = await claimer.enqueue()
        claiming = await go_on.enter_async_context(
            claimer.stopped_at("claim.before_tombstones", claimer.claim_ids())
        )
    assert claiming.result() == [other]
    await served_once(job, claimer, queues=("default",))
    await stage.audit()


async def test_new_jobs_beyond_the_cursor_are_claimed_once_in_several_claims(stage: Stage) -> None:
    """The window returns them. If they were also treated as late, some would be claimed twice."""
    (claimer,) = await stage.actors(1)
    await move_cursor_past(claimer)
    ids = await claimer.enqueue(3)
    assert await claimer.claim_ids(limit=2) == ids[:2]
    assert await claimer.claim_ids(limit=2) == ids[2:]
    await stage.audit()


async def test_job_enqueued_after_a_claim_in_the_same_transaction_is_claimed(stage: Stage) -> None:
    """The cursor must stay below the positions that the claim's own transaction may still get.

    A transaction counts as ended in its own snapshot. Positions cached by the session (a sequence
    with CACHE) would be below the cursor.
    """
    claimer, other = await stage.actors(2)
    await move_cursor_past(claimer)
    (waiting,) = await other.enqueue()
    async with claimer.conn.transaction():
        await claimer.fetch("SELECT pg_current_xact_id()")
        await other.enqueue(queue="elsewhere")
        assert await claimer.fetch(COMMITTED_SINCE) == (True,)
        assert await claimer.claim_ids() == [waiting]
        (job,) = await claimer.enqueue()
    await served_once(job, other, claimer, queues=("default",))
    await stage.audit()


async def test_transaction_gets_its_id_before_its_first_position(stage: Stage) -> None:
    (producer,) = await stage.actors(1)
    action = producer.fetch("SELECT awa.enqueue('k')")
    async with producer.stopped_at("enqueue.before_position", action):
        drawn, has_id = await stage.fetch(
            "SELECT is_called, (SELECT backend_xid IS NOT NULL FROM pg_stat_activity WHERE pid = "
            "%s)"
            "  FROM awa.job_positions",
            producer.pid,
        )
        assert (drawn, has_id) == (False, True)
    await stage.audit()


async def test_claims_of_two_lanes_in_one_transaction_lose_no_job(stage: Stage) -> None:
    """The transaction's id is older than the snapshot of the second claim.

    Jobs enqueued in between are claimed once.
    """
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    async with claimer.conn.transaction():
        await claimer.fetch("SELECT pg_current_xact_id()")
        (job,) = await producer.enqueue()
        (elsewhere,) = await producer.enqueue(queue="elsewhere")
        assert await claimer.claim_ids() == [job]
        (second,) = await producer.enqueue()
        assert await claimer.claim_ids(queue="elsewhere") == [elsewhere]
        assert await claimer.claim_ids() == [second]
    assert await claimer.claim_ids() == []
    assert await claimer.claim_ids(queue="elsewhere") == []
    await stage.audit()


async def test_jobs_of_a_rolled_back_claim_are_claimed_again(stage: Stage) -> None:
    claimer, other = await stage.actors(2)
    ids = await claimer.enqueue(3)
    async with claimer.rolled_back():
        assert await claimer.claim_ids() == ids
        assert await other.claim_ids() == []
    assert await other.claim_ids() == ids
    await stage.audit()


async def test_job_of_a_prepared_transaction_is_claimed_after_its_commit(stage: Stage) -> None:
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    await producer.conn.execute("BEGIN")
    (job,) = await producer.enqueue()
    await producer.conn.execute("PREPARE TRANSACTION 'left_open'")
    await move_cursor_past(claimer)
    assert await claimer.claim_ids() == []
    await producer.conn.execute("COMMIT PREPARED 'left_open'")
    await served_once(job, claimer, queues=("default",))
    await stage.audit()


async def test_job_of_a_subtransaction_is_claimed_after_the_whole_transaction_commits(
    stage: Stage,
) -> None:
    claimer, producer = await stage.actors(2)
    await move_cursor_past(claimer)
    async with producer.conn.transaction():
        async with producer.conn.transaction():
            (job,) = await producer.enqueue()
        async with producer.rolled_back():
            await producer.enqueue()
        await move_cursor_past(claimer)
        assert await claimer.claim_ids() == []
    await served_once(job, claimer, queues=("default",))
    await stage.audit()


async def test_open_enqueue_delays_no_other_job(stage: Stage) -> None:
    """This also holds for the enqueue that creates the lane.

    Other sessions create a second lane with the same meaning.
    """
    claimer, producer, other = await stage.actors(3)
    async with producer.conn.transaction():
        (slow,) = await producer.enqueue()
        (quick,) = await other.enqueue()
        assert await claimer.claim_ids() == [quick]
    assert await claimer.claim_ids() == [slow]
    found = await claim(claimer.conn, "default", 10, claimer.runtime_id)
    assert not found.jobs
    assert not found.more
    await stage.audit()


@pytest.mark.lanes
async def test_late_job_is_shown_as_waiting(stage: Stage) -> None:
    claimer, producer = await stage.actors(2)
    (job,) = await make_late(claimer, producer)
    assert await cursor_of(claimer) > job
    assert await claimer.state(job) == "available"


@pytest.mark.lanes
async def test_pending_range_around_an_open_enqueue_is_claimed_once(stage: Stage) -> None:
    """Late ranges are joined if the lane shows no row between them.

    The row of an open transaction is invisible.
    """
    claimer, slow, slower = await stage.actors(3)
    await move_cursor_past(claimer)
    async with stage.until_end() as ending:
        async with slow.conn.transaction():
            late = [id_ for _ in range(40) for id_ in await apart(slow)]
            await ending.enter_async_context(slower.conn.transaction())
            (between,) = await slower.enqueue()
            late += [id_ for _ in range(40) for id_ in await apart(slow)]
            await move_cursor_past(claimer)
        assert await claimer.claim_ids(limit=1) == late[:1]
        (owed,) = await claimer.fetch(
            "SELECT owed::text FROM awa.lane_heads WHERE queue = 'default'"
        )
        assert owed == f"{{[{late[0] + 1},{late[-1] + 1})}}"
        await claimer.audit()
    assert await claimer.state(between) == "available"
    assert await claimer.claim_ids(limit=200) == sorted([*late[1:], between])
    assert await claimer.claim_ids() == []
    await stage.audit()


async def overtake(slow: Actor, quick: Actor) -> tuple[int, int]:
    """Enqueue a job in the open transaction of `slow`, and commit the next one in an older one."""
    async with quick.conn.transaction():
        await quick.fetch("SELECT pg_current_xact_id()")
        (first,) = await slow.enqueue()
        (second,) = await quick.enqueue()
    return first, second


async def apart(producer: Actor) -> list[int]:
    """Create a job whose position has no neighbour in its lane."""
    await producer.fetch("SELECT nextval('awa.job_positions')")
    return await producer.enqueue()
