"""A workflow keeps its concurrency key until it ends."""

import threading

import pytest

import awa
from awa.testing import drain
from tests.batch.kit import rows
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually
from tests.rules import kit as rules
from tests.workflows.shop import later, open_shop

pytestmark = pytest.mark.storage
KEY = {"concurrency_key": "document-{document}"}
PERMITS = "SELECT key, job_id FROM awa.concurrency_admissions ORDER BY key, place"


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


class Versions:
    """A workflow that begins, waits for a signal, and ends."""

    def __init__(self, shop):
        self.shop, self.begun = shop, []

        @shop.client.workflow(kind="index", **KEY)
        async def index(document: int, version: int) -> None:
            await awa.step(self.begin, version)
            if await awa.receive("go", str) == "fail":
                raise awa.TerminalError("staged")

        self.index = index

    def begin(self, version: int) -> None:
        self.begun.append(version)

    async def start(self, *versions):
        return [await self.shop.started(self.index, 7, version) for version in versions]

    async def signal(self, job_id, payload="ok"):
        await self.shop.client.signal(job_id, "go", payload)
        await drain(self.shop.client)

    async def permits(self):
        return [(row["key"], row["job_id"]) for row in await rows(self.shop.conn, PERMITS)]


@pytest.fixture
def versions(shop):
    return Versions(shop)


@pytest.mark.parametrize("wait", ["child", "sleep", "retry", "snooze", "round"])
async def test_later_version_waits_for_the_end_of_the_first(shop, wait):
    stored, tries = [], []

    @shop.client.task(queue="work")
    async def extract() -> None: ...

    def store(version: int) -> None:
        stored.append(version)

    @shop.client.workflow(**KEY, backoff=600)
    async def index(document: int, version: int, waits: bool) -> object:
        tries.append(version)
        if waits and wait == "child":
            await extract.run()
        elif waits and wait == "sleep":
            await awa.sleep(600)
        elif waits and wait == "round":
            await awa.continue_as_new(document, version, False)
        elif waits and len(tries) == 1:
            return awa.RetryAfter(600) if wait == "retry" else awa.Snooze(600)
        return await awa.step(store, version)

    await index.enqueue(7, 1, True)
    await index.options(priority=1).enqueue(7, 2, False)
    await drain(shop.client, "default")
    await drain(shop.client, now=later(hours=1))
    assert stored == [1, 2]
    assert await rows(shop.conn, PERMITS) == []


async def test_limit_counts_the_child_workflows_that_are_under_way(shop, versions):
    @shop.client.workflow
    async def reindex() -> None:
        limited = versions.index.options(concurrency_key="reindex", concurrency_limit=3)
        await awa.gather(limited.run(document, document) for document in range(5))

    await shop.started(reindex)
    assert versions.begun == [0, 1, 2]
    await versions.signal((await shop.ids("index"))[1])
    assert versions.begun == [0, 1, 2, 3]


@pytest.mark.parametrize("end", ["completion", "failure", "cancellation", "bulk", "erasure"])
async def test_end_passes_the_key_on(shop, versions, end):
    first, second = await versions.start(1, 2)
    assert versions.begun == [1]
    if end in {"completion", "failure"}:
        await versions.signal(first, "fail" if end == "failure" else "ok")
    elif end == "cancellation":
        await shop.client.cancel(first)
    else:
        await shop.operate("cancel" if end == "bulk" else "erase", {"ids": [first]})
    await drain(shop.client)
    assert versions.begun == [1, 2]
    assert await versions.permits() == [("document-7", second)]


@pytest.mark.parametrize("is_woken", [False, True])
@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("set_priority", {"priority": 4}),
        ("move_queue", {"queue": "work"}),
        ("reschedule", {"shift_seconds": -86_400}),
        ("set_concurrency", {"limit": 2}),
    ],
)
async def test_operation_and_its_undo_leave_the_key(shop, versions, kind, spec, is_woken):
    first, second = await versions.start(1, 2)
    if is_woken:
        await shop.client.signal(first, "go", "ok")
        await shop.lead()
    operation = await shop.operate(kind, {"ids": [first]}, **spec)
    assert await versions.permits() == [("document-7", first)]
    if operation["processed"]:
        await shop.undo(operation)
    assert await versions.permits() == [("document-7", first)]
    await (drain(shop.client) if is_woken else versions.signal(first))
    assert await shop.state(first) == "completed"
    assert await versions.permits() == [("document-7", second)]


@pytest.mark.parametrize(("kind", "spec"), [("cancel", {}), ("set_concurrency", {"limit": None})])
async def test_undo_takes_a_free_key_again(shop, versions, kind, spec):
    (first,) = await versions.start(1)
    operation = await shop.operate(kind, {"ids": [first]}, **spec)
    assert await versions.permits() == []
    await shop.undo(operation)
    await versions.start(2)
    assert versions.begun == [1]
    await versions.signal(first)
    assert versions.begun == [1, 2]


async def test_restored_workflow_waits_for_the_one_that_has_its_key(shop, versions):
    first, second = await versions.start(1, 2)
    await shop.undo(await shop.operate("cancel", {"ids": [first]}))
    await versions.signal(first)
    assert await shop.state(first) == "available"
    await versions.signal(second)
    assert await shop.state(first) == "completed"
    assert await versions.permits() == []


