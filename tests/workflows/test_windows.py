"""`awa.gather(…, limit=N)` keeps at most N calls under way, in their order."""

import asyncio

import psycopg
import pytest

import awa
from awa.testing import drain, run_job
from awa.workflows import waits
from awa.workflows.service import advance
from tests.batch.kit import value
from tests.workflows.shop import later, open_shop
from tests.workflows.windows import paid, under_way, with_batch


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield with_batch(shop)


class Gauge:
    def __init__(self):
        self.started, self.open, self.peak = [], set(), 0

    def enter(self, n):
        self.started.append(n)
        self.open.add(n)
        self.peak = max(self.peak, len(self.open))


@pytest.mark.parametrize("runner", ["worker", "drain", "run_job"])
@pytest.mark.parametrize("calls", ["workflows", "two kinds", "reversed", "branches", "mixed"])
async def test_at_most_the_limit_is_under_way(client, runner, calls):
    gauge, replays = Gauge(), []

    @client.task
    async def begin(n: int) -> None:
        gauge.enter(n)

    @client.task
    async def end(n: int) -> int:
        gauge.open.remove(n)
        return n

    async def branch(n: int) -> int:
        await begin.run(n)
        return await end.run(n)

    even, odd = (client.workflow(kind=kind)(branch) for kind in ("even", "odd"))

    @client.workflow
    async def flow() -> list[int]:
        replays.append(None)
        if calls == "reversed":
            return await awa.gather([even.run(n) for n in range(8, -1, -1)][::-1], limit=3)
        first = branch if calls == "branches" else even.run
        second = {"workflows": even.run, "two kinds": odd.run}.get(calls, branch)
        return await awa.gather(((second if n % 2 else first)(n) for n in range(9)), limit=3)

    if runner == "run_job":
        whole = lambda n: gauge.enter(n) or end(n)  # noqa: E731
        outcomes = {begin: begin, end: end, even: whole, odd: whole}
        assert (await run_job(client, flow.draft(), children=outcomes)).returned == list(range(9))
        assert gauge.peak <= 3
        return
    job = await flow.enqueue()
    await (drain(client, reraise=True) if runner == "drain" else client.start([("default", 20)]))
    assert await client.result(job, timeout=60) == list(range(9))
    assert gauge.peak <= 3
    assert all(position >= n - 2 for position, n in enumerate(gauge.started))
    if runner == "drain":
        assert gauge.peak == 3
    elif calls == "workflows":
        assert len(replays) == 2


async def test_large_gather_runs_in_order_and_leaves_no_window(shop):
    shop.limit = 5
    job = await shop.started(shop.batch, 2_100)
    assert await under_way(shop) == [0, 1, 2, 3, 4]
    await shop.client.start([("default", 5), ("work", 50)])
    assert await shop.client.result(job, timeout=100) == paid(2_100)
    for table in ("windows", "places"):
        assert await value(shop.conn, f"SELECT count(*) FROM awa.workflow_{table}") == 0


async def test_steps_take_turns(client):
    gauge = Gauge()

    async def work(n: int) -> None:
        gauge.enter(n)
        await asyncio.sleep(0)
        gauge.open.remove(n)

    @client.workflow
    async def flow() -> None:
        await awa.gather((awa.step(work, n) for n in range(7)), limit=2)

    await client.start(["default"])
    await client.result(await flow.enqueue(), timeout=60)
    assert (gauge.started, gauge.peak) == (list(range(7)), 2)


@pytest.mark.parametrize("limit", [0, -1, 1.5, True, "3"])
async def test_invalid_limit_is_refused(shop, limit):
    shop.limit = limit
    await shop.batch.enqueue(3)
    (ran,) = await drain(shop.client)
    assert (type(ran.exception), await shop.ids("charge")) == (awa.WorkflowError, [])


async def test_child_keeps_its_place_between_attempts(client):
    ran = []

    @client.task(backoff=60)
    async def flaky(n: int) -> None:
        ran.append(n)
        if len(ran) == 1:
            raise OSError

    @client.workflow
    async def flow() -> None:
        await awa.gather(map(flaky.run, range(3)), limit=1)

    await flow.enqueue()
    await drain(client)
    assert ran == [0]
    await drain(client, now=later(hours=1))
    assert ran == [0, 0, 1, 2]


