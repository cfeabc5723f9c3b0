"""The filter fields `workflow_id` and `is_workflow`."""

from datetime import UTC, datetime

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.core.query.filter import JobFilter
from awa.core.query.finding import sample, walk
from awa.core.query.searching import search
from awa.testing import drain
from tests.batch.kit import new_runner, operate, pool_of

pytestmark = pytest.mark.storage


def parsed(text):
    return search.parse(text, now=datetime.now(UTC)).filter.to_json()


async def test_filters_select_descendants_and_workflows(client, conn, database_url):
    @client.task(queue="idle")
    async def leaf(n: int) -> None: ...

    @client.workflow
    async def inner() -> None:
        await awa.gather(leaf.run(n) for n in range(3))

    @client.workflow
    async def outer() -> None:
        await awa.gather(inner.run(), leaf.run(9))

    first, _ = await outer.enqueue(), await outer.enqueue()
    await drain(client, "default")
    await outer.enqueue()
    await leaf.enqueue(0)
    cases = {
        f"workflow:{first.id}": 5,
        f"workflow:{first.id} is:workflow": 1,
        "is:workflow": 5,
        "-is:workflow": 9,
        "workflow:999999": 0,
    }
    async with pool_of(database_url) as pool:
        runner = await new_runner(conn, pool)
        for n, (text, jobs) in enumerate(cases.items()):
            given, spec = parsed(text), {"tags": [f"t{n}"]}
            assert len(await walk.list_jobs(conn, JobFilter.parse(given), limit=50)) == jobs, text
            assert (await preview(conn, "add_tags", given, spec))["total_matched"] == jobs
            assert (await operate(conn, runner, "add_tags", spec, given))["processed"] == jobs
            wanted = JobFilter.parse(given)
            waiting = await sample.groups(conn, ["available", "scheduled"], wanted, jobs=100)
            assert sample.count_of(waiting).jobs == jobs
            assert sample.count_of(await sample.completed(conn, wanted)).jobs == 0
        erasure = await operate(conn, runner, "erase", {}, parsed("is:workflow"))
        assert erasure["processed"] == 5 + 8  # with their other descendants


@pytest.mark.parametrize(
    ("text", "advice"), [("is:failed", "write state:failed"), ("workflow:x", "a whole number")]
)
def test_wrong_search_word_gets_advice(text, advice):
    with pytest.raises(awa.ValidationError, match=advice):
        parsed(text)
