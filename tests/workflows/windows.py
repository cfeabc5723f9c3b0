"""A workflow with a window, for the shop."""

import awa
from tests.batch.kit import rows
from tests.workflows.shop import Shop


def with_batch(shop: Shop) -> Shop:
    """Add `batch`, which charges its items with a limit. Each `nested` one is a workflow too."""
    shop.limit, shop.options = 2, {}

    @shop.client.workflow(kind="item")
    async def item(n: int) -> str:
        return await shop.charge.run(n)

    @shop.client.workflow(kind="batch")
    async def batch(count: int, nested: bool = False) -> list[str]:
        task = (item if nested else shop.charge).options(**shop.options)
        return await awa.gather(map(task.run, range(count)), limit=shop.limit)

    shop.batch = batch
    return shop


def paid(count):
    return [f"paid {n}" for n in range(count)]


async def under_way(shop, kind="charge"):
    """Return the numbers of the jobs that have a place, or need none."""
    query = """SELECT (args ->> 'n')::int AS n FROM awa.jobs
                WHERE kind = %s AND finalized_at IS NULL
                  AND NOT metadata @> '{"_awa_turn": "awaited"}'
                ORDER BY 1"""
    return [row["n"] for row in await rows(shop.conn, query, kind)]
