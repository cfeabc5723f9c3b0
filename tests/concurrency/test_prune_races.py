"""A concurrent prune empties a slot only when nothing in it is needed any more."""

import pytest

from tests.concurrency.stage import Actor, Rewrite, Stage

pytestmark = pytest.mark.lanes

PATIENT = Rewrite("lanes/prune", "SET lock_timeout = '50ms'", "SET lock_timeout = '20s'")
SLEEPY_ENQUEUE = Rewrite(
    "enqueueing/enqueue",
    "SELECT g.current_slot FROM",
    "SELECT g.current_slot + length(awa.pause_point('enqueue.in_insert')::text)::smallint FROM",
)
LANES = 520
ONE_JOB_IN_EACH = (
    "SELECT count(awa.enqueue('k', queue => 'lane ' || n)) FROM generate_series(0, %s - 1) n"
)
LANE_LOCKS = """
    SELECT count(*) FROM pg_locks WHERE pid = %s AND locktype = 'advisory' AND classid = 4712
"""
HEADS = "SELECT claim_no, cursor, owed::text FROM awa.lane_heads WHERE queue = 'default'"


async def fill_and_close(actor: Actor, jobs: int = 1) -> list[int]:
    """Enqueue jobs in slot 0 and open the next slot."""
    ids = await actor.enqueue(jobs)
    assert await actor.rotate() == "rotated"
    return ids


async def test_job_committed_after_the_count_prevents_the_prune(stage: Stage) -> None:
    """Its transaction began while the slot was open, and was the last one to commit."""
    claimer, producer, leader = await stage.actors(3)
    await claimer.enqueue()
    await claimer.finish(await claimer.claim())
    async with stage.until_end() as go_on, producer.conn.transaction():
        (job,) = await producer.enqueue()
        assert await leader.rotate() == "rotated"
        prune = leader.stopped_at("prune.after_count", leader.prune())
        pruning = await go_on.enter_async_context(prune)
    assert pruning.result() == "busy"
    assert await claimer.claim_ids() == [job]
    await stage.audit()


async def test_open_enqueue_into_a_slot_prevents_its_prune(stage: Stage) -> None:
    claimer, producer, leader = await stage.actors(3)
    await claimer.enqueue()
    await claimer.finish(await claimer.claim())
    async with producer.conn.transaction():
        (job,) = await producer.enqueue()
        assert await leader.rotate() == "rotated"
        assert await leader.prune() == "busy"
    assert await leader.prune() == "pruned"
    assert await claimer.claim_ids() == [job]
    await stage.audit()


