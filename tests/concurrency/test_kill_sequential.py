"""The handlers of a sequential key run in order, despite errors, deadlines, kills and operations."""

import pytest

from tests.concurrency.kill.sequential_events import check_order_of_events


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.soak) for n in (2, 3, 4))])
async def test_handlers_record_the_events_of_each_key_in_order(database_url, world, seed):
    await check_order_of_events(database_url, world, seed, plain_accounts=(4, 5))
