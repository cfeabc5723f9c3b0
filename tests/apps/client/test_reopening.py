"""A `with` block opens a client again, because tests start an application many times."""

import asyncio

import pytest

import awa
from awa.core.db.pool import make_pool


@pytest.mark.parametrize(
    "create",
    [
        awa.AsyncClient,
        lambda url: awa.AsyncClient(make_pool(url)),
        lambda url: awa.Fleet({"eu": url}),
    ],
    ids=["url", "pool", "fleet"],
)
def test_async_client_runs_jobs_in_each_block(database_url, create):
    client = create(database_url)
    double = client.task(lambda number: number * 2, kind="double")

    async def run(number):
        async with client:
            await client.start(["default"], roles=["worker"])
            return await client.result(await double.enqueue(number), 60)

    assert [asyncio.run(run(number)) for number in (1, 2)] == [2, 4]


def test_blocking_client_is_closed_between_its_blocks(database_url):
    client = awa.Client(database_url)
    for count in 1, 2:
        with client:
            client.insert({}, kind="any")
            assert len(client.list_jobs()) == count
    with pytest.raises(awa.ValidationError, match="closed"):
        client.list_jobs()
    client.close()