async def test_job_claimed_after_the_count_is_carried_as_running(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    (job,) = await fill_and_close(claimer)
    async with leader.stopped_at("prune.after_count", leader.prune()) as pruning:
        (claimed,) = await claimer.claim()
    assert pruning.result() == "pruned"
    assert await claimer.state(job) == "running"
    assert await claimer.claim_ids() == []
    assert await claimer.finish([claimed]) == {job: "completed"}
    await stage.audit()


async def test_job_moved_after_the_count_is_not_carried(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    (job,) = await fill_and_close(claimer)
    async with leader.stopped_at("prune.after_count", leader.prune()) as pruning:
        assert await claimer.move([job], "other") == {job: "moved"}
    assert pruning.result() == "pruned"
    assert await claimer.claim_ids() == []
    assert await claimer.claim_ids(queue="other") == [job]
    await stage.audit()


async def test_job_completed_after_the_count_is_kept_for_the_retention(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    (job,) = await fill_and_close(claimer)
    claimed = await claimer.claim()
    async with leader.stopped_at("prune.after_count", leader.prune(keep_s=3600)) as pruning:
        assert await claimer.finish(claimed) == {job: "completed"}
    assert pruning.result() == "young"
    assert await claimer.state(job) == "completed"


async def test_second_prune_skips_a_slot_that_is_being_counted(stage: Stage) -> None:
    """A suspended leader must not continue in a slot that its successor has opened again."""
    claimer, old_leader, leader = await stage.actors(3)
    await fill_and_close(claimer)
    await claimer.finish(await claimer.claim())
    async with old_leader.stopped_at("prune.after_count", old_leader.prune()) as pruning:
        assert await leader.prune() == "busy"
    assert pruning.result() == "pruned"
    assert await leader.prune() == "empty"
    await stage.audit()


async def test_second_prune_skips_a_slot_that_is_being_truncated(stage: Stage) -> None:
    """The slower of two leaders must not truncate a slot that the other has opened again."""
    claimer, old_leader, leader = await stage.actors(3)
    await fill_and_close(claimer)
    async with old_leader.stopped_at("prune.before_truncate", old_leader.prune()) as pruning:
        assert await leader.prune() in ("pinned", "busy")
    assert pruning.result() == "pruned"
    assert await leader.prune() == "empty"
    await stage.audit()


async def test_prune_waits_for_a_running_claim_without_blocking_it(stage: Stage) -> None:
    """The claim has read its head, but not its rows.

    If the prune locked the rows' table first, both would wait for each other.
    """
    claimer, leader = await stage.actors(2)
    await fill_and_close(claimer)
    await claimer.finish(await claimer.claim())
    (elsewhere,) = await claimer.enqueue(queue="elsewhere")
    await stage.rewrite([PATIENT])
    async with stage.until_end() as both:
        claim = claimer.claim_ids(queue="elsewhere")
        async with claimer.stopped_at("claim.after_snapshot", claim) as claiming:
            pruning = await both.enter_async_context(leader.blocked(leader.prune()))
    assert claiming.result() == [elsewhere]
    assert pruning.result() == "pruned"
    await stage.audit()


async def test_finish_and_prune_never_deadlock(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    (job,) = await fill_and_close(claimer)
    claimed = await claimer.claim()
    finishing = claimer.stopped_at("finish.after_locks", claimer.finish(claimed))
    async with finishing as finish:
        assert await leader.prune() == "busy"
    assert finish.result() == {job: "completed"}
    assert await leader.prune() == "pruned"
    await stage.audit()


async def test_move_that_has_locked_a_job_prevents_the_prune_of_its_slot(stage: Stage) -> None:
    claimer, mover, leader = await stage.actors(3)
    (job,) = await fill_and_close(claimer)
    async with mover.stopped_at("change.after_locks", mover.move([job], "other")) as moving:
        assert await leader.prune() == "busy"
    assert moving.result() == {job: "moved"}
    assert await leader.prune() == "pruned"
    assert await claimer.claim_ids(queue="other") == [job]
    await stage.audit()


async def test_head_of_a_lane_is_carried_into_the_current_slot(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    await claimer.enqueue(3)
    await claimer.finish(await claimer.claim())
    before = await leader.fetch(HEADS)
    assert await leader.rotate() == "rotated"
    assert await leader.prune() == "pruned"
    assert await leader.fetch(HEADS) == before
    (job,) = await claimer.enqueue()
    (claimed,) = await claimer.claim()
    assert (claimed.job_id, claimed.claim_no) == (job, before[0] + 1)
    await stage.audit()


async def test_job_completed_just_before_the_count_is_kept_for_the_retention(
    stage: Stage,
) -> None:
    """Neither the search for recent completions nor the count finds the job."""
    claimer, leader = await stage.actors(2)
    (job,) = await fill_and_close(claimer)
    claimed = await claimer.claim()
    async with leader.stopped_at("prune.before_count", leader.prune(keep_s=3600)) as pruning:
        assert await claimer.finish(claimed) == {job: "completed"}
    assert pruning.result() == "young"
    assert await claimer.state(job) == "completed"


async def test_dump_started_before_a_prune_contains_the_carried_jobs(stage: Stage) -> None:
    """pg_dump takes its snapshot first and reads the tables later. A prune may run in between."""
    claimer, dump, leader = await stage.actors(3)
    jobs = await fill_and_close(claimer, jobs=3)
    await claimer.claim(limit=1)
    async with dump.conn.transaction():
        await take_snapshot(dump)
        assert await leader.prune() == "pinned"
        states = {job: place.state for job, place in (await dump.audit()).items()}
        assert states == dict(zip(jobs, ["running", "available", "available"], strict=True))
        assert await leader.prune() == "pinned"
    assert await leader.prune() == "pruned"
    assert await claimer.claim_ids() == jobs[1:]
    await stage.audit()


async def test_dump_of_another_role_prevents_the_prune(stage: Stage) -> None:
    """The server hides most columns of other roles' sessions from an ordinary role."""
    claimer, dump, leader = await stage.actors(3)
    await fill_and_close(claimer)
    await leader.conn.execute("ALTER FUNCTION awa.is_pinned SECURITY DEFINER")
    await leader.conn.execute("ALTER FUNCTION awa.is_pinned OWNER TO pg_read_all_data")
    async with dump.conn.transaction():
        await take_snapshot(dump)
        assert await leader.prune() == "pinned"
    assert await leader.prune() == "pruned"


async def test_dump_started_before_a_job_left_its_slot_contains_the_job(stage: Stage) -> None:
    """Nothing needs to be carried now, but the dump's snapshot still needs the rows."""
    claimer, dump, leader = await stage.actors(3)
    moved, ended = await fill_and_close(claimer, jobs=2)
    async with dump.conn.transaction():
        await take_snapshot(dump)
        assert await claimer.move([moved], "other") == {moved: "moved"}
        await claimer.finish(await claimer.claim())
        assert await leader.prune() == "pinned"
        queues = {job: place.queue for job, place in (await dump.audit()).items()}
        assert queues == {moved: "default", ended: "default"}
    assert await leader.prune() == "pruned"
    await stage.audit()


async def test_transaction_started_after_a_slot_was_retired_does_not_prevent_its_prune(
    stage: Stage,
) -> None:
    """Its snapshot lists an older running transaction, but it shows all carried jobs."""
    claimer, writer, reader, leader = await stage.actors(4)
    jobs = await fill_and_close(claimer, jobs=2)
    async with writer.conn.transaction():
        await writer.fetch("SELECT pg_current_xact_id()")
        assert [await leader.prune_step() for _ in ("retire", "see")] == ["more", "more"]
        async with reader.conn.transaction():
            await take_snapshot(reader)
            assert await leader.prune() == "pruned"
            assert sorted(await reader.audit()) == jobs
    await stage.audit()


async def test_slot_is_not_truncated_in_the_transaction_that_retires_it(stage: Stage) -> None:
    """A reader that began before the commit would not see the carried jobs."""
    claimer, dump, leader = await stage.actors(3)
    jobs = await fill_and_close(claimer)
    async with stage.until_end() as dumping:
        async with leader.conn.transaction():
            assert {await leader.prune_step() for _ in range(4)} == {"more"}
            await dumping.enter_async_context(dump.conn.transaction())
            await take_snapshot(dump)
        assert await leader.prune() == "pinned"
        assert sorted(await dump.audit()) == jobs
    await stage.audit()


async def test_job_written_late_into_a_retired_slot_is_carried(stage: Stage) -> None:
    """The insert read which slot was open, and wrote its row after that slot had been retired."""
    claimer, producer, leader = await stage.actors(3)
    await claimer.enqueue()
    await claimer.finish(await claimer.claim())
    await stage.rewrite([SLEEPY_ENQUEUE])
    sleeping = producer.stopped_at(
        "enqueue.in_insert", producer.fetch("SELECT awa.enqueue('late')")
    )
    async with sleeping as enqueue:
        assert await leader.rotate() == "rotated"
        assert await leader.prune() == "pinned"
    (job,) = enqueue.result()
    assert await leader.prune() == "pruned"
    assert await claimer.claim_ids() == [job]
    await stage.audit()


async def test_heads_are_carried_in_steps_of_at_most_500_locks(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    await claimer.fetch(ONE_JOB_IN_EACH, LANES)
    for number in range(LANES):
        await claimer.claim_ids(queue=f"lane {number}")
    assert await leader.rotate() == "rotated"
    before = await all_heads(leader)
    for carried in (500, LANES):
        async with leader.conn.transaction():
            assert await leader.prune_step() == "more"
            (locks,) = await leader.fetch(LANE_LOCKS, leader.pid)
            assert locks <= 500
        (headed,) = await leader.fetch("SELECT cardinality(awa.lanes_headed_in(0, NULL))")
        assert headed == LANES - carried
    assert await leader.prune() == "pruned"
    assert await all_heads(leader) == before
    await stage.audit()


async def take_snapshot(actor: Actor) -> None:
    """Start a transaction that sees the database as it is now."""
    await actor.conn.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    await actor.fetch("SELECT count(*) FROM pg_class")


async def all_heads(actor: Actor) -> list[tuple[object, ...]]:
    """Return the head of each lane."""
    cursor = await actor.conn.execute(
        "SELECT lane_id, claim_no, cursor, owed::text, seen::text FROM awa.lane_heads ORDER BY 1"
    )
    return await cursor.fetchall()
