"""A cancellation holds for the descendants that were running, and pages offer what will work."""

from dataclasses import dataclass

import psycopg
import pytest

import awa
from awa.testing import drain
from tests.batch.kit import a_runtime, claim_jobs, value
from tests.workflows.shop import open_shop
from tests.workflows.windows import paid, with_batch

pytestmark = pytest.mark.storage

OUTCOMES = ["retried", "snoozed", "returned", "waiting"]


@dataclass
class Refund:
    order: int


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield with_batch(shop)


async def start_child(shop, queue="work"):
    """Claim a job, and return a function that ends its attempt and returns the job's new state."""
    runtime = await a_runtime(shop.conn)
    (job,) = await claim_jobs(shop.conn, queue, 1, runtime)
    attempt = [runtime, job.lane_id, job.claim_no, job.lane_seq]

    async def end(outcome):
        callbacks = None
        if outcome == "waiting":
            query = """INSERT INTO awa.callbacks (job_id, lane_id, claim_no, lane_seq, attempt,
                           queue, kind, attempted_at, timeout_s, expires_at)
                       VALUES (%s, %s, %s, %s, 1, 'work', 'charge', now(), 3600, now() + '1 h')
                       RETURNING ARRAY[callback_id]"""
            callbacks = await value(shop.conn, query, job.job_id, *attempt[1:])
        query = """SELECT state FROM awa.finish(
                       %s, ARRAY[%s::int], ARRAY[%s::bigint], ARRAY[%s::bigint], ARRAY[%s::text],
                       ARRAY[0::float8], p_callbacks => %s::uuid[])"""
        reported = await value(shop.conn, query, *attempt, outcome, callbacks)
        assert await shop.state(job.job_id) == reported
        return reported

    return end


@pytest.mark.parametrize("options", [{}, {"concurrency_key": "key"}])
@pytest.mark.parametrize("outcome", OUTCOMES)
async def test_child_that_would_wait_again_is_cancelled_with_its_attempt(shop, outcome, options):
    shop.options = options
    job = await shop.started(shop.batch, 3)
    end = await start_child(shop)
    cancel = await shop.operate("cancel", {"ids": [job]})
    await shop.lead()
    assert await end(outcome) == "cancelled"
    assert await value(shop.conn, "SELECT count(*) FROM awa.concurrency_admissions") == 0

    await shop.undo(cancel)
    await shop.lead()
    if outcome == "waiting":
        assert await shop.state((await shop.ids("charge"))[0]) == "waiting_external"
    else:
        assert await shop.result(job) == paid(3)


@pytest.mark.parametrize("outcome", OUTCOMES)
@pytest.mark.parametrize("history", ["none", "undone"])
async def test_child_of_a_workflow_that_goes_on_waits_again(shop, outcome, history):
    job = await shop.started(shop.batch, 1)
    end = await start_child(shop)
    if history == "undone":
        await shop.undo(await shop.operate("cancel", {"ids": [job]}))
    assert await end(outcome) != "cancelled"


async def test_child_that_completes_after_the_cancellation_keeps_its_end(shop):
    job = await shop.started(shop.batch, 1)
    end = await start_child(shop)
    await shop.client.cancel(job)
    assert await end("completed") == "completed"


async def test_child_of_a_crashed_worker_is_not_rescued_for_a_cancelled_workflow(shop):
    job = await shop.started(shop.batch, 1)
    await start_child(shop)
    await shop.client.cancel(job)
    await shop.conn.execute(
        """SELECT awa.finish(NULL, ARRAY[lane_id], ARRAY[claim_no], ARRAY[lane_seq], '{retried}')
             FROM awa.running_attempts(%s)""",
        [await shop.ids("charge")],
    )
    assert await shop.states("charge") == {"cancelled": 1}


async def test_grandchild_is_cancelled_with_its_attempt(shop):
    job = await shop.started(shop.batch, 1, True)
    end = await start_child(shop)
    await shop.client.cancel(job)
    await shop.lead()
    await shop.lead()
    assert await end("returned") == "cancelled"


async def test_loser_of_a_race_is_cancelled_with_its_attempt(shop):
    @shop.client.workflow
    async def flow() -> int:
        return (await awa.first(shop.charge.run(0), awa.receive("stop")))[0]

    job = await shop.started(flow)
    end = await start_child(shop)
    await shop.client.signal(job, "stop")
    await drain(shop.client, "default")
    assert await end("returned") == "cancelled"
    assert (await shop.result(job), shop.ran) == (1, [])


