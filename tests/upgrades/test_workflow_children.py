"""A worker of the last release runs the children of this version's workflows."""

import pytest

import awa
from awa.testing import drain
from tests.upgrades.releases import BEFORE_GATES, Version, check_out

pytestmark = [pytest.mark.slow, pytest.mark.storage]

OLDER_WORKER = """
import awa, awa.testing
with awa.Client() as client:
    @client.task(queue="old")
    def share(n: int): return 6 // n
    assert len(awa.testing.drain_sync(client, "old")) == 3
"""


async def test_older_worker_counts_children_and_keeps_their_results(client, database_url):
    @client.task(queue="old", max_attempts=1)
    def share(n: int) -> int: ...

    @client.workflow
    async def flow():
        error, *shares = await awa.gather(map(share.run, range(3)), return_exceptions=True)
        return error.failures[0].error_kind, shares

    job = await flow.enqueue()
    await drain(client, "default")
    Version(check_out(BEFORE_GATES), database_url).run("-c", OLDER_WORKER)
    await drain(client, "default")
    assert await client.result(job, timeout=0) == ["ZeroDivisionError", [6, 3]]