async def test_rerun_waits_for_the_key_and_keeps_it(shop, versions):
    first, second = await versions.start(1, 2)
    await versions.signal(first)
    await shop.operate("rerun", {"ids": [first]})
    await drain(shop.client)
    assert versions.begun == [1, 2]
    await versions.signal(second)
    assert versions.begun == [1, 2, 1]
    assert await versions.permits() == [("document-7", (await shop.ids("index"))[-1])]


async def test_held_workflow_keeps_its_key_and_continues_after_the_hold(shop, versions):
    world = await World.on(shop.conn)
    first, _ = await versions.start(1, 2)
    rule = await rules.create(world, "hold", kind="index")
    await versions.signal(first)
    await rules.serve(world)
    await drain(shop.client)
    assert first in await rules.held(world)
    assert await versions.permits() == [("document-7", first)]
    await rules.end(world, rule)
    await rules.serve(world)
    await drain(shop.client)
    assert (await shop.state(first), versions.begun) == ("completed", [1, 2])


async def test_crash_in_the_first_attempt_does_not_free_the_key(shop, versions):
    world = await World.on(shop.conn)
    first = await versions.index.enqueue(7, 1)
    await versions.index.enqueue(7, 2)
    assert await world.claim_ids() == [first.id]
    await world.rescue(now=await world.now(later_s=600))
    await drain(shop.client, now=later(hours=1))
    assert (versions.begun, await versions.permits()) == ([1], [("document-7", first.id)])


@pytest.mark.parametrize(("resolution", "state"), [("complete", "completed"), ("fail", "failed")])
async def test_callback_that_ends_a_workflow_passes_the_key_on(shop, versions, resolution, state):
    world = await World.on(shop.conn)
    first, second = [(await versions.index.enqueue(7, version)).id for version in (1, 2)]
    (job,) = await world.claim()
    callback = await world.register(job)
    await world.wait(job, callback)
    assert await versions.permits() == [("document-7", first)]
    await world.respond(callback, resolution)
    assert (await world.state(first), await world.claim_ids()) == (state, [second])


@pytest.mark.parametrize("depth", [0, 2])
@pytest.mark.parametrize("limit", [1, 5])
async def test_child_whose_only_permit_an_ancestor_has_is_refused(shop, depth, limit):
    @shop.client.task(concurrency_key="s3cr3t")
    async def extract() -> None: ...

    @shop.client.workflow
    async def descend(levels: int) -> None:
        await (descend.run(levels - 1) if levels else extract.run())

    top = await descend.options(concurrency_key="s3cr3t", concurrency_limit=limit).enqueue(depth)
    await drain(shop.client)
    await shop.lead()
    await drain(shop.client)
    (error,) = (await shop.client.get_job((await shop.ids("descend"))[-1])).errors
    assert f"same concurrency key as the workflow descend (job {top.id})" in error["error"]
    assert "s3cr3t" not in str(error)
    assert (await shop.state(top.id), await shop.ids("extract")) == ("failed", [])
    assert await rows(shop.conn, PERMITS) == []


@pytest.mark.parametrize(("levels", "state"), [(2, "completed"), (3, "failed")])
async def test_children_share_the_key_of_their_ancestors_while_permits_are_free(
    shop, levels, state
):
    @shop.client.workflow(concurrency_key="provider", concurrency_limit=3)
    async def descend(levels: int) -> None:
        if levels:
            await descend.run(levels - 1)

    top = await descend.enqueue(levels)
    await drain(shop.client)
    assert await shop.state(top.id) == state


async def test_refusal_cannot_be_caught_before_a_step(shop):
    caught = []

    @shop.client.task(concurrency_key="k")
    async def extract() -> None: ...

    async def store() -> None:
        try:
            await awa.step(caught.append, "step")
        except Exception:
            caught.append("error")

    @shop.client.workflow(concurrency_key="k")
    async def index() -> None:
        await awa.gather([extract.run(), store()])

    job = await shop.client.get_job(await shop.started(index))
    assert (job.state, "error" in caught) == ("failed", False)
    assert "same concurrency key" in job.errors[-1]["error"]


async def test_workflow_that_has_begun_without_the_mark_shares_its_key(shop):
    @shop.client.task(concurrency_key="k")
    async def extract() -> None: ...

    @shop.client.workflow(concurrency_key="k")
    async def index(rounds: int) -> str:
        await extract.run()
        if rounds:
            await awa.continue_as_new(rounds - 1)
        return "stored"

    world = await World.on(shop.conn)
    job = await index.enqueue(1)
    unmarked = {"_awa_workflow": True, "_awa_awaits": {}}
    await world.finish(await world.claim(), "snoozed", delay_s=0, metadata=unmarked)
    assert await rows(shop.conn, PERMITS) == []
    assert await shop.result(job.id) == "stored"


async def test_cancelled_workflow_keeps_its_key_until_its_child_has_stopped(client, conn):
    events, may_store = [], threading.Event()

    @client.task
    def store(version: int) -> None:
        events.append(f"begin {version}")
        may_store.wait(60)
        events.append(f"end {version}")

    @client.workflow(**KEY)
    async def index(document: int, version: int) -> None:
        await store.run(version)

    async def is_parked(job):
        return await rows(conn, f"SELECT FROM awa.parked_jobs WHERE job_id = {job.id}") != []

    await client.start(["default"])
    first, second = await index.enqueue(7, 1), await index.enqueue(7, 2)
    await eventually(lambda: events)
    await client.cancel(first.id)
    assert await is_parked(second)

    may_store.set()

    await client.result(second, 60)
    assert events == ["begin 1", "end 1", "begin 2", "end 2"]
    assert await rows(conn, "SELECT job_id FROM awa.stopping_handlers") == []