async def test_report_of_the_progress_does_not_let_a_child_return(shop, database_url):
    job = await shop.started(shop.batch, 3)
    end = await start_child(shop)
    await shop.client.cancel(job)
    async with await psycopg.AsyncConnection.connect(database_url) as other:
        await other.execute("SELECT awa.report_gathers(ARRAY[%s::bigint])", [job])
        assert await end("returned") == "cancelled"
        await shop.lead()
    await shop.lead()
    assert (await shop.client.get_job(job)).progress["failed"] == 3


@pytest.mark.parametrize("nested", [False, True])
async def test_worker_that_starts_before_a_leader_runs_no_descendant(shop, nested):
    job = await shop.started(shop.batch, 3, nested)
    await shop.client.cancel(job)
    bystander = await shop.charge.enqueue(10)
    await shop.client.start([("work", 1)], roles={"worker"})
    await shop.client.result(bystander, timeout=60)
    assert shop.ran == ["charge 10"]


@pytest.mark.parametrize("calls", ["children", "branches", "sleeps"])
async def test_progress_of_a_cancelled_workflow_follows_its_children(shop, calls):
    async def branch(n):
        await (awa.sleep(3600) if calls == "sleeps" and n else shop.charge.run(n))

    @shop.client.workflow
    async def flow() -> None:
        await awa.gather(map(shop.charge.run if calls == "children" else branch, range(6)), limit=2)

    async def message():
        await shop.lead()
        return (await shop.client.get_job(job)).progress["message"]

    job = await shop.started(flow)
    end = await start_child(shop)
    cancel = await shop.operate("cancel", {"ids": [job]})
    assert await message() == "5 of 6 calls have ended"
    await end("returned")
    assert await message() == "6 of 6 calls have ended"
    await shop.undo(cancel)
    assert await message() == "0 of 6 calls have ended"


async def test_cancelled_workflow_keeps_its_own_progress(shop):
    @shop.client.workflow
    async def flow(job: awa.Job) -> None:
        job.set_progress(10)
        await awa.gather(map(shop.charge.run, range(2)))

    job = await shop.started(flow)
    await shop.client.cancel(job)
    await shop.lead()
    assert (await shop.client.get_job(job)).progress["percent"] == 10


@pytest.mark.parametrize("queue", [None, "urgent"])
async def test_on_cancel_job_gets_the_published_options(shop, database_url, queue):
    @shop.client.workflow(tags=["shop"])
    async def deliver() -> None:
        await awa.on_cancel(awa.Draft(Refund(7), kind="pay_back", queue=queue))
        await awa.receive("delivered")

    async with awa.AsyncClient(database_url) as payments:

        @payments.task(Refund, kind="pay_back", queue="payments", priority=1, tags=["o-{order}"])
        async def pay_back(job: awa.Job[Refund]) -> None: ...

        await payments.start(["idle"], roles={"worker"})
        job = await shop.started(deliver)
    await shop.client.retry(job)  # a replay recognizes the completed entry
    await drain(shop.client, "default", reraise=True)
    await shop.client.cancel(job)
    await shop.lead()
    (refund,) = await shop.client.list_jobs(kind="pay_back")
    assert (refund.queue, refund.priority) == (queue or "payments", 1)
    assert list(refund.tags) == ["shop", "o-7"]


@pytest.mark.server
@pytest.mark.parametrize("compensates", [False, True])
async def test_page_offers_a_retry_after_a_cancellation_only_if_it_works(
    shop, console, compensates
):
    @shop.client.workflow
    async def flow() -> None:
        if compensates:
            await awa.on_cancel(shop.charge.draft(9))
        await shop.charge.run(0)

    job = await shop.started(flow)
    page = await console.get(f"/jobs/{job}")
    assert not page.says("Reschedule")
    page = await console.submit(page, "/cancel")
    assert page.says("To run it after all, retry it") is not compensates
    await shop.lead()
    page = await console.get(f"/jobs/{job}")
    assert page.says("its on_cancel jobs were enqueued") is compensates
    child = await console.get(f"/jobs/{(await shop.ids('charge'))[0]}")
    assert child.says(f"workflow {job} is cancelled")
    if not compensates:
        await console.submit(page, "/retry")
        assert await shop.result(job) is None


@pytest.mark.server
async def test_actions_of_a_child_follow_its_workflow(shop, api):
    async def actions(job_id):
        return (await api.get(f"/api/jobs/{job_id}")).json()["actions"]

    _, unhandled = await shop.failed()
    assert (await actions(unhandled))["retry"] is None
    shop.broken = {0}
    await shop.result(await shop.started(shop.careful, True))
    assert "has handled the failure" in (await actions((await shop.ids("charge"))[-1]))["retry"]
    await shop.started(shop.batch, 3)
    assert (await actions((await shop.ids("charge"))[-1]))["reschedule"] is None
