"""Workflows that older releases left open finish, and repeat no step."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.testing import drain
from tests.upgrades import open_windows, open_workflows
from tests.upgrades.releases import RELEASES, WITH_WORKFLOWS, Version, as_cases, check_out

pytestmark = pytest.mark.slow

REPEATED = "SELECT what FROM effects GROUP BY what HAVING count(*) > 1"


@pytest.mark.parametrize("commit", as_cases(WITH_WORKFLOWS), ids=lambda commit: commit[:8])
async def test_open_workflows_finish_and_repeat_no_step(empty_database_url, commit):
    Version(check_out(commit), empty_database_url).run(open_workflows.__file__)
    async with awa.AsyncClient(empty_database_url) as client:
        await client.migrate()
        results, expected = await open_workflows.finish(
            client, has_additions=commit != WITH_WORKFLOWS[0]
        )
        assert results == expected
        async with client.connection() as conn:
            assert await (await conn.execute(REPEATED)).fetchall() == []


@pytest.mark.parametrize("schema", ["old", "new"])
async def test_windows_of_release_2_0_continue(empty_database_url, schema):
    ran = []
    async with awa.AsyncClient(empty_database_url) as client:
        if schema == "new":
            await client.migrate()
        older = Version(check_out(RELEASES[18]), empty_database_url)
        older.run(open_windows.__file__, *["migrate"] if schema == "old" else [])
        await client.migrate()
        index, _ = open_windows.define(client, ran)
        if schema == "new":
            await open_windows.operate(client)
        soon = datetime.now(UTC) + timedelta(hours=1)
        assert max(job.run_at for job in await client.list_jobs(kind="index")) < soon
        async with client.connection() as conn:
            await conn.execute("UPDATE awa.deferred_jobs SET created_at = '2020-01-01'")

        for operation in await client.list_batch_operations():
            await client.undo_batch_operation(operation["id"])
        await client.retry((await client.list_jobs("kind:reindex arg:way=cancelled"))[0])
        await index.enqueue("open", 10)
        await drain(client, reraise=True)

        assert len(await client.list_jobs("kind:reindex state:completed")) == 4
    for way in open_windows.WAYS:
        expected = [0, 10, 1, 2, 3] if way == "open" else [0, 1, 2, 3]
        assert [n for ran_way, n in ran if ran_way == way] == expected


async def test_lambda_in_a_comprehension_that_python_3_11_has_recorded_is_recognised(client, conn):
    ran = []

    async def note_all():
        return [await awa.step(lambda n=n: ran.append(n)) for n in range(2)]

    @client.workflow
    async def flow():
        await note_all()
        return await awa.receive("go")

    job = await flow.enqueue()
    await drain(client)
    renamed = await conn.execute(
        "UPDATE awa.workflow_steps SET function = '<listcomp>.' || function WHERE type = 'step'"
    )
    assert renamed.rowcount == 2
    await client.signal(job, "go", 7)
    await drain(client, reraise=True)
    assert (await client.result(job, timeout=0), ran) == (7, [0, 1])
