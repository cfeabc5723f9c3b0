"""A job keeps its concurrency key while its handler outlives its attempt."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import awa
from tests.fixtures.waiting import eventually


class Plans:
    """Two jobs of one key. The handler of the first stays in its thread until it is let go."""

    def __init__(self, client, max_attempts=1, **options):
        self.started, self.may_end, self.writes = threading.Event(), threading.Event(), []

        @client.task(
            kind="set_plan", concurrency_key="account", max_attempts=max_attempts, **options
        )
        def set_plan(plan: str) -> None:
            if plan == "trial":
                self.started.set()
                self.may_end.wait(120)
            self.writes.append(plan)

        self.task = set_plan

    async def enqueue(self, queue="default"):
        return await self.task.options(queue=queue).enqueue("trial"), await self.task.enqueue("pro")


@pytest.fixture
def plans(client):
    made = []
    yield lambda **options: made.append(Plans(client, **options)) or made[-1]
    for one in made:
        one.may_end.set()


async def is_parked(world, job):
    await world.admit()
    parked = "SELECT count(*) FROM awa.parked_jobs WHERE job_id = %s"
    return await world.fetch(parked, job.id) == (1,)


@pytest.mark.parametrize("end", ["worker's deadline", "leader's deadline", "cancellation"])
@pytest.mark.parametrize("sequential", ["continue", False])
async def test_key_waits_for_a_thread_after_its_attempt(
    client, world, plans, caplog, *, end, sequential
):
    jobs = plans(sequential=sequential)
    first, second = await jobs.enqueue("timed")
    await client.start(["default", {"queue": "timed", "deadline_seconds": 3_600}], roles={"worker"})
    await eventually(jobs.started.is_set)
    if end == "cancellation":
        await client.cancel(first.id)
    elif end == "leader's deadline":
        await world.conn.execute("UPDATE awa.runtimes SET suspects = NULL")
        await world.conn.execute("SELECT awa.rescue(1e6, 10, now() + interval '2 hours')")
    else:
        worker = client._node.worker
        worker.stop_at_deadline(*worker.running())
    await eventually(lambda: "later jobs of its key wait until it returns" in caplog.text)
    await client.wait_job(first)
    assert await is_parked(world, second)
    jobs.may_end.set()
    await client.result(second)
    assert jobs.writes == ["trial", "pro"]


@pytest.mark.parametrize("end", ["erasure", "parent"])
async def test_key_waits_for_a_thread_after_an_indirect_cancellation(client, world, plans, end):
    jobs = plans()

    @client.workflow
    async def sign_up() -> None:
        await jobs.task.run("trial")

    await client.start(["default"])
    first = await (sign_up.enqueue() if end == "parent" else jobs.task.enqueue("trial"))
    await eventually(jobs.started.is_set)
    second = await jobs.task.enqueue("pro")
    await client.cancel(first.id)
    if end == "erasure":
        erasure = await client.submit_batch_operation("erase", {}, filter={"ids": [first.id]})
        assert (await client.wait_batch_operation(erasure["id"]))["processed"] == 1
    else:
        await eventually(lambda: any(a.is_unwanted or a.ended for a in running(client)))
    assert await is_parked(world, second)
    jobs.may_end.set()
    await client.result(second)
    assert jobs.writes == ["trial", "pro"]


def running(client):
    return client._node.worker.running()


@pytest.mark.parametrize("pool", [None, ThreadPoolExecutor(2)], ids=["default pool", "own pool"])
@pytest.mark.parametrize("limit", ["timeout", "wait_for"])
async def test_key_waits_for_the_thread_of_a_failed_async_handler(
    client, world, plans, limit, pool
):
    jobs = plans()

    @client.task(concurrency_key="account", max_attempts=1)
    async def set_plan_async() -> None:
        call = asyncio.get_running_loop().run_in_executor(pool, jobs.task, "trial")
        await asyncio.wait_for(call, 0.5 if limit == "wait_for" else None)

    first = await set_plan_async.options(timeout=0.5 if limit == "timeout" else 600).enqueue()
    second = await jobs.task.enqueue("pro")
    await client.start(["default"], roles={"worker"})
    assert (await client.wait_job(first)).state == "failed"
    await eventually(lambda: client._node.worker.status().key_kept_s > 0)
    assert await is_parked(world, second)
    jobs.may_end.set()
    await client.result(second)
    assert jobs.writes == ["trial", "pro"]


async def test_exception_named_like_an_interruption_does_not_stop_the_key(client, plans):
    class DeadlineExceeded(Exception):
        """As in gRPC."""

    @client.task(concurrency_key="account", max_attempts=1)
    async def call_service() -> None:
        raise DeadlineExceeded

    jobs = plans()
    await call_service.enqueue()
    second = await jobs.task.enqueue("pro")
    await client.start(["default"], roles={"worker"})
    await client.result(second, timeout=60)
    assert jobs.writes == ["pro"]


@pytest.mark.parametrize("sequential", ["continue", False])
@pytest.mark.parametrize("max_attempts", [1, 2])
async def test_key_waits_briefly_for_a_thread_that_a_shutdown_gives_up(
    client, world, plans, monkeypatch, *, sequential, max_attempts
):
    monkeypatch.setattr("awa.apps.worker.runtime.UNWIND_S", 0.01)
    jobs = plans(sequential=sequential, max_attempts=max_attempts)
    _, second = await jobs.enqueue()
    await client.start(["default"], roles={"worker"})
    await eventually(jobs.started.is_set)
    await client.shutdown(timeout=0)
    await world.conn.execute("UPDATE awa.runtimes SET ended_at = ended_at + interval '1 hour'")
    await world.finish(await world.claim())
    assert await is_parked(world, second)
    await world.conn.execute("UPDATE awa.runtimes SET ended_at = ended_at - interval '2 hours'")
    assert not await is_parked(world, second)


@pytest.mark.parametrize(
    ("sequential", "attempts", "until"),
    [(True, 1, "you retry or cancel it"), ("continue", 2, "it succeeds"), ("continue", 1, None)],
)
async def test_log_says_whether_later_jobs_wait(client, caplog, sequential, attempts, until):
    @client.task(concurrency_key="k", sequential=sequential, max_attempts=attempts, backoff=3_600)
    async def apply() -> None:
        raise awa.AwaError("staged")

    await apply.enqueue()
    await client.start(["default"], roles={"worker"})
    await eventually(lambda: "failed in attempt" in caplog.text)
    assert (f"later jobs of its key wait until {until or ''}" in caplog.text) == bool(until)
