"""Branches overlap, and every outcome that they see stays as it was."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

import awa
from awa.testing import drain, run_job
from tests.workflows.shop import later


async def test_steps_of_a_gather_overlap(offline):
    meeting = asyncio.Barrier(3)

    async def meet(n: int) -> int:
        await meeting.wait()
        return n

    @offline.workflow
    async def flow():
        return await awa.gather(awa.step(meet, n) for n in range(3))

    assert (await run_job(offline, flow)).returned == [0, 1, 2]


async def test_branches_can_share_a_queue_and_a_future_and_wait_outside(offline):
    @offline.workflow
    async def flow():
        items, last = asyncio.Queue(), asyncio.get_running_loop().create_future()

        async def consume():
            return [await items.get(), await items.get(), await last]

        async def produce():
            for n in range(2):
                await asyncio.sleep(0.001)
                items.put_nowait(await awa.step(abs, -n))
            last.set_result("end")

        return (await awa.gather(consume(), produce()))[0]

    assert (await run_job(offline, flow)).returned == [0, 1, "end"]


@asynccontextmanager
async def wrapped(seconds):
    async with asyncio.timeout(seconds) as limit:
        yield limit


@pytest.mark.parametrize("branches", [0, 3])
async def test_step_that_a_timeout_has_cancelled_stays_cancelled(offline, branches):
    began, limits = [], {}

    async def hang(n: int) -> None:
        began.append(n)
        limits[n].reschedule(0)
        await asyncio.Event().wait()

    async def quote(n):
        try:
            async with asyncio.timeout(3600), asyncio.timeout(3600) as limits[n]:
                await awa.step(hang, n)
        except TimeoutError:
            return await awa.step(str, limits[n].expired())

    @offline.workflow
    async def flow():
        return await awa.gather(map(quote, range(branches))) if branches else [await quote(0)]

    assert (await run_job(offline, flow)).returned == ["True"] * max(branches, 1)
    assert sorted(began) == list(range(max(branches, 1)))


async def test_worker_records_the_timeout_of_a_step(client):
    began, limits = [], {}

    async def hang() -> None:
        began.append(1)
        limits[0].reschedule(0)
        await asyncio.Event().wait()

    @client.workflow
    async def flow():
        try:
            async with asyncio.timeout(3600) as limits[0]:
                await awa.step(hang)
        except TimeoutError:
            return await fallback.run()

    @client.task
    async def fallback() -> str:
        return "post"

    await client.start(["default"])
    assert (await client.result(await flow.enqueue(), timeout=60), began) == ("post", [1])


async def test_timeout_inside_a_context_manager_is_recorded(offline):
    began, limits = [], {}

    async def hang() -> None:
        began.append(1)
        limits[0].reschedule(0)
        await asyncio.Event().wait()

    @offline.workflow
    async def flow():
        with suppress(TimeoutError):
            async with wrapped(3600) as limits[0]:
                await awa.step(hang)
        return await awa.step(len, began[:0])

    assert ((await run_job(offline, flow)).returned, began) == (0, [1])


@pytest.mark.parametrize("new_calls", ["run", "stop"])
async def test_terminal_error_in_a_branch_runs_once_until_the_workflow_is_retried(
    client, new_calls
):
    tries = []

    async def charge() -> None:
        tries.append(1)
        if len(tries) == 1:
            raise awa.TerminalError("declined")

    @client.task
    async def pack() -> None: ...

    async def pack_twice():
        await pack.run()
        await pack.run()

    @client.workflow(new_calls=new_calls)
    async def flow():
        await awa.gather(awa.step(charge), pack_twice())

    job = await flow.enqueue()
    assert ((await drain(client))[-1].job.state, tries) == ("failed", [1])
    await client.retry(job.id)
    assert ((await drain(client))[-1].job.state, tries) == ("completed", [1, 1])


@pytest.mark.parametrize("late", ["slow", "default"])
async def test_winner_stays_when_a_deploy_adds_a_step_before_the_race(client, late):
    orders, version = [], 1

    async def added(queue: str) -> None:
        await asyncio.sleep(0.1 if queue == late else 0)  # either step may end first

    @client.task
    async def ask() -> None: ...

    @client.workflow(new_calls="run")
    async def flow():
        chosen = []

        async def offer(queue):
            if version > 1:
                await awa.step(added, queue)
            await ask.options(queue=queue).run()
            if not chosen:
                chosen.append(queue)
                await awa.step(orders.append, queue)

        await awa.gather(offer("slow"), offer("default"))
        return chosen

    job = await flow.enqueue()
    await drain(client)
    version = 2
    for queue in ("slow", "default"):
        await drain(client, queue, reraise=True)
    assert await client.result(job, timeout=0) == orders == ["default"]


@pytest.mark.parametrize("uses_result", [False, True])
async def test_workflow_that_has_refunded_does_not_ship(client, uses_result):
    effects, address = [], {}

    @client.workflow
    async def flow():
        try:
            label = await awa.step(effects.append, address["zip"])
            return bool(label) if uses_result else None
        except KeyError:
            await awa.step.options(name="refund")(effects.append, "refund")
            raise

    await flow.enqueue()
    await drain(client, now=later())  # the backoff can't pass
    address["zip"] = "ship"
    ran = await drain(client, now=later(seconds=3))
    assert (ran[0].exception.step, effects) == ("refund#1", ["refund"])


async def test_progress_gives_the_attempts_back(client):
    failed = set()

    async def bill(month: int) -> None:
        if month not in failed:
            failed.add(month)
            raise ConnectionError

    @client.workflow(max_attempts=2)
    async def flow():
        for month in range(3):
            await awa.step(bill, month)

    await flow.enqueue()
    ran = await drain(client, now=later(hours=1))
    assert [(one.job.state, one.job.attempt) for one in ran] == [
        *[("retryable", 1)] * 3,
        ("completed", 2),
    ]


async def test_many_branches_start_in_few_statements(client, conn, monkeypatch):
    monkeypatch.setattr("awa.workflows.running.store.BATCH_MAX_CHILDREN", 10)

    @client.task(queue="elsewhere")
    async def work(n: int) -> None: ...

    async def branch(n):
        await work.run(n)

    @client.workflow
    async def flow():
        await awa.gather(map(branch, range(30)))

    await flow.enqueue()
    await drain(client, "default", reraise=True)
    query = """SELECT count(*), count(DISTINCT j.created_at) FROM awa.workflow_steps s
                 JOIN awa.jobs j ON j.id <@ s.children
                WHERE s.key = format('branch#%s/work#1', (j.args ->> 'n')::int + 1)"""
    assert await (await conn.execute(query)).fetchone() == (30, 1)


async def test_no_way_to_enqueue_in_the_body_is_repeated(client, conn):
    @client.task(queue="elsewhere")
    async def mail() -> None: ...

    async def in_transaction():
        async with client.transaction() as tx:
            await tx.insert(mail.draft())

    ways = [
        lambda: client.insert(mail.draft()),
        lambda: client.insert_many([mail.draft()]),
        lambda: awa.bridge.insert_job(conn, mail.draft()),
        in_transaction,
        lambda: asyncio.to_thread(mail.enqueue_sync),
    ]

    @client.workflow
    async def flow(way: int, goes_on: bool):
        await awa.step(abs, way)
        with suppress(Exception):
            await ways[way]()
        if goes_on:
            await awa.step(abs, way)

    await flow.enqueue_many([(way, True) for way in range(len(ways))])
    errors = [str(one.exception) for one in await drain(client, "default")]
    assert ["again in each replay" in error for error in errors] == [True] * len(ways)
    await flow.enqueue_many([(way, False) for way in range(4)])
    assert [one.outcome for one in await drain(client, "default")] == ["completed"] * 4
    assert len(await client.list_jobs(kind="mail")) == 8
