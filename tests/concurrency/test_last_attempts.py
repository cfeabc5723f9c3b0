"""The end of an attempt against its bulk cancellation, and against the undo of that."""

from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from tests.batch.kit import Row
from tests.concurrency.runners import Leader, leading
from tests.concurrency.stage import Stage

ENDING = "finish.after_locks"


async def listed(leader: Leader, operation: Row) -> Row:
    while operation["state"] != "running":
        assert await leader.runner.step()
        operation = await leader.sums(operation)
    return operation


async def test_attempt_that_fails_during_the_chunk_gets_no_other(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        (job,) = await worker.enqueue()
        claimed = await worker.claim()
        operation = await listed(leader, await submit(leader.conn, "cancel", {"ids": [job]}, {}))
        async with stage.until_end() as end, leader.in_a_chunk("last_attempts.after_locks"):
            ending = await end.enter_async_context(
                worker.blocked(worker.finish(claimed, "retried"))
            )
        assert ending.result() == {job: "cancelled"}
        await leader.to_end()
        assert (await leader.sums(operation))["totals"] == {"processed": {"changed": 1}}
    await stage.audit()


async def test_attempt_that_fails_just_before_the_chunk_is_cancelled_by_it(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        (job,) = await worker.enqueue()
        claimed = await worker.claim()
        operation = await listed(leader, await submit(leader.conn, "cancel", {"ids": [job]}, {}))
        async with (
            stage.until_end() as end,
            worker.stopped_at(ENDING, worker.finish(claimed, "retried")) as ending,
        ):
            await end.enter_async_context(leader.blocked())
        assert ending.result() == {job: "retryable"}
        await leader.to_end()
        assert (await leader.sums(operation))["processed"] == 1
        assert await worker.state(job) == "cancelled"
    await stage.audit()


async def test_undo_restores_a_job_that_is_cancelled_during_its_chunk(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        (job,) = await worker.enqueue()
        claimed = await worker.claim()
        operation = await submit(leader.conn, "cancel", {"ids": [job]}, {})
        await leader.to_end()
        back = await listed(leader, await undo(leader.conn, operation["id"]))
        async with (
            stage.until_end() as end,
            worker.stopped_at(ENDING, worker.finish(claimed, "retried")) as ending,
        ):
            await end.enter_async_context(leader.blocked())
        assert ending.result() == {job: "cancelled"}
        await leader.to_end()
        assert (await leader.sums(back))["totals"] == {"processed": {"changed": 1}}
        assert await worker.state(job) == "retryable"
    await stage.audit()
