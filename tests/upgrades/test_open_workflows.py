"""Workflows that older releases left open finish, and repeat no step."""

import pytest

import awa
from awa.testing import drain
from tests.upgrades import open_workflows
from tests.upgrades.releases import WITH_WORKFLOWS, Version, check_out

pytestmark = pytest.mark.slow

REPEATED = "SELECT what FROM effects GROUP BY what HAVING count(*) > 1"


@pytest.mark.parametrize("commit", WITH_WORKFLOWS, ids=lambda commit: commit[:8])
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
