"""A sequential job keeps its turn while its handler outlives its attempt."""

import threading

import pytest

import awa
from tests.fixtures.waiting import eventually


class Plans:
    """Two jobs of one key. The handler of the first stays in its thread until it is let go."""

    def __init__(self, client, **options):
        self.started, self.may_end, self.writes = threading.Event(), threading.Event(), []

        @client.task(kind="set_plan", concurrency_key="account", max_attempts=1, **options)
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
async def test_key_waits_for_a_thread_after_its_attempt(client, world, plans, caplog, end):
    jobs = plans(sequential="continue")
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


async def test_deadline_frees_a_key_without_order(client, plans):
    jobs = plans()
    _, second = await jobs.enqueue()
    await client.start(["default"])
    await eventually(jobs.started.is_set)
    client._node.worker.stop_at_deadline(*client._node.worker.running())
    await client.result(second)
    assert jobs.writes == ["pro"]


async def test_key_waits_briefly_for_a_thread_that_a_shutdown_gives_up(client, world, plans):
    jobs = plans(sequential=True)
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
