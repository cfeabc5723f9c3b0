"""Workflows of older releases keep their results, and open ones finish and repeat no step."""

import orjson
import pytest

import awa
from tests.upgrades import open_workflows, ordinary_workflows
from tests.upgrades.releases import ROOT, WITH_WORKFLOWS, Version, check_out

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


@pytest.mark.parametrize("commit", [*WITH_WORKFLOWS, "now"], ids=lambda commit: commit[:8])
def test_ordinary_workflows_have_the_same_results_in_each_release(empty_database_url, commit):
    version = Version(ROOT if commit == "now" else check_out(commit), empty_database_url)
    results = orjson.loads(version.run(ordinary_workflows.__file__))
    assert results.keys() == ordinary_workflows.EXPECTED.keys()
    wrong = {
        name for name, result in results.items() if result != ordinary_workflows.EXPECTED[name]
    }
    assert wrong == ordinary_workflows.BROKEN_IN.get(commit[:8], set()), results
