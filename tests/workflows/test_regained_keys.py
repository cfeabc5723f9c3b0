"""After a retry or an undo, the descendants of a workflow start only under its key."""

import pytest

import awa
from awa.monitoring.diagnosing.diagnosis import examine
from awa.testing import drain
from awa.workflows.read import waits
from tests.batch.kit import rows
from tests.fixtures.engine import World
from tests.workflows.documents import Document
from tests.workflows.shop import open_shop

pytestmark = pytest.mark.storage
PERMITS = """
    SELECT job_id FROM awa.concurrency_admissions UNION ALL SELECT job_id FROM awa.stopping_handlers
    UNION ALL SELECT workflow_id FROM awa.workflow_chores WHERE action <> 'wake'
"""
SHAPES = ["child", "nested", "window", "sequential"]
WAYS = ["retry", "retry of all", "retry of the child", "undo", "undo of all"]


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


@pytest.mark.parametrize("shape", ["sequential", "nested sequential"])
@pytest.mark.parametrize("way", WAYS[:3])
async def test_retry_skips_an_overtaken_sequential_workflow_and_its_descendants(shop, shape, way):
    document = Document(shop, shape)
    first, retry = await document.end_first(way)
    second = await shop.started(document.index, 2)

    operation = await retry()

    assert operation["totals"] == {"skipped": {"overtaken": operation["total_matched"]}}
    await shop.client.signal(second, "go")
    assert (await document.versions(), await shop.state(first)) == ([2], "failed")

    await shop.operate("retry", {"ties": ["overtaken"]})

    assert (await document.versions(), await shop.state(first)) == ([2, 1], "completed")


@pytest.mark.parametrize(
    ("way", "shape"),
    # A retry skips the family of a sequential workflow, as in the test above.
    [(way, shape) for way in WAYS for shape in SHAPES if shape != "sequential" or way in WAYS[3:]],
)
async def test_revived_child_waits_while_another_workflow_has_the_key(shop, shape, way):
    document = Document(shop, shape)
    first, bring_back = await document.end_first(way)
    second = await shop.started(document.index, 2)

    await bring_back()

    assert await document.versions() == []
    await shop.client.signal(second, "go")
    assert await document.versions() == [2, 1]
    assert await shop.state(first) == ("failed" if way == "retry of the child" else "completed")
    assert await rows(shop.conn, PERMITS) == []


@pytest.mark.sample(8)
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("way", WAYS)
async def test_revived_child_takes_a_free_key_before_a_later_workflow(shop, shape, way):
    document = Document(shop, shape)
    _, bring_back = await document.end_first(way)

    await bring_back()
    await shop.lead()

    second = await document.index.enqueue(2)
    await drain(shop.client, "default")
    assert await shop.state(second.id) == "available"
    assert await document.versions() == [1]
    await shop.client.signal(second, "go")
    assert await document.versions() == [1, 2]
    assert await rows(shop.conn, PERMITS) == []


@pytest.mark.parametrize("is_free", [False, True])
@pytest.mark.parametrize("way", WAYS[:3])
async def test_retry_is_undone_whether_or_not_the_key_was_free(shop, way, is_free):
    document = Document(shop, "child")
    _, retry = await document.end_first(way)
    if not is_free:
        await shop.started(document.index, 2)
    operation = await retry()
    await shop.lead()

    undo = await shop.undo(operation)

    assert (undo["processed"], undo["skipped"]) == (operation["processed"], 0)
    assert (await document.versions(), await shop.states("write")) == ([], {"failed": 1})
    assert len(await rows(shop.conn, PERMITS)) == (not is_free)


@pytest.mark.parametrize("shape", ["child", "sequential"])
@pytest.mark.parametrize("way", ["retry", "undo"])
async def test_workflow_that_is_revived_before_its_children_stop_keeps_its_key(shop, shape, way):
    document = Document(shop, shape)
    first = await shop.started(document.index, 1)
    second = await shop.started(document.index.options(priority=1), 2)
    cancellation = await shop.operate("cancel", {"ids": [first]})
    assert await rows(shop.conn, "SELECT job_id FROM awa.parked_jobs") == [{"job_id": second}]

    await (shop.undo(cancellation) if way == "undo" else shop.client.retry(first))

    await shop.client.signal(second, "go")
    assert await document.versions() == [1, 2]


async def test_window_of_a_failed_workflow_continues_under_its_key(shop):
    @shop.client.workflow(concurrency_key="document", max_attempts=1)
    async def index() -> None:
        await awa.gather((shop.charge.run(n) for n in range(3)), limit=1)

    first = await shop.started(index)
    world = await World.on(shop.conn)
    await shop.client.retry(first)
    await world.finish(await world.claim(), "failed", error={"kind": "OSError", "error": "staged"})

    await drain(shop.client)

    assert (await shop.state(first), await shop.states("charge")) == ("failed", {"completed": 3})
    assert await rows(shop.conn, PERMITS) == []


async def test_wait_for_the_key_of_a_failed_workflow_is_named(shop):
    document = Document(shop, "nested")
    first, retry = await document.end_first("retry of the child")
    await shop.started(document.index, 2)
    await retry()
    await drain(shop.client)
    (child,) = await shop.ids("write")

    wait = (await waits(shop.conn, [child]))[child]
    assert f"workflow {first} must get its concurrency key" in wait["description"]
    assert "children_await_key" not in [finding.code for finding in await examine(shop.conn)]
    await shop.conn.execute("UPDATE awa.workflow_chores SET added_at = now() - interval '61 s'")
    named = [one.job_id for one in await examine(shop.conn) if one.code == "children_await_key"]
    assert named == [first]


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize("retried", ["index", "write"])
async def test_child_that_halts_the_holder_of_the_key_does_not_wait_for_it(
    shop, retried, is_nested
):
    written, broken = [], {1}
    in_order = {"concurrency_key": "store", "sequential": True}

    @shop.client.task(kind="write")
    async def write(version: int) -> None:
        if version in broken:
            raise awa.TerminalError("the provider is down")
        written.append(version)

    @shop.client.workflow
    async def part(version: int) -> None:
        await write.run(version)

    @shop.client.workflow(kind="index", concurrency_key="document")
    async def index(version: int) -> None:
        await (part if is_nested else write).options(**in_order).run(version)

    await shop.started(index, 1)
    second = await shop.started(index, 2)
    broken.clear()

    await shop.client.retry((await shop.ids(retried))[0])
    await drain(shop.client)
    if is_nested and retried == "write":
        await shop.client.retry((await shop.ids("part"))[0])
        await drain(shop.client)

    assert (written, await shop.state(second)) == ([1, 2], "completed")


async def test_child_workflow_takes_no_key_while_it_waits_for_that_of_its_parent(shop):
    @shop.client.workflow(concurrency_key="store")
    async def part(version: int) -> None:
        await shop.charge.run(version)

    @shop.client.workflow(concurrency_key="document")
    async def index(version: int) -> None:
        if version > 1:
            await awa.receive("go")
        await part.run(version)

    first = await shop.started(index, 1)
    cancellation = await shop.operate("cancel", {"ids": [first]})
    second = await shop.started(index, 2)
    await shop.undo(cancellation)
    await drain(shop.client)

    await shop.client.signal(second, "go")
    await drain(shop.client)

    assert shop.ran == ["charge 2", "charge 1"]
