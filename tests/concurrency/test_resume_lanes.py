"""Jobs that a shutdown has stopped go first, in a lane that claims read only while it is needed."""

import pytest

from awa.core.engine.working.claim import ClaimedJob
from tests.concurrency.stage import Actor, Stage

RESUMES = {"_awa_resumes": {"goes_first": True, "continues": False}}
GOES_LAST = {"_awa_resumes": {"goes_first": False, "continues": True}}
RESUMES_IN_1_1 = {"_awa_resumes": True}
READ_LANES = "SELECT count(*) FROM awa.lanes WHERE NOT is_closed"


async def with_empty_resume_lane(worker: Actor) -> ClaimedJob:
    """Return a running job from a resume lane that is still open."""
    await worker.enqueue()
    await worker.finish(await worker.claim(), "returned", metadata=RESUMES)
    (job,) = await worker.claim()
    return job


@pytest.mark.parametrize("resumes", [RESUMES, RESUMES_IN_1_1], ids=["today", "1.1.0"])
async def test_stopped_jobs_go_first_and_unstarted_ones_last(stage: Stage, resumes) -> None:
    (worker,) = await stage.actors(1)
    ids = await worker.enqueue(6)
    unstarted, interrupted, at_checkpoint = await worker.claim(3)
    await worker.finish([unstarted], "returned")
    await worker.finish([interrupted], "returned", metadata=resumes)
    await worker.finish([at_checkpoint], "snoozed", delay_s=0.0, metadata=resumes)
    await worker.promote()
    (urgent,) = await worker.enqueue(priority=1)
    order = [job for _ in range(7) for job in await worker.claim_ids(1)]
    assert order == [urgent, *ids[1:], ids[0]]
    await stage.audit()


@pytest.mark.parametrize("outcome", ["returned", "snoozed"])
async def test_job_that_goes_last_leaves_the_resume_lane(stage: Stage, outcome) -> None:
    (worker,) = await stage.actors(1)
    job = await with_empty_resume_lane(worker)
    (other,) = await worker.enqueue()
    await worker.finish([job], outcome, delay_s=0.0, metadata=GOES_LAST)
    await worker.promote()
    assert await worker.claim_ids(1) + await worker.claim_ids(1) == [other, job.job_id]
    await stage.audit()


async def test_retry_of_a_resumed_job_goes_last(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    job = await with_empty_resume_lane(worker)
    (other,) = await worker.enqueue()
    await worker.finish([job], "retried", delay_s=0.0)
    await worker.promote()
    assert await worker.claim_ids(1) == [other]


async def test_worker_that_does_not_know_the_kind_leaves_the_job_first(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    job = await with_empty_resume_lane(worker)
    await worker.enqueue()
    error = {"error": "no handler", "kind": "UnknownJobKind"}
    await worker.finish([job], "snoozed", delay_s=0.0, error=error)
    await worker.promote()
    assert await worker.claim_ids(1) == [job.job_id]


async def test_claims_read_one_lane_again_until_the_next_interruption(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    job = await with_empty_resume_lane(worker)
    for _ in range(3):
        assert await worker.claim() == []
        assert await worker.fetch(READ_LANES) == (1,)
        await worker.finish([job], "returned")
        again = await worker.claim()
        assert [each.job_id for each in again] == [job.job_id]
        (job,) = again
    assert await worker.fetch("SELECT max(lane_id) - min(lane_id) FROM awa.lanes") == (1,)
    await stage.audit()


async def test_job_that_has_lost_its_key_does_not_enter_a_closed_lane(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    job = await with_empty_resume_lane(worker)
    await worker.conn.execute("UPDATE awa.ready_entries SET metadata = NULL")
    await worker.claim()
    await worker.finish([job], "returned")
    assert await worker.claim_ids() == [job.job_id]


async def test_lane_stays_open_while_a_job_enters(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    job = await with_empty_resume_lane(worker)
    await other.conn.execute("SET lock_timeout = '1 s'")  # a claim never waits
    async with worker.conn.transaction():
        await worker.finish([job], "returned")
        assert await other.claim() == []
    assert await other.claim_ids() == [job.job_id]


async def test_lane_stays_open_if_a_job_has_just_entered(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    job = await with_empty_resume_lane(worker)
    async with other.stopped_at("close_lane.before_lock", other.claim(0)):
        await worker.finish([job], "returned")
    assert await other.claim_ids() == [job.job_id]


async def test_job_waits_for_the_claim_that_closes_its_lane(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    job = await with_empty_resume_lane(worker)
    async with stage.until_end() as go_on, other.conn.transaction():
        await other.claim()
        await go_on.enter_async_context(worker.blocked(worker.finish([job], "returned")))
    assert await other.claim_ids() == [job.job_id]
    await stage.audit()
