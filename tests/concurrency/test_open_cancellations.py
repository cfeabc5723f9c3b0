"""A cancellation in the application's open transaction holds up its job, and no waiting other."""

import pytest

import awa
from tests.concurrency.stage import Actor, Stage


async def two_due_jobs(worker: Actor, state: str) -> list[int]:
    if state == "scheduled":
        return await worker.enqueue(2, run_at=await worker.now(later_s=60))
    ids = await worker.enqueue(2)
    if state == "retryable":
        await worker.finish(await worker.claim(), "retried", delay_s=60.0)
    return ids


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize("state", ["available", "scheduled", "retryable"])
async def test_jobs_behind_start_while_the_transaction_is_open(
    stage: Stage, client: awa.AsyncClient, state: str, *, commits: bool
) -> None:
    worker, shop = await stage.actors(2)
    await worker.conn.execute("SET lock_timeout = '1ms'")  # any wait is an error
    job, behind = await two_due_jobs(worker, state)
    assert await worker.state(job) == state
    later = await worker.now(later_s=3600)
    async with shop.conn.transaction(force_rollback=not commits):
        await client.cancel(job, connection=shop.conn)
        await worker.promote(later)
        claimed = await worker.claim()
        assert [one.job_id for one in claimed] == [behind]
        assert (await worker.heartbeat(claimed)).alive
        assert await worker.finish(claimed) == {behind: "completed"}
        await worker.advance()
        await worker.rescue()
        await worker.rotate()
        assert await worker.claim_ids() == []
    await worker.promote(later)
    assert await worker.claim_ids() == ([] if commits else [job])
    await stage.audit()


@pytest.mark.parametrize("commits", [True, False])
async def test_end_of_a_running_job_waits_for_the_transaction(
    stage: Stage, client: awa.AsyncClient, *, commits: bool
) -> None:
    worker, shop = await stage.actors(2)
    (job,) = await worker.enqueue()
    claimed = await worker.claim()
    async with stage.until_end() as go_on, shop.conn.transaction(force_rollback=not commits):
        assert (await client.cancel(job, connection=shop.conn)).state == "cancelled"
        finishing = await go_on.enter_async_context(worker.blocked(worker.finish(claimed)))
    assert finishing.result() == ({} if commits else {job: "completed"})
    assert await worker.state(job) == ("cancelled" if commits else "completed")
    await stage.audit()


@pytest.mark.parametrize("commits", [True, False])
async def test_permit_of_a_key_is_passed_on_with_the_commit(
    stage: Stage, client: awa.AsyncClient, *, commits: bool
) -> None:
    worker, shop = await stage.actors(2)
    await worker.conn.execute("SET lock_timeout = '1ms'")
    job, same_key = await client.insert_many([{}, {}], kind="k", concurrency_key="order-7")
    other = await client.insert({}, kind="k", concurrency_key="order-8")
    async with shop.conn.transaction(force_rollback=not commits):
        await client.cancel(job, connection=shop.conn)
        await worker.admit()
        assert await worker.claim_ids() == [other.id]
    assert await worker.claim_ids() == [same_key.id if commits else job.id]
    await stage.audit()
