"""Setups that many tests share: pending positions, late jobs, and a cursor that has moved on."""

from tests.concurrency.stage import Actor


async def make_pending(claimer: Actor, mover: Actor, jobs: int = 1) -> list[int]:
    """Create jobs with pending positions.

    The cursor passed them while they were locked. The session that had locked them rolled back.
    """
    ids = await claimer.enqueue(jobs)
    async with mover.rolled_back():
        await mover.lock(ids)
        await move_cursor_past(claimer)
    return ids


async def move_cursor_past(claimer: Actor) -> None:
    """Move the lane's cursor past all jobs that can't be claimed now."""
    (last,) = await claimer.enqueue()
    assert await claimer.claim_ids() == [last]


async def cursor_of(actor: Actor, queue: str = "default") -> int:
    """Return the cursor of the queue's only lane."""
    (cursor,) = await actor.fetch("SELECT cursor FROM awa.lane_heads WHERE queue = %s", queue)
    assert isinstance(cursor, int)
    return cursor


async def make_late(claimer: Actor, producer: Actor, jobs: int = 1) -> list[int]:
    """Create late jobs.

    Their transaction was open when the cursor passed them, and has committed since.
    """
    await move_cursor_past(claimer)
    async with producer.conn.transaction():
        ids = await producer.enqueue(jobs)
        await move_cursor_past(claimer)
    return ids


async def served_once(job: int, *actors: Actor, queues: tuple[str, ...]) -> None:
    """Check that the queues return the job exactly once, and nothing else."""
    served = [
        id_ for queue in queues for actor in actors for id_ in await actor.claim_ids(queue=queue)
    ]
    assert served == [job]