async def test_child_keeps_its_own_delay(shop):
    shop.options = {"run_at": later(hours=1)}
    job = await shop.started(shop.batch, 3)
    await drain(shop.client)
    assert (shop.ran, await under_way(shop)) == ([], [0, 1])
    assert await shop.result(job, now=later(hours=2)) == paid(3)


@pytest.mark.parametrize("sequential", [False, True])
async def test_children_can_have_a_key_of_their_own(shop, sequential):
    shop.options = {"concurrency_key": "key", "sequential": sequential}
    shop.broken = {0} if sequential else set()
    job = await shop.started(shop.batch, 5)
    await drain(shop.client)
    if sequential:  # the failure halts the key, behind which two children have the places
        assert await under_way(shop) == [1, 2]
        shop.broken, shop.ran = set(), []
        await shop.client.retry((await shop.ids("charge"))[0])
    assert await shop.result(job) == paid(5)
    assert shop.ran == [f"charge {n}" for n in range(5)]


@pytest.mark.parametrize("nested", [False, True])
async def test_retry_of_the_workflow_keeps_to_the_limit(shop, nested):
    shop.broken = set(range(5))
    job = await shop.started(shop.batch, 5, nested)
    await drain(shop.client)
    assert (await shop.state(job), len(shop.ran)) == ("failed", 5)
    shop.broken = set()
    await shop.client.retry(job)
    await drain(shop.client, "default")
    assert await under_way(shop) == [0, 1]
    assert await shop.result(job) == paid(5)


@pytest.mark.parametrize("target", ["batch", "charge"])
async def test_bulk_retry_keeps_to_the_limit_and_can_be_undone(shop, target):
    shop.broken = set(range(5))
    await shop.started(shop.batch, 5)
    await drain(shop.client)
    retry = await shop.operate("retry", {"kind": target})
    await shop.lead()
    assert await under_way(shop) == [0, 1]
    await shop.undo(retry)
    assert await shop.states("charge") == {"failed": 5}


@pytest.mark.parametrize("nested", [False, True])
async def test_cancellation_starts_nothing_and_its_undo_keeps_to_the_limit(shop, nested):
    job = await shop.started(shop.batch, 5, nested)
    cancel = await shop.operate("cancel", {"ids": [job]})
    await drain(shop.client)
    assert (await shop.states("item" if nested else "charge"), shop.ran) == ({"cancelled": 5}, [])
    await shop.undo(cancel)
    await drain(shop.client, "default")
    assert await under_way(shop) == [0, 1]
    assert await shop.result(job) == paid(5)


async def test_cancelled_children_free_their_places_and_wait_again_after_an_undo(shop):
    job = await shop.started(shop.batch, 6)
    ids = await shop.ids("charge")
    cancel = await shop.operate("cancel", {"ids": ids[:3]})
    await shop.lead()
    assert await under_way(shop) == [3, 4]
    await shop.undo(cancel)
    await shop.lead()
    assert await under_way(shop) == [3, 4]
    assert await shop.result(job) == paid(6)
    assert shop.ran == [f"charge {n}" for n in (3, 4, 0, 1, 2, 5)]


async def test_erased_child_frees_its_place(shop):
    await shop.started(shop.batch, 4)
    await shop.operate("erase", {"ids": (await shop.ids("charge"))[:2]})
    await shop.lead()
    assert await under_way(shop) == [2, 3]


@pytest.mark.parametrize("shifts", [False, True])
async def test_rescheduled_children_keep_to_the_limit(shop, shifts):
    job = await shop.started(shop.batch, 4)
    waiting = (await shop.ids("charge"))[2:]
    spec = {"shift_seconds": 3600} if shifts else {"run_at": later(hours=1).isoformat()}
    assert (await shop.operate("reschedule", {"ids": waiting}, **spec))["processed"] == 2
    assert await under_way(shop) == [0, 1]
    await drain(shop.client)
    assert shop.ran == ["charge 0", "charge 1"]
    assert await shop.result(job, now=later(hours=2)) == paid(4)


async def test_child_that_an_operator_runs_now_takes_a_place(shop):
    await shop.started(shop.batch, 5)
    ids = await shop.ids("charge")
    await shop.client.retry(ids[4])
    await shop.client.cancel(ids[0])
    await shop.lead()
    assert await under_way(shop) == [1, 4]


async def test_waiting_child_says_why(shop):
    job = await shop.started(shop.batch, 3)
    (wait,) = (await waits(shop.conn, await shop.ids("charge"))).values()
    assert f"workflow {job} runs 2 calls" in wait["description"]


@pytest.mark.parametrize("command", ["show", "list"])
async def test_commands_say_that_a_child_waits_for_its_turn(shop, request, command):
    await shop.started(shop.batch, 3)
    last = await value(shop.conn, "SELECT max(id) FROM awa.jobs WHERE kind = 'charge'")
    search = str(last) if command == "show" else f"id:{last}"

    ran = await asyncio.to_thread(request.getfixturevalue("awa"), "job", command, search)

    assert "Waiting for its turn" in " ".join(ran.out.split())


@pytest.mark.parametrize("branches", [False, True])
@pytest.mark.parametrize(("old", "new"), [(2, 4), (2, 1), (2, None), (None, 2)])
async def test_open_gather_keeps_its_limit_after_a_deploy(shop, branches, old, new):
    async def branch(n):
        return await shop.charge.run(n)

    @shop.client.workflow
    async def flow() -> list[str]:
        call = branch if branches else shop.charge.run
        return await awa.gather(map(call, range(6)), limit=shop.limit)

    shop.limit = old
    job = await shop.started(flow)
    shop.limit = new
    await shop.client.retry(job)  # which replays it
    await drain(shop.client, "default", reraise=True)
    assert await under_way(shop) == list(range(old or 6))
    assert await shop.result(job, reraise=True) == paid(6)


async def test_retry_continues_failed_branches(shop):
    async def branch(n):
        result = await shop.charge.run(n)
        await awa.step(abs, 0)
        return result

    @shop.client.workflow
    async def flow() -> list[str]:
        return await awa.gather(map(branch, range(6)), limit=2)

    shop.broken = {0, 1, 2}
    job = await shop.started(flow)
    await drain(shop.client)
    assert (await shop.state(job), len(shop.ran)) == ("failed", 6)
    shop.broken, shop.ran = set(), []
    await shop.client.retry(job)
    assert await shop.result(job, reraise=True) == paid(6)
    assert len(shop.ran) == 3


async def test_failures_are_returned_in_their_places(shop):
    @shop.client.workflow
    async def flow() -> list[bool]:
        calls = map(shop.charge.run, range(4))
        results = await awa.gather(calls, limit=1, return_exceptions=True)
        return [isinstance(result, awa.ChildFailed) for result in results]

    shop.broken = {0, 2}
    assert await shop.result(await shop.started(flow)) == [True, False, True, False]


@pytest.mark.parametrize("mixed", [False, True])
async def test_gather_that_loses_a_race_starts_nothing_more(shop, mixed):
    async def limited():
        try:
            extra = [awa.step(abs, 0)] if mixed else []
            await awa.gather([*map(shop.charge.run, range(5)), *extra], limit=2)
        finally:
            await awa.step(abs, 1)

    @shop.client.workflow
    async def flow() -> int:
        return (await awa.first(limited(), awa.receive("stop")))[0]

    job = await shop.started(flow)
    await shop.client.signal(job, "stop")
    await drain(shop.client, "default", reraise=True)
    assert (await shop.result(job), shop.ran) == (1, [])
    assert await shop.states("charge") == {"cancelled": 2 if mixed else 5}


async def test_children_of_a_deleted_workflow_do_not_wait_for_ever(shop):
    job = await shop.started(shop.batch, 5)
    await shop.conn.execute("SELECT awa.forget_workflows(ARRAY[%s::bigint])", [job])
    await shop.conn.execute("DELETE FROM awa.deferred_jobs WHERE job_id = %s", [job])
    await shop.lead()
    assert await shop.states("charge") == {"cancelled": 5}


async def test_locked_window_is_filled_once_and_later(shop, database_url):
    job = await shop.started(shop.batch, 6)
    ids = await shop.ids("charge")
    await shop.client.cancel(ids[0])
    async with await psycopg.AsyncConnection.connect(database_url) as other:
        await other.execute("SELECT awa.advance_workflows(ARRAY[%s::bigint])", [job])
        await shop.client.cancel(ids[1])
        await advance(shop.conn, [job])
        assert await under_way(shop) == []
    assert await under_way(shop) == [2]
    await shop.lead()
    assert await under_way(shop) == [2, 3]
